//! Child processes: each leads its own process group, and its output is a single stream.
//!
//! Dropping the [`ProcessGroup`] kills the group unless the program has exited by itself. A child
//! that has left the group (`setsid`, a daemon) is not killed.

use std::io;
use std::pin::pin;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use locks::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::checks::Tail;

/// How long output is still kept after a program has exited, if other processes hold the pipe open.
pub const LINGER: Duration = Duration::from_secs(1);

/// The number of bytes after which reading pauses, to leave the thread to other tasks.
const YIELD_AFTER: u64 = 1 << 20;

/// The largest number of pipes that are kept open for background processes. Each takes a descriptor.
const DISCARDED_MAX: usize = 128;

/// The size of the read buffer.
const READ_SIZE: usize = 8 << 10;

thread_local! {
    /// Lets an event loop start one program at a time. A child holds copies of all descriptors until its `exec`, so a
    /// concurrent start of a script that was just written could fail with `ETXTBSY`.
    static START_PERMIT: Arc<Semaphore> = Arc::new(Semaphore::new(1));

    static DISCARD_PERMITS: Arc<Semaphore> = Arc::new(Semaphore::new(DISCARDED_MAX));
}

/// How a program ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// It exited with this code; `None` if a signal ended it.
    Code(Option<i32>),
    /// [`ProcessGroup::capture`] killed it.
    Killed,
}

/// Starts a program without input. The pipe carries standard output and standard error of the
/// program and its children.
pub(crate) async fn start(
    program: &str,
    arguments: &[String],
) -> io::Result<(ProcessGroup, pipe::Receiver)> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null());
    spawn_off_loop(command).await
}

/// Starts a program with an additional environment variable and a pipe to its standard input.
///
/// # Errors
/// The system's errors.
pub async fn start_with_input(
    program: &str,
    arguments: &[String],
    (name, value): (&str, &str),
) -> io::Result<(ProcessGroup, pipe::Receiver, Option<ChildStdin>)> {
    let mut command = Command::new(program);
    command.args(arguments).env(name, value).stdin(Stdio::piped());
    let (mut group, output) = spawn_off_loop(command).await?;
    let input = group.0.stdin.take();
    Ok((group, output, input))
}

/// Starts a program on tokio's blocking pool.
///
/// `posix_spawn` suspends its thread until the child has been scheduled and has called `exec`. That takes milliseconds
/// while earlier children occupy the cores. The background threads of `scheduler` don't fit, because a child would
/// inherit their low priority.
async fn spawn_off_loop(command: Command) -> io::Result<(ProcessGroup, pipe::Receiver)> {
    let _permit = START_PERMIT.with(Arc::clone).acquire_owned().await.map_err(io::Error::other)?;
    let shared = Arc::new(Mutex::new(Start { command: Some(command), result: None }));
    let guard = CancelOnDrop(Arc::clone(&shared));
    let starting = spawn_blocking(move || {
        let mut start = lock(&shared);
        start.result = start.command.take().map(spawn);
    });
    starting.await.map_err(io::Error::other)?;
    lock(&guard.0).result.take().expect("only the guard cancels a start")
}

/// The state that a task shares with the thread that starts its program.
#[derive(Default)]
struct Start {
    command: Option<Command>,
    result: Option<io::Result<(ProcessGroup, pipe::Receiver)>>,
}

fn lock(start: &Mutex<Start>) -> MutexGuard<'_, Start> {
    start.lock()
}

/// Withdraws the command or kills its program. It waits for a start in progress, because the agent may be about to
/// exit, which would leave an orphan.
struct CancelOnDrop(Arc<Mutex<Start>>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        *lock(&self.0) = Start::default();
    }
}

/// Consumes the command, because that holds a write end of the pipe: the output would otherwise
/// never end.
fn spawn(mut command: Command) -> io::Result<(ProcessGroup, pipe::Receiver)> {
    let (ours, theirs) = io::pipe()?;
    command.env_remove(wire::secrets::JOIN_TOKEN_VARIABLE);
    command.stdout(theirs.try_clone()?).stderr(theirs).process_group(0);
    let group = ProcessGroup(command.spawn()?);
    let output = pipe::Receiver::from_owned_fd(ours.into())?;
    Ok((group, output))
}

/// Reads and drops the output of the processes that a program has left, until they close it. If we closed it, their
/// next write would end them with SIGPIPE.
pub(crate) fn discard(mut output: pipe::Receiver) {
    let Ok(permit) = DISCARD_PERMITS.with(Arc::clone).try_acquire_owned() else {
        tracing::warn!(
            target: "agent",
            "{DISCARDED_MAX} background processes of scripts still write to this agent, so the output of another one \
             is closed, which may end it; redirect their output, as in `program >/dev/null 2>&1 &`"
        );
        return;
    };
    tokio::spawn(async move {
        let mut buffer = vec![0; READ_SIZE];
        while output.read(&mut buffer).await.is_ok_and(|size| size > 0) {
            // Leaves the thread to other tasks while a process writes constantly.
            sleep(Duration::from_millis(1)).await;
        }
        drop(permit);
    });
}

/// A program and the children that stayed in its process group. Dropping it kills them unless the
/// program has exited by itself.
#[derive(Debug)]
pub struct ProcessGroup(Child);

impl ProcessGroup {
    /// Waits until the program exits, and returns its exit code; `None` if a signal ended it.
    pub async fn wait(&mut self) -> Option<i32> {
        let exit = self.0.wait().await;
        exit.ok().and_then(|exit| exit.code())
    }

    /// Waits until the program exits, and returns the last `output_max` bytes of its output. Kills
    /// the group if `kill_after` completes first. Output that comes more than [`LINGER`] later is dropped.
    pub async fn capture(
        mut self,
        mut output: pipe::Receiver,
        output_max: usize,
        kill_after: impl Future<Output = ()>,
    ) -> (Exit, Vec<u8>) {
        let mut tail = Tail::new(output_max);
        let mut buffer = vec![0; READ_SIZE];
        let mut yield_at = YIELD_AFTER;
        let mut kill_after = pin!(kill_after);
        let mut linger = pin!(sleep(LINGER));
        let mut exit = None;
        let mut output_open = true;
        while exit.is_none() || output_open {
            // Reading comes last, so that constant output does not delay the exit or the kill.
            tokio::select! { biased;
                code = self.wait(), if exit.is_none() => {
                    exit = Some(Exit::Code(code));
                    linger.as_mut().reset(Instant::now() + LINGER);
                }
                () = &mut kill_after, if exit.is_none() => {
                    self.kill();
                    exit = Some(Exit::Killed);
                    linger.as_mut().reset(Instant::now() + LINGER);
                }
                () = &mut linger, if exit.is_some() => break,
                read = output.read(&mut buffer), if output_open => match read {
                    Ok(0) | Err(_) => output_open = false,
                    Ok(size) => {
                        tail.push(&buffer[..size]);
                        if tail.total() >= yield_at {
                            yield_at = tail.total().saturating_add(YIELD_AFTER);
                            sleep(Duration::from_millis(1)).await;
                        }
                    }
                },
            }
        }
        if output_open {
            discard(output);
        }
        (exit.unwrap_or(Exit::Killed), tail.into_text())
    }

    pub(crate) fn kill(&self) {
        // The id is known only until the program is reaped, so it cannot have been reused.
        let leader = self.0.id().and_then(|id| i32::try_from(id).ok());
        if let Some(leader) = leader.and_then(Pid::from_raw) {
            // This fails only if the group is empty.
            let _ = kill_process_group(leader, Signal::KILL);
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use futures::FutureExt as _;

    use super::*;

    /// Returns a runtime whose blocking jobs run in order.
    fn runtime() -> tokio::runtime::Runtime {
        tokio::runtime::Builder::new_current_thread()
            .max_blocking_threads(1)
            .enable_all()
            .build()
            .unwrap()
    }

    #[test]
    fn a_cancelled_start_leaves_no_process() {
        for has_started in [false, true] {
            let (mut ours, theirs) = std::os::unix::net::UnixStream::pair().unwrap();
            let mut command = Command::new("cat");
            command.stdin(std::os::fd::OwnedFd::from(theirs));
            runtime().block_on(async {
                let (release, released) = std::sync::mpsc::channel();
                let _busy = spawn_blocking(move || released.recv());
                let mut starting = Box::pin(spawn_off_loop(command));
                assert!(starting.as_mut().now_or_never().is_none(), "started on the event loop");
                if has_started {
                    release.send(()).unwrap();
                    spawn_blocking(|| ()).await.unwrap();
                }
                drop(starting);
            });
            // A running `cat` would keep the socket open.
            ours.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            assert_eq!(ours.read(&mut [0]).unwrap(), 0);
        }
    }

    #[tokio::test]
    async fn a_program_has_the_priority_of_the_event_loop() {
        let (group, _output, _input) = start_with_input("cat", &[], ("A", "b")).await.unwrap();
        let child = Pid::from_raw(group.0.id().unwrap().try_into().unwrap());
        let priority = |pid| rustix::process::getpriority_process(pid).unwrap();
        assert_eq!(priority(child), priority(None));
    }
}
