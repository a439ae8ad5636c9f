//! Finds and runs third-party programs for interoperability tests.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use harness::{Process, command};

/// Directories of system daemons, which a user's `PATH` may lack.
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/sbin:/sbin";

/// Finds an installed program. If it is missing, the test is [skipped](testkit::skip()).
pub fn tool(name: &str) -> Option<PathBuf> {
    let found = find(name);
    if found.is_none() {
        testkit::skip(format!("{name} is not installed on this machine"));
    }
    found
}

/// Returns the command prefix that sets an agent's wall clock ahead by `seconds`. Without libfaketime, the test is skipped.
///
/// # Panics
/// If `faketime` is installed and doesn't start.
pub fn shifted_clock(seconds: i64) -> Option<Vec<String>> {
    // `faketime` would stay as the agent's parent, so only its library is used.
    let library = harness::command(tool("faketime")?)
        .args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"])
        .output()
        .expect("faketime starts");
    Some(vec![
        "env".to_owned(),
        format!("LD_PRELOAD={}", String::from_utf8_lossy(&library.stdout).trim()),
        format!("FAKETIME={seconds:+}"),
        "DONT_FAKE_MONOTONIC=1".to_owned(),
        "NO_FAKE_STAT=1".to_owned(),
    ])
}

/// Runs the current test in [namespaces of its own](harness::namespace::run_test), or skips it if the script `probe` fails there.
pub fn in_namespaces(probe: &str, test: impl FnOnce()) {
    if let Err(error) = harness::namespace::run_test(probe, test) {
        testkit::skip(format!("no network namespaces on this machine: {error:#}"));
    }
}

fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(std::env::split_paths(SYSTEM_PATH));
    dirs.map(|dir| dir.join(name)).find(|file| file.is_file())
}

/// A program that runs until it is dropped.
#[derive(Debug)]
pub struct Tool(Process);

impl Tool {
    /// Spawns the program in `dir` and logs its output there, without waiting for readiness.
    ///
    /// # Panics
    /// If the program cannot be spawned.
    pub fn start<W: AsRef<OsStr>>(program: &Path, args: &[W], dir: &Path) -> Self {
        let name = program.file_name().unwrap_or_default();
        let log = dir.join(name).with_extension("log");
        Self(Process::start(command(program).args(args).current_dir(dir), log))
    }

    /// The program's output so far.
    pub fn log(&self) -> String {
        self.0.log()
    }

    /// Asserts that the program is still running.
    ///
    /// # Panics
    /// If it has exited.
    pub fn assert_running(&mut self) {
        let status = self.0.status();
        assert!(status.is_none(), "the program exited with {status:?}\n{}", self.log());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_only_installed_programs() {
        assert!(tool("sh").is_some());
        assert_eq!(find("no-such-program"), None);
    }
}
