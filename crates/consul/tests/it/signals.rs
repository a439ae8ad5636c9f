//! Signals, reloads and exit statuses of a running agent.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;

use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, Signal};

use crate::ports::free_ports;
use crate::process::Agent;

/// Runs an agent that exits by itself; returns its exit status, and its output followed by its errors.
fn ends(flags: &[&str], configuration: &Path, text: &str) -> (Option<i32>, String) {
    std::fs::write(configuration, text).unwrap();
    let ended = crate::process::program()
        .args(["agent", "-bind=127.0.0.1", "-client=127.0.0.1"])
        .arg(format!("-config-file={}", configuration.display()))
        .args(flags)
        .output()
        .unwrap();
    let printed = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
    (ended.status.code(), printed)
}

#[test]
fn signals_stop_a_server_and_leave_is_explicit() {
    let dir = tempfile::tempdir().unwrap();
    for signal in [Signal::TERM, Signal::INT] {
        let agent = Agent::start(dir.path());
        agent.signal(signal);
        let (status, log) = agent.wait_for_exit();
        assert_eq!(status, Some(1), "{log}");
        assert!(log.contains("==> Caught signal: "), "{log}");
    }
    let file = dir.path().join("leave.json");
    std::fs::write(&file, r#"{"leave_on_terminate": true}"#).unwrap();
    let file = file.display().to_string();
    for (signal, expected) in [(Signal::USR2, 1), (Signal::TERM, 0)] {
        let agent = Agent::start_as(dir.path(), "one", &["-config-file", &file]);
        agent.signal(signal);
        let (status, log) = agent.wait_for_exit();
        assert_eq!(status, Some(expected), "{log}");
    }

    let agent = Agent::start(dir.path());
    agent.request_ok("PUT", "/v1/agent/leave", b"");
    let (status, log) = agent.wait_for_exit();
    assert_eq!(status, Some(0), "{log}");
    assert!(log.contains("==> Gracefully shutting down agent..."), "{log}");
}

#[test]
fn an_agent_whose_output_is_not_read_starts_serves_and_stops() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pipe");
    assert!(harness::command("mkfifo").arg(&path).status().unwrap().success());
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut pipe = std::fs::File::from(rustix::fs::open(&path, flags, Mode::empty()).unwrap());
    while pipe.write(b"\n").is_ok() {}

    let agent = Agent::start_with_output(dir.path(), &path);
    for signal in [Signal::USR1, Signal::HUP] {
        agent.signal(signal);
        assert_eq!(agent.request_ok("PUT", "/v1/kv/a", b"1").trim_ascii(), b"true");
    }
    agent.request_ok("PUT", "/v1/agent/leave", b"");
    assert_eq!(agent.wait_for_exit().0, Some(0));
}

#[test]
fn an_invalid_configuration_is_not_reloaded() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("more.json");
    std::fs::write(&file, "{}").unwrap();
    let agent = Agent::start_as(dir.path(), "one", &["-config-file", &file.display().to_string()]);
    std::fs::write(&file, r#"{"nonsense": 1}"#).unwrap();
    agent.signal(Signal::HUP);
    agent.wait_for_log("==> Failed to reload configs\n");
    std::fs::write(&file, r#"{"leave_on_terminate": true, "domain": "other"}"#).unwrap();
    agent.signal(Signal::HUP);
    agent.wait_for_log("to apply the changed settings: domain\n");
    agent.wait_for_log("reloaded the configuration\n");
    agent.signal(Signal::TERM);
    let (status, log) = agent.wait_for_exit();
    assert_eq!(status, Some(0), "{log}");
}

#[test]
fn a_data_directory_and_a_port_can_be_used_once() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    let [serf_lan] = free_ports();
    let data_dir = format!("-data-dir={}", dir.path().join("data").display());
    let configuration = dir.path().join("second.json");
    let ports = format!(r#"{{"ports": {{"http": -1, "dns": -1, "serf_lan": {serf_lan}}}}}"#);
    let (status, printed) = ends(&[&data_dir], &configuration, &ports);
    assert_eq!(status, Some(1));
    assert!(printed.ends_with("is in use by another agent\n"), "{printed}");
    drop(agent);

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let ports = format!(r#"{{"ports": {{"http": {port}, "dns": -1, "serf_lan": {serf_lan}}}}}"#);
    let (status, printed) = ends(&[&data_dir], &configuration, &ports);
    assert_eq!(status, Some(1));
    assert!(
        printed.contains(&format!(
            "==> Error starting agent: listening for HTTP on 127.0.0.1:{port}: "
        )),
        "{printed}"
    );
}

#[test]
fn joining_fails_after_the_maximum_of_retries() {
    let dir = tempfile::tempdir().unwrap();
    let [serf_lan, unreachable] = free_ports();
    let data_dir = format!("-data-dir={}", dir.path().join("data").display());
    let configuration = dir.path().join("agent.json");
    let ports = format!(r#"{{"ports": {{"http": -1, "dns": -1, "serf_lan": {serf_lan}}}}}"#);
    let unreachable = format!("127.0.0.1:{unreachable}");
    let retry = [&data_dir, "-retry-join", &unreachable, "-retry-max=1", "-retry-interval=10ms"];
    let (status, printed) = ends(&retry, &configuration, &ports);
    assert_eq!(status, Some(1), "{printed}");
    assert!(printed.contains(", retrying in 10ms\n"), "{printed}");
    assert!(printed.ends_with("[ERR] agent: max join retry exhausted, exiting\n"), "{printed}");
}

#[test]
fn a_signal_stops_an_agent_during_a_join() {
    let dir = tempfile::tempdir().unwrap();
    // The kernel accepts the connection, but nothing ever responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let contact = silent.local_addr().unwrap().to_string();
    let [serf_lan] = free_ports();
    let configuration = dir.path().join("agent.json");
    let ports = format!(r#"{{"ports": {{"http": -1, "dns": -1, "serf_lan": {serf_lan}}}}}"#);
    std::fs::write(&configuration, ports).unwrap();
    let mut agent = crate::process::program()
        .args(["agent", "-bind=127.0.0.1", "-join", &contact])
        .arg(format!("-data-dir={}", dir.path().join("data").display()))
        .arg(format!("-config-file={}", configuration.display()))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut printed = BufReader::new(agent.stdout.take().unwrap()).lines();
    let joins = printed.any(|line| line.unwrap().ends_with("Joining cluster..."));
    assert!(joins, "it ended before it joined");
    rustix::process::kill_process(Pid::from_child(&agent), Signal::INT).unwrap();
    let rest: Vec<String> = printed.map(Result::unwrap).collect();
    assert_eq!(
        harness::wait_for_child(&mut agent, harness::TIMEOUT).unwrap().code(),
        Some(0),
        "{rest:?}"
    );
    assert_eq!(rest[0], "==> Caught signal: interrupt", "{rest:?}");
    assert!(!rest.iter().any(|line| line.contains("Failed to join")), "{rest:?}");
}

#[test]
fn an_unconfirmed_leave_exits_with_1() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("leave.json");
    std::fs::write(&file, r#"{"skip_leave_on_interrupt": false}"#).unwrap();
    let file = file.display().to_string();
    let one = Agent::start_as(dir.path(), "one", &["-config-file", &file]);
    let own: serde_json::Value =
        serde_json::from_slice(&one.request_ok("GET", "/v1/agent/self", b"")).unwrap();
    let contact = format!("127.0.0.1:{}", own["Config"]["Ports"]["SerfLan"]);

    let [rpc, serf_lan, serf_wan] = free_ports();
    let configuration = dir.path().join("two.json");
    let ports = format!(
        r#"{{"ports": {{"http": -1, "dns": -1, "server": {rpc}, "serf_lan": {serf_lan}, "serf_wan": {serf_wan}}}}}"#
    );
    std::fs::write(&configuration, ports).unwrap();
    let mut two = crate::process::program()
        .args(["agent", "-server", "-node=two", "-bind=127.0.0.1"])
        .args(["-retry-join", &contact])
        .arg(format!("-config-file={}", configuration.display()))
        .arg(format!("-data-dir={}", dir.path().join("two").display()))
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let voter = format!(r#""Address":"127.0.0.1:{rpc}","Leader":false,"Voter":true"#);
    one.wait_for_body("/v1/operator/raft/configuration", &voter);
    two.kill().unwrap();
    two.wait().unwrap();

    one.signal(Signal::INT);
    let (status, log) = one.wait_for_exit();
    assert_eq!(status, Some(1), "{log}");
    assert!(
        log.contains(
            "==> Graceful leave timed out; other members may report this agent as failed\n"
        ),
        "{log}"
    );
}
