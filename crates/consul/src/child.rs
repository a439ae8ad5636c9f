//! Child processes of `lock` and `watch`: a command line for the shell, with inherited standard streams.
//!
//! A child stays in the process group of the command, so that Ctrl-C at the terminal reaches both.
//! Signals go to a supervised child and all its descendants, otherwise to the child alone.
//! Dropping a [`Child`] kills it, so that no error path leaves it running.

pub(crate) mod supervisor;

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use rustix::fs::{Access, access};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{ChildStdin, Command};

use crate::console::Console;

/// Standard input of a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Stdin {
    /// Empty.
    Null,
    /// The command's own standard input.
    Inherit,
    /// These bytes. The child needn't read them.
    Bytes(Vec<u8>),
}

/// A running child process.
#[derive(Debug)]
pub(crate) struct Child {
    process: tokio::process::Child,
    /// The pipe to the child's standard input, with the bytes to write to it.
    pending_input: Option<(ChildStdin, Vec<u8>)>,
    fed: usize,
    /// The signal that kills it: the supervisor has one of its own for that.
    kill: Signal,
}

/// Returns the shell that runs command lines.
pub(crate) fn shell(console: &Console<'_>) -> String {
    console.env_var("SHELL").unwrap_or("/bin/sh").to_owned()
}

impl Child {
    /// Starts a program with the command's environment and additional variables.
    ///
    /// # Errors
    /// When it can't be started.
    pub(crate) fn start(
        program: &str,
        arguments: &[String],
        variables: &[(&str, String)],
        input: Stdin,
    ) -> io::Result<Self> {
        let mut command = Command::new(program);
        command.args(arguments);
        Self::spawn(command, Signal::KILL, variables, input)
    }

    /// Starts a child that ends when this command ends, even if that is killed.
    ///
    /// Call it on the main thread: the kernel signals the supervisor when the thread that started it ends.
    ///
    /// # Errors
    /// When the program can't be started.
    pub(crate) fn start_supervised(
        program: &str,
        arguments: &[String],
        variables: &[(&str, String)],
        input: Stdin,
    ) -> io::Result<Self> {
        // Without /proc, as on macOS, the child runs unsupervised.
        if !Path::new(supervisor::PROGRAM).exists() {
            return Self::start(program, arguments, variables, input);
        }
        // Check this here, since the supervisor could report it only on standard error.
        if program.contains('/') {
            access(program, Access::EXEC_OK)?;
        }
        let command = supervisor::supervised_command(program, arguments).into();
        Self::spawn(command, Signal::USR1, variables, input)
    }

    fn spawn(
        mut command: Command,
        kill: Signal,
        variables: &[(&str, String)],
        input: Stdin,
    ) -> io::Result<Self> {
        let (stdin, bytes) = match input {
            Stdin::Null => (Stdio::null(), None),
            Stdin::Inherit => (Stdio::inherit(), None),
            Stdin::Bytes(bytes) => (Stdio::piped(), Some(bytes)),
        };
        let mut process = command
            .env_remove(wire::secrets::JOIN_TOKEN_VARIABLE)
            .envs(variables.iter().map(|(name, value)| (name, value)))
            .stdin(stdin)
            .spawn()?;
        let feed = process.stdin.take().zip(bytes);
        Ok(Self { process, pending_input: feed, fed: 0, kill })
    }

    /// Returns the process ID, until the child has been waited for.
    pub(crate) fn id(&self) -> Option<u32> {
        self.process.id()
    }

    /// Writes its standard input and waits for its exit. Cancel-safe: a later call continues where this one stopped.
    ///
    /// # Errors
    /// When waiting fails.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        while let Some((stdin, bytes)) = &mut self.pending_input {
            if self.fed == bytes.len() {
                self.pending_input = None;
                break;
            }
            tokio::select! {
                biased;
                status = self.process.wait() => return status,
                written = stdin.write(&bytes[self.fed..]) => match written {
                    Ok(0) | Err(_) => self.pending_input = None,
                    Ok(count) => self.fed += count,
                },
            }
        }
        self.process.wait().await
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(&self) {
        self.signal(Signal::TERM);
    }

    /// Kills it.
    pub(crate) fn kill(&self) {
        self.signal(self.kill);
    }

    fn signal(&self, signal: Signal) {
        // The ID is there only until the child has been waited for, so no other process can have it.
        let process = self.id().and_then(|id| i32::try_from(id).ok());
        if let Some(process) = process.and_then(Pid::from_raw) {
            // This fails only if the child has exited.
            let _ = kill_process(process, signal);
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Describes a failed exit in Consul 0.7.1's words; `None` after success.
pub(crate) fn exit_error(status: ExitStatus) -> Option<String> {
    match (status.code(), status.signal()) {
        (Some(0), _) => None,
        (Some(code), _) => Some(format!("exit status {code}")),
        (None, Some(signal)) => Some(format!("signal: {}", signal_name(signal))),
        (None, None) => Some("unknown exit status".to_owned()),
    }
}

fn signal_name(signal: i32) -> String {
    let name = match signal {
        1 => "hangup",
        2 => "interrupt",
        3 => "quit",
        6 => "aborted",
        9 => "killed",
        11 => "segmentation fault",
        13 => "broken pipe",
        14 => "alarm clock",
        15 => "terminated",
        other => return format!("signal {other}"),
    };
    name.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::block_on;

    /// Runs a command line with `sh`, calls `work` with the child, and returns the exit error.
    fn run_shell(line: &str, input: Stdin, work: impl FnOnce(&Child)) -> Option<String> {
        let ended = block_on(async {
            let variables = [("WORD", "held".to_owned())];
            let mut child =
                Child::start("/bin/sh", &["-c", line].map(str::to_owned), &variables, input)
                    .unwrap();
            work(&child);
            let status = child.wait().await.unwrap();
            assert_eq!(child.id(), None);
            // Killing an exited child does nothing.
            child.kill();
            assert_eq!(child.wait().await.unwrap(), status);
            Ok(exit_error(status))
        });
        ended.unwrap()
    }

    #[test]
    fn exit_errors() {
        let nothing = |_: &Child| ();
        assert_eq!(run_shell("test \"$WORD\" = held", Stdin::Null, nothing), None);
        assert_eq!(run_shell("exit 3", Stdin::Null, nothing).as_deref(), Some("exit status 3"));
        for (signal, expected) in [
            (Child::terminate as fn(&Child), "signal: terminated"),
            (Child::kill, "signal: killed"),
        ] {
            let ended = run_shell("while :; do read x || :; done", Stdin::Null, signal);
            assert_eq!(ended.as_deref(), Some(expected));
        }
    }

    #[test]
    fn input_is_written_in_full_and_can_be_ignored() {
        assert_eq!(run_shell("! read line", Stdin::Null, |_| ()), None);
        // More than the buffer of a pipe holds.
        let many = Stdin::Bytes(vec![b'x'; 1 << 20]);
        assert_eq!(run_shell("test $(wc -c) -eq 1048576", many.clone(), |_| ()), None);
        assert_eq!(run_shell("exit 0", many.clone(), |_| ()), None);
        assert_eq!(run_shell("exec <&-; exit 0", many, |_| ()), None);
        assert_eq!(run_shell("test \"$(cat)\" = ''", Stdin::Bytes(Vec::new()), |_| ()), None);
    }

    #[test]
    fn waiting_is_cancel_safe() {
        let ended = block_on(async {
            let input = Stdin::Bytes(b"one\n".to_vec());
            let line = "read first && test \"$first\" = one && ! read more";
            let mut child =
                Child::start("/bin/sh", &["-c", line].map(str::to_owned), &[], input).unwrap();
            loop {
                tokio::select! {
                    biased;
                    status = child.wait() => return Ok(exit_error(status.unwrap())),
                    () = tokio::task::yield_now() => {}
                }
            }
        });
        assert_eq!(ended.unwrap(), None);
    }

    #[test]
    fn a_missing_shell_is_an_error() {
        let started =
            block_on(async { Ok(Child::start("/no/shell", &[], &[], Stdin::Null).map(drop)) });
        started.unwrap().unwrap_err();
    }
}
