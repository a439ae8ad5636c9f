//! Child processes that don't depend on how the tests were started, and don't outlive them.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::wait::{TIMEOUT, or_panic, retry};

/// Returns a command whose process has the default handling of all signals.
///
/// Ignored signals are inherited, as SIGHUP is under `nohup` and SIGINT in a shell's background job. Resetting them between
/// `fork` and `exec` needs `unsafe`, so GNU `env` does it.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    if !ignores_signals() {
        return Command::new(program);
    }
    let mut command = Command::new("/usr/bin/env");
    command.arg("--default-signal").arg(program);
    command
}

/// Returns whether this process ignores a signal other than SIGPIPE, which `std` resets itself. Only Linux tells.
fn ignores_signals() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & !(1 << (Signal::PIPE.as_raw() - 1)) != 0)
}

/// Waits for the end of a process.
///
/// # Errors
/// After `timeout`. The process is then killed.
pub fn wait_for_child(child: &mut Child, timeout: Duration) -> Result<ExitStatus> {
    let ended = retry(timeout, "the process exits", || child.try_wait()?.context("it runs"));
    ended.inspect_err(|_| end(child))
}

fn end(child: &mut Child) {
    // Both fail if the process has ended already.
    let _ = child.kill();
    let _ = child.wait();
}

/// The result of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit status, or -1 if a signal killed the command.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

/// Runs a command without input, and returns what it has printed.
///
/// # Errors
/// If it can't be started, or runs for longer than [`TIMEOUT`].
pub fn output(command: &mut Command) -> Result<CommandOutput> {
    // Unlike pipes, files neither fill up nor stay open with a descendant.
    let (out, err) = (tempfile::tempfile()?, tempfile::tempfile()?);
    command.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(err.try_clone()?);
    let status =
        command.spawn().map_err(Into::into).and_then(|mut it| wait_for_child(&mut it, TIMEOUT));
    let code = status.with_context(|| format!("running {command:?}"))?.code().unwrap_or(-1);
    Ok(CommandOutput { code, out: read_from(out, 0)?, err: read_from(err, 0)? })
}

fn read_from(mut file: File, position: u64) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(position))?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// A child process whose output is appended to a file. It is killed when dropped.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
    /// Where its output begins in the file.
    log_start: u64,
    /// Whether its exit was observed, so that another process may have its id.
    is_reaped: bool,
}

impl Process {
    /// Starts a [`command`] without input.
    ///
    /// # Errors
    /// If it can't be started.
    pub fn try_start(command: &mut Command, log: PathBuf) -> Result<Self> {
        let out = File::options().create(true).append(true).open(&log);
        let out = out.with_context(|| format!("opening {}", log.display()))?;
        let log_start = out.metadata()?.len();
        let child = command.stdin(Stdio::null()).stderr(out.try_clone()?).stdout(out).spawn();
        let child = child.with_context(|| format!("starting {command:?}"))?;
        Ok(Self { child, log, log_start, is_reaped: false })
    }

    /// Like [`Self::try_start`], but panics.
    pub fn start(command: &mut Command, log: PathBuf) -> Self {
        or_panic(Self::try_start(command, log))
    }

    /// The id of the process.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The output so far, standard output and standard error together.
    pub fn log(&self) -> String {
        File::open(&self.log).and_then(|file| read_from(file, self.log_start)).unwrap_or_default()
    }

    /// Waits until the output contains a text.
    ///
    /// # Panics
    /// After `timeout`.
    pub fn wait_for_log(&self, text: &str, timeout: Duration) {
        or_panic(retry(timeout, &format!("the output has {text:?}"), || {
            let log = self.log();
            if log.contains(text) { Ok(()) } else { Err(log) }
        }));
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// If the process is known to have ended.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        ensure!(!self.is_reaped, "the process has ended:\n{}", self.log());
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Returns how the process has ended; `None` while it runs.
    pub fn status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().expect("our own child can be polled");
        self.is_reaped = status.is_some();
        status
    }

    /// Waits for the end of the process.
    ///
    /// # Errors
    /// After `timeout`. The process is then killed.
    pub fn wait(&mut self, timeout: Duration) -> Result<ExitStatus> {
        self.is_reaped = true;
        wait_for_child(&mut self.child, timeout).with_context(|| self.log())
    }

    /// Kills the process with SIGKILL and waits for its end.
    pub fn kill(&mut self) {
        self.is_reaped = true;
        end(&mut self.child);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_that_times_out_ends_the_process() {
        let dir = tempfile::tempdir().unwrap();
        let mut process = Process::start(command("sleep").arg("600"), dir.path().join("log"));
        process.wait(Duration::from_millis(10)).unwrap_err();
        assert!(process.status().is_some() && process.signal(Signal::TERM).is_err());
    }

    /// Runs itself again with SIGHUP ignored, as `nohup` does.
    #[cfg(target_os = "linux")]
    #[test]
    fn an_ignored_signal_is_not_inherited() {
        if std::env::var_os("IGNORES_HANGUP").is_some() {
            assert!(ignores_signals());
            let ended = output(command("sh").args(["-c", "kill -HUP $$"])).unwrap();
            return assert_eq!(ended.code, -1);
        }
        let mut again = command("sh");
        again.args(["-c", "trap '' HUP; exec \"$0\" \"$@\""]).arg(std::env::current_exe().unwrap());
        let ended = output(again.arg("an_ignored_signal").env("IGNORES_HANGUP", "1")).unwrap();
        assert!(ended.out.contains("ok. 1 passed"), "{ended:?}");
    }
}
