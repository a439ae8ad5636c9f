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
