//! What keeps a stopped agent from starting.

use std::net::UdpSocket;

use tempfile::tempdir;

use super::{doctor, wait_for};
use crate::process::Agent;

const BIND: &str = "-hcl=bind_addr = \"127.0.0.1\"";

#[test]
fn ports_and_paths_that_are_not_available() {
    let dir = tempdir().unwrap();
    let data = format!("-data-dir={}", dir.path().display());
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let used = socket.local_addr().unwrap();
    let port = format!("-hcl=ports {{ dns = {} }}", used.port());
    wait_for(&[&data, BIND, &port], 2, &format!("cannot listen for DNS on {used}: Address"));

    // RFC 5737 reserves this address for documentation.
    wait_for(&[&data, "-hcl=bind_addr = \"192.0.2.1\""], 2, "Use an address of this machine");

    for setting in ["log_file", "pid_file"] {
        let flag = |path: &str| format!("-hcl={setting} = {:?}", dir.path().join(path));
        wait_for(&[&data, BIND, &flag("missing/file")], 1, &format!("cannot write {setting} "));
        wait_for(&[&data, BIND, &flag("file")], 0, "the settings are valid");
    }
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}

#[test]
fn a_running_agent_may_hold_its_ports_and_a_keyring_overrides_encrypt() {
    let dir = tempdir().unwrap();
    let key = |letter: &str| format!("-hcl=encrypt = \"{}A==\"", letter.repeat(21));
    let agent = Agent::start_as(dir.path(), "one", &[&key("A")]);
    let data = format!("-data-dir={}", dir.path().join("data").display());
    let port = format!("-hcl=ports {{ http = {} }}", agent.address.port());
    wait_for(&[&data, BIND, &port], 0, "the settings are valid");

    agent.kill();
    wait_for(&[&data, BIND, &key("B")], 0, "encrypt has no effect, because ");
    assert!(!doctor(&[&data, BIND, &key("A")]).1.contains("encrypt"));
}
