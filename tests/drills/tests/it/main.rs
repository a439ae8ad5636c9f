//! The program that `cargo xtask` runs for benchmarks and drills.

#[cfg(target_os = "linux")]
#[test]
fn a_rolling_upgrade_needs_the_older_programs() {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_drills"));
    let output = command.args(["rolling", "./consul"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{text}");
    assert!(text.contains("two older binaries are required"), "{text}");
}

#[cfg(target_os = "linux")]
#[test]
fn applications_notice_no_restart_and_no_outage() {
    use harness::namespace::{Router, run_test};

    let drill = || {
        let mut command = harness::command(env!("CARGO_BIN_EXE_drills"));
        command.args(["unnoticed", "--ci", "--binary"]);
        assert!(command.arg(harness::program()).status().unwrap().success());
    };
    if let Err(error) = run_test(&Router::probe(), drill) {
        testkit::skip(format!("no network namespaces on this machine: {error:#}"));
    }
}
