//! The container entry point as the parent of other processes.

/// Runs a shell script under the entry point, for at most a minute.
fn exit_status(script: &str) -> Option<i32> {
    let mut command = harness::command("timeout");
    command.args(["--signal=KILL", "60", env!("CARGO_BIN_EXE_consul"), "_entrypoint"]);
    command.args(["sh", "-c", script]).status().unwrap().code()
}

#[test]
fn signals_are_forwarded_and_the_exit_status_is_kept() {
    for signal in ["TERM", "INT", "HUP"] {
        let script = format!("trap 'exit 7' {signal}; kill -{signal} $PPID; while :; do :; done");
        assert_eq!(exit_status(&script), Some(7), "{signal}");
    }
    assert_eq!(exit_status("kill -KILL $$"), Some(137));
}

#[test]
fn orphans_are_adopted_and_reaped() {
    // A zombie keeps its entry in /proc.
    let script = r#"
        orphan=$(tail -f /dev/null >/dev/null & echo $!)
        read -r _ _ _ parent _ </proc/$orphan/stat
        kill $orphan
        while [ -e /proc/$orphan ]; do :; done
        [ "$parent" = $PPID ]"#;
    assert_eq!(exit_status(script), Some(0));
}
