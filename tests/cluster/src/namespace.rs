//! Runs a test in namespaces of its own, where it may configure the network.

use std::process::Command;

/// Set when the test has re-executed itself inside the namespaces.
const INSIDE: &str = "CLUSTER_INSIDE";

/// With the PID namespace, all processes of a test end with it.
const UNSHARE: [&str; 4] = ["-rnm", "--pid", "--kill-child", "--mount-proc"];

/// A script that makes `ip netns` usable.
const PREPARE: &str = "mount -t tmpfs none /run; mkdir /run/netns; ip link set lo up";

/// Runs a shell script that stops at its first failing command.
///
/// # Errors
/// The script's standard error, if it fails.
pub fn sh(script: &str) -> Result<(), String> {
    run(Command::new("sh").args(["-ec", script]))
}

fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| error.to_string())?;
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
    }
}

/// Re-executes the current test as root of new namespaces, and calls `test` there.
///
/// The script `probe` tries the kernel features that the test needs, in namespaces that are then
/// discarded. If it fails, the test is skipped with a message.
///
/// # Panics
/// If the test fails.
#[allow(clippy::print_stdout, reason = "the output explains why a test was skipped or failed")]
pub fn in_namespaces(probe: &str, test: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        sh(PREPARE).expect("the probe ran the same script");
        return test();
    }
    let probe = format!("{PREPARE}\n{probe}");
    if let Err(error) = run(Command::new("unshare").args(UNSHARE).args(["sh", "-ec", &probe])) {
        testkit::skip(format!("no network namespaces on this machine: {error}"));
        return;
    }
    let thread = std::thread::current();
    let name = thread.name().expect("the thread of a test has its name");
    let output = Command::new("unshare")
        .args(UNSHARE)
        .arg(std::env::current_exe().expect("the path of the test binary"))
        .args(["--exact", name, "--nocapture"])
        .env(INSIDE, "1")
        .output()
        .expect("the probe ran unshare");
    let report = String::from_utf8_lossy(&output.stdout);
    println!("{report}");
    // The status would also be 0 if the name matched no test.
    assert!(report.contains("ok. 1 passed"), "{}", String::from_utf8_lossy(&output.stderr));
}
