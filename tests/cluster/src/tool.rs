//! Finds and runs third-party programs for interoperability tests.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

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

fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(std::env::split_paths(SYSTEM_PATH));
    dirs.map(|dir| dir.join(name)).find(|file| file.is_file())
}

/// A program that runs until it is dropped.
#[derive(Debug)]
pub struct Tool {
    child: Child,
    log: PathBuf,
}

impl Tool {
    /// Spawns the program in `dir` and logs its output there, without waiting for readiness.
    ///
    /// # Panics
    /// If the program cannot be spawned.
    pub fn start<W: AsRef<OsStr>>(program: &Path, args: &[W], dir: &Path) -> Self {
        let name = program.file_name().unwrap_or_default();
        let log = dir.join(name).with_extension("log");
        let file = File::create(&log).expect("creating the log file");
        let child = Command::new(program)
            .args(args)
            .current_dir(dir)
            .stdin(Stdio::null())
            .stderr(file.try_clone().expect("duplicating the log file handle"))
            .stdout(file)
            .spawn();
        Self { child: child.expect("starting an installed program"), log }
    }

    /// The program's output so far.
    pub fn log(&self) -> String {
        let text = std::fs::read(&self.log).unwrap_or_default();
        format!("-- {} --\n{}\n", self.log.display(), String::from_utf8_lossy(&text))
    }

    /// Asserts that the program is still running.
    ///
    /// # Panics
    /// If it has exited.
    pub fn assert_running(&mut self) {
        let status = self.child.try_wait().expect("polling the child process");
        assert!(status.is_none(), "the program exited with {status:?}\n{}", self.log());
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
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
