//! The supervisor process between `consul lock` and its child, which ensures that the child never outlives the lock.
//!
//! The command runs this binary again as a supervisor, which starts the shell.
//! The kernel signals the supervisor when the command dies, even by SIGKILL. As a subreaper the supervisor remains an
//! ancestor of all descendants, even of orphans.
//! A launcher process between supervisor and shell restores the signal mask that the supervisor changed, and asks the
//! kernel to kill the shell if the supervisor is killed.
//!
//! The child stays in the command's process group, so that it can use the terminal and receives its signals.

use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use nix::sys::signal::{self, SigSet, Signal};
use nix::unistd::alarm;
use rustix::process::{self, Pid, WaitOptions, WaitStatus};

/// The running binary, even if its file was replaced.
pub(super) const PROGRAM: &str = "/proc/self/exe";

/// First arguments that select these roles; no command has such a name.
const SUPERVISE: &str = "_supervise";
const LAUNCH: &str = "_launch";

/// Seconds between SIGTERM and SIGKILL after the command has died. A living command decides that itself.
const GRACE: u32 = 6;

/// Exit status of shells for a program that can't be executed.
const CANNOT_EXECUTE: u8 = 126;

/// Signals that the supervisor waits for.
const SIGNALS: [Signal; 7] = [
    Signal::SIGCHLD,
    Signal::SIGALRM,
    // Terminate the child: sent by the command, and by the kernel when the command has died.
    Signal::SIGTERM,
    // Kill the child at once.
    Signal::SIGUSR1,
    // Sent by the terminal, to the child and the command as well.
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGHUP,
];

/// Returns a command that runs `program` under a supervisor.
pub(super) fn supervised_command(program: &str, arguments: &[String]) -> Command {
    reexec(SUPERVISE, program, arguments)
}

fn reexec<A: AsRef<OsStr>>(role: &str, program: impl AsRef<OsStr>, arguments: &[A]) -> Command {
    let mut command = Command::new(PROGRAM);
    command
        .arg0("consul")
        .args([role, &std::process::id().to_string()])
        .arg(program)
        .args(arguments);
    command
}

type Role = fn(&OsString, &[OsString]) -> io::Result<ExitCode>;

/// Runs the supervisor or the launcher if the arguments select one.
pub(crate) fn run(mut arguments: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let role = arguments.nth(1)?;
    let (role, at_parents_end): (Role, _) = match role.to_str()? {
        SUPERVISE => (supervise, process::Signal::TERM),
        LAUNCH => (launch, process::Signal::KILL),
        _ => return None,
    };
    let parent = arguments.next()?.to_str()?.parse().ok()?;
    let program = arguments.next()?;
    let arguments: Vec<OsString> = arguments.collect();
    let ended = platform::set_parent_death_signal(at_parents_end);
    // If the parent died before the call above, there will be no signal.
    if process::getppid().map(Pid::as_raw_pid) != Some(parent) {
        return Some(ExitCode::from(CANNOT_EXECUTE));
    }
    let ended = ended.and_then(|()| role(&program, &arguments));
    Some(ended.unwrap_or_else(|error| {
        // On standard error, as shells do.
        let _ = io::Write::write_fmt(
            &mut io::stderr(),
            format_args!("consul: cannot run {}: {error}\n", program.display()),
        );
        ExitCode::from(CANNOT_EXECUTE)
    }))
}

fn launch(program: &OsString, arguments: &[OsString]) -> io::Result<ExitCode> {
    SigSet::from_iter(SIGNALS).thread_unblock()?;
    Err(Command::new(program).args(arguments).exec())
}

/// Runs the child and exits with its status or signal.
fn supervise(program: &OsString, arguments: &[OsString]) -> io::Result<ExitCode> {
    // Blocked instead of handled, so that they keep their default action for `exit_like`.
    let signals = SigSet::from_iter(SIGNALS);
    signals.thread_block()?;
    platform::become_subreaper()?;
    let child = Pid::from_child(&reexec(LAUNCH, program, arguments).spawn()?);

    let mut ended = None;
    // Set once the child is being terminated.
    let mut daemons = None;
    let mut is_killed = false;
    loop {
        match signals.wait()? {
            Signal::SIGCHLD => {
                while let Ok(Some((process, status))) = process::wait(WaitOptions::NOHANG) {
                    if process == child {
                        ended = Some(status);
                    }
                }
            }
            Signal::SIGTERM if daemons.is_none() => {
                let processes = Processes::list();
                let found = processes.daemons(child);
                processes.signal(&found, process::Signal::TERM);
                daemons = Some(found);
                alarm::set(GRACE);
            }
            // Processes that survive SIGKILL are blocked in the kernel, for instance on a disk; give up.
            Signal::SIGALRM if is_killed => return Ok(ExitCode::from(CANNOT_EXECUTE)),
            Signal::SIGUSR1 | Signal::SIGALRM => {
                let daemons = daemons.get_or_insert_with(|| Processes::list().daemons(child));
                Processes::list().signal(daemons, process::Signal::KILL);
                is_killed = true;
                alarm::set(GRACE);
            }
            _ => {}
        }
        let Some(status) = ended else { continue };
        match &daemons {
            // Background processes may outlive a child that exits by itself.
            None => return Ok(exit_like(status)),
            Some(daemons) if Processes::list().descendants(daemons).is_empty() => {
                return Ok(exit_like(status));
            }
            // Kill processes that were started in the meantime.
            Some(daemons) if is_killed => {
                Processes::list().signal(daemons, process::Signal::KILL);
            }
            Some(_) => {}
        }
    }
}

/// Ends this process by the signal that ended the child, or returns the child's exit status.
fn exit_like(status: WaitStatus) -> ExitCode {
    if let Some(code) = status.exit_status() {
        return ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX));
    }
    let number = status.terminating_signal().unwrap_or_default();
    if let Ok(signal) = Signal::try_from(number) {
        // The child has written its core dump already.
        let none = process::Rlimit { current: Some(0), maximum: Some(0) };
        let _ = process::setrlimit(process::Resource::Core, none);
        let _ = SigSet::from_iter(SIGNALS).thread_unblock();
        // Rust's SIGSEGV handler only uninstalls itself at the first signal.
        let _ = signal::raise(signal).and_then(|()| signal::raise(signal));
    }
    // The signal is ignored here; return the status that shells use for it.
    ExitCode::from(u8::try_from(128 + number).unwrap_or(u8::MAX))
}

/// The running processes of this machine, by ID.
struct Processes(HashMap<i32, Process>);

struct Process {
    parent: i32,
    session: i32,
}

impl Processes {
    /// Lists the processes in `/proc`.
    fn list() -> Self {
        let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        Self(numbers.filter_map(|id| Some((id, read_process(id)?))).collect())
    }

    /// Returns the descendants of this process, without `daemons` and their descendants.
    fn descendants(&self, daemons: &HashSet<i32>) -> Vec<i32> {
        let mut found = vec![process::getpid().as_raw_pid()];
        let mut next = 0;
        while let Some(parent) = found.get(next).copied() {
            next += 1;
            let children = self.0.iter().filter(|(id, process)| {
                // An ID can be reused while the list is read.
                process.parent == parent && !daemons.contains(id) && !found.contains(id)
            });
            let children: Vec<i32> = children.map(|(id, _)| *id).collect();
            found.extend(children);
        }
        found.split_off(1)
    }

    /// Returns processes that the child has detached on purpose: orphans in a session of their own.
    fn daemons(&self, child: Pid) -> HashSet<i32> {
        let me = process::getpid().as_raw_pid();
        let Some(session) = self.0.get(&me).map(|process| process.session) else {
            return HashSet::new();
        };
        let daemons = self.0.iter().filter(|(id, process)| {
            process.parent == me && process.session != session && **id != child.as_raw_pid()
        });
        daemons.map(|(id, _)| *id).collect()
    }

    fn signal(&self, daemons: &HashSet<i32>, signal: process::Signal) {
        for id in self.descendants(daemons).into_iter().filter_map(Pid::from_raw) {
            // This fails only if the process has exited or belongs to another user.
            let _ = process::kill_process(id, signal);
        }
    }
}

/// Reads `/proc/<id>/stat`; returns `None` if the process has exited.
fn read_process(id: i32) -> Option<Process> {
    let stat = std::fs::read(format!("/proc/{id}/stat")).ok()?;
    // The process name in front of it may contain blanks and parentheses.
    let end = stat.iter().rposition(|byte| *byte == b')')?;
    let rest = std::str::from_utf8(&stat[end + 1..]).ok()?;
    let mut fields = rest.split_ascii_whitespace();
    if matches!(fields.next()?, "Z" | "X") {
        return None;
    }
    let parent = fields.next()?.parse().ok()?;
    let session = fields.nth(1)?.parse().ok()?;
    Some(Process { parent, session })
}
