//! Locates the `consul` binary and runs its commands.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// The time after which a command is killed, so that the test fails instead of hanging.
const TIMEOUT: Duration = Duration::from_secs(40);

/// The path of the binary: `CONSUL_PROGRAM`, or `consul` in this test's target directory.
///
/// # Panics
/// If the binary has not been built.
pub fn program() -> PathBuf {
    if let Some(path) = std::env::var_os("CONSUL_PROGRAM") {
        return PathBuf::from(path);
    }
    let test = std::env::current_exe().expect("the path of the test binary");
    let built = test.parent().and_then(|dir| dir.parent());
    let path = built.map(|dir| dir.join("consul"));
    match path {
        Some(path) if path.is_file() => path,
        _ => panic!(
            "the program is not built beside {}; build it with: cargo build -p consul",
            test.display()
        ),
    }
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

/// Runs `consul` with `args` and waits for it to exit.
///
/// # Panics
/// On timeout.
pub fn consul(args: &[&str]) -> CommandOutput {
    let mut child = Command::new(program())
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("starting the program");
    let deadline = Instant::now() + TIMEOUT;
    // The output fits into the pipe buffer, so it can be read after the exit.
    while child.try_wait().expect("polling the child process").is_none() {
        if Instant::now() > deadline {
            let _ = child.kill();
            let _ = child.wait();
            panic!("consul {} timed out", args.join(" "));
        }
        std::thread::park_timeout(Duration::from_millis(2));
    }
    let output = child.wait_with_output().expect("reading from our child");
    CommandOutput {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
