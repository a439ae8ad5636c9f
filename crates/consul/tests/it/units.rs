//! The shipped systemd units and the cron job.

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
        let text = packaged(file);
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

fn packaged(file: &str) -> String {
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging");
    fs::read_to_string(packaging.join(file)).unwrap()
}

/// Returns the words of a unit's setting.
fn setting<'a>(unit: &'a str, name: &str) -> Vec<&'a str> {
    let values = unit.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    values.flat_map(str::split_whitespace).collect()
}

#[test]
fn no_unit_opens_its_state_or_is_restarted_by_needrestart() {
    let exceptions = packaged("needrestart/consul-rs.conf");
    for name in ["consul", "consul-snapshot", "consul-snapshot-once", "consul-rehearsal"] {
        let unit = packaged(&format!("systemd/{name}.service"));
        if !setting(&unit, "StateDirectory").is_empty() {
            assert_eq!(setting(&unit, "StateDirectoryMode"), ["0700"], "{name}");
        }
        let exception = format!(r"$nrconf{{override_rc}}{{qr(^{name}\.service$)}} = 0;");
        assert!(exceptions.lines().any(|line| line == exception), "{name}");
    }
}

#[test]
fn systemd_gives_up_only_on_an_invalid_configuration() {
    let open_server =
        r#"server = true bind_addr = "10.0.0.1" acl { enabled = true default_policy = "deny" }"#;
    let agent = [
        ("bind_addr = ", true),
        ("no_such_key = 1", true),
        (r#"bind_addr = "no address""#, true),
        (r#"bind_addr = "{{ NoSuchFunction }}""#, true),
        (open_server, true),
        (r#"bind_addr = "{{ GetInterfaceIP `not-up-yet` }}""#, false),
        (
            r#"bind_addr = "127.0.0.1" addresses { http = "unix://s" } unix_sockets { user = "not-there-yet" }"#,
            false,
        ),
        (r#"bind_addr = "127.0.0.1" verify_outgoing = true ca_file = "not-there-yet""#, false),
    ];
    let snapshot_agent = [
        ("snapshot_agent {", true),
        (r#"snapshot_agent { log { level = "loud" } }"#, true),
        (r#"snapshot_agent { local_storage { path = "/dev/null/not-mounted" } }"#, false),
        (
            r#"snapshot_agent { login { auth_method = "m" bearer_token_file = "not-there-yet" } }"#,
            false,
        ),
    ];
    for (name, command, cases) in [
        ("consul", "agent -data-dir=data", &agent[..]),
        ("consul-snapshot", "snapshot agent", &snapshot_agent[..]),
    ] {
        let unit = packaged(&format!("systemd/{name}.service"));
        assert!(setting(&unit, "RestartPreventExitStatus").contains(&"78"), "{name}");
        assert!(!setting(&unit, "SuccessExitStatus").contains(&"78"), "{name}");
        assert!(setting(&unit, "Type") == ["notify"] || setting(&unit, "NotifyAccess") == ["main"]);
        for (text, is_invalid) in cases {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("file.hcl"), text).unwrap();
            let mut start = program();
            start.args(command.split(' ')).arg("-config-file=file.hcl").current_dir(&dir);
            let by_hand = harness::output(start.env_remove("NOTIFY_SOCKET")).unwrap();
            assert_eq!(by_hand.code, 1, "{text}: {by_hand:?}");
            let by_unit = harness::output(start.env("NOTIFY_SOCKET", dir.path().join("socket")));
            let by_unit = by_unit.unwrap();
            assert_eq!(by_unit.code, if *is_invalid { 78 } else { 1 }, "{text}: {by_unit:?}");
        }
    }
}

#[test]
fn the_restart_signal_of_the_unit_stops_the_agent_for_a_restart() {
    use rustix::process::Signal;

    assert_eq!(setting(&packaged("systemd/consul.service"), "RestartKillSignal"), ["SIGUSR2"]);
    let dir = tempfile::tempdir().unwrap();
    let agent = crate::process::Agent::start(dir.path());
    agent.signal(Signal::USR2);
    let (_, log) = agent.wait_for_exit();
    assert!(log.contains("stopping for a restart") && !log.contains("terminated"), "{log}");
}
