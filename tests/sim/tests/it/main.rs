//! The program that `cargo xtask sim` runs.

mod regressions;

use std::process::Command;

#[test]
fn a_quarter_of_a_year_passes() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulation"));
    let output = command.args(["0", "1", "--year", "--seconds", "13"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("done seeds=1 failures=0"), "{text}");
    assert!(text.contains(" × renewals"), "{text}");
}

#[test]
fn no_seed_begins_after_the_cpu_time_is_used() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulation"));
    let output = command.args(["0", "1", "--cpu-seconds", "0"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("done seeds=0 failures=0"), "{text}");
}

#[test]
fn replaced_servers_recover_their_cluster_and_each_seed_replays() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulation"));
    command.args(["0", "4", "--unattended", "--seconds", "500", "--twice", "1"]);
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("done seeds=4 failures=0"), "{text}");
    assert!(text.contains(" × foundings") && text.contains(" × recoveries from "), "{text}");
}

#[test]
fn restores_and_their_undos_meet_faults() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulation"));
    let output = command.args(["0", "2", "--restores", "--seconds", "20"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("done seeds=2 failures=0"), "{text}");
    assert!(text.contains(" × undos") && text.contains(" × restores"), "{text}");
}
