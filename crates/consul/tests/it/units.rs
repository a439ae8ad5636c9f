//! The command lines of the shipped systemd units and of the cron job.

use std::fs;
use std::path::Path;

use crate::process::program;

#[test]
fn service_units_have_valid_command_lines() {
    let dir = tempfile::tempdir().unwrap();
    for file in [
        "systemd/consul-snapshot.service",
        "systemd/consul-snapshot-once.service",
        "systemd/consul-rehearsal.service",
        "cron/consul-snapshot",
        "systemd/consul.service",
    ] {
        let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging");
        let text = fs::read_to_string(packaging.join(file)).unwrap();
        let (_, call) = text.split_once("/usr/local/bin/consul ").expect(file);
        let end = call.find(['\n', '>']).unwrap_or(call.len());
        // The only error is the missing directory.
        let arguments = call[..end]
            .trim_end_matches(" 2")
            .replace("/etc/consul-snapshot.d", "missing")
            .replace("-identity=- ${STORE}", "missing")
            .replace("/etc/consul.d", "missing")
            .replace("/var/lib/consul", "data");
        let output =
            program().args(arguments.split_whitespace()).current_dir(&dir).output().unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(text.contains("missing") && !text.contains("flag provided"), "{file}: {text}");
    }
}

/// Runs the agent's `ExecStop` as systemd does.
#[cfg(target_os = "linux")]
fn exec_stop(main_pid: &str) {
    let unit = include_str!("../../../../packaging/systemd/consul.service");
    let line = unit.lines().find_map(|it| it.strip_prefix("ExecStop=-")).unwrap();
    let mut shell = harness::command("sh");
    shell.args(["-c", &line.replace("$$", "$")]).env("MAINPID", main_pid);
    assert!(shell.status().unwrap().success());
}

#[cfg(target_os = "linux")]
#[test]
fn the_unit_terminates_only_a_program_that_would_die_of_the_restart_signal() {
    use std::os::unix::process::ExitStatusExt as _;

    use rustix::process::Signal;

    let mut older = harness::command("sleep").arg("60").spawn().unwrap();
    let pid = older.id().to_string();
    let ended = std::thread::spawn(move || older.wait().unwrap());
    exec_stop(&pid);
    assert_eq!(ended.join().unwrap().signal(), Some(Signal::TERM.as_raw()));
    // After a crash there is no process.
    exec_stop("");

    let dir = tempfile::tempdir().unwrap();
    let agent = crate::process::Agent::start(dir.path());
    exec_stop(&agent.pid().to_string());
    agent.signal(Signal::USR2);
    let (_, log) = agent.wait_for_exit();
    assert!(log.contains("stopping for a restart") && !log.contains("terminated"), "{log}");
}
