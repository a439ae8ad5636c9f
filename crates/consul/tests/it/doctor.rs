//! `consul doctor` on real agents and files with real faults.

mod load;
#[cfg(target_os = "linux")]
mod machine;
mod network;
mod startup;

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use tempfile::tempdir;
use testkit::{Authority, Validity};

use crate::ports::free_ports;
use crate::process::{Agent, TIMEOUT};

fn doctor(flags: &[&str]) -> (i32, String) {
    let has_settings = flags.iter().any(|it| it.starts_with("-hcl") || it.starts_with("-config"));
    let ports = has_settings.then(ports);
    let mut program = crate::process::program();
    let output = program
        .env_clear()
        .args(["doctor", "-sample=0s"])
        .args(ports)
        .args(flags)
        .output()
        .unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

/// Repeats the diagnosis until it has this exit status and text, and returns it.
fn wait_for(flags: &[&str], status: i32, text: &str) -> String {
    let (output, _) =
        harness::wait_until(TIMEOUT, &format!("status {status} and {text:?}"), || {
            let (found, output) = doctor(flags);
            if found == status && output.contains(text) {
                Ok(output)
            } else {
                Err(format!("{found}:\n{output}"))
            }
        });
    output
}

/// Returns a flag with ports that the doctor can bind.
fn ports() -> String {
    let [http, dns, server, lan] = free_ports();
    format!("-hcl=ports {{ http = {http}, dns = {dns}, server = {server}, serf_lan = {lan} }}")
}

fn at(agent: &Agent) -> String {
    format!("-http-addr={}", agent.address)
}

fn gossip_address(agent: &Agent) -> String {
    let own = agent.request("GET", "/v1/agent/self", b"").json();
    format!("127.0.0.1:{}", own["Config"]["Ports"]["SerfLan"])
}

fn join(agent: &Agent, other: &Agent) {
    agent.request_ok("PUT", &format!("/v1/agent/join/{}", gossip_address(other)), b"");
}

#[test]
fn missing_servers_and_a_stopped_leader() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let flags = ["-bootstrap-expect=2", "-hcl=performance { raft_multiplier = 1 }"];
    let a = Agent::start_without_leader(dirs[0].path(), "a", &flags);
    let b = Agent::start_without_leader(dirs[1].path(), "b", &flags);
    wait_for(&[&at(&a)], 2, "no leader: 1 of 2 expected servers found (a). Start 1 more");

    join(&b, &a);
    let healthy = wait_for(&[&at(&a)], 0, " is the leader");
    let (name, leader, follower) =
        if healthy.contains("a is the leader") { ("a", a, b) } else { ("b", b, a) };
    leader.kill();
    let reason = format!("1 of 2 voters can vote, and the quorum is 2: {name} does not respond");
    let output = wait_for(&[&at(&follower)], 2, &reason);
    assert!(output.starts_with("CRITICAL  leader: no leader"), "{output}");
    assert!(output.contains(" voted for ") && output.contains("UNCHECKED services"), "{output}");

    follower.wait_for_body("/v1/status/leader", r#""""#);
    follower.wait_for_body("/v1/agent/self", r#""leader_addr":"""#);
    let peers = follower.request("GET", "/v1/operator/raft/configuration?stale", b"").json();
    assert!(peers["Servers"].as_array().unwrap().iter().all(|it| it["Leader"] == false), "{peers}");
    follower.wait_for_log("s; `consul doctor` says why");
    follower.wait_for_body("/v1/agent/metrics?format=prometheus", "\nconsul_raft_hasLeader 0");
}

#[test]
fn operator_recover_makes_the_remaining_server_lead() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let flags = ["-bootstrap-expect=2", "-hcl=performance { raft_multiplier = 1 }"];
    let a = Agent::start_without_leader(dirs[0].path(), "a", &flags);
    let b = Agent::start_without_leader(dirs[1].path(), "b", &flags);
    join(&b, &a);
    wait_for(&[&at(&a)], 0, " is the leader");
    a.request_ok("PUT", "/v1/kv/kept", b"yes");
    b.kill();
    wait_for(&[&at(&a)], 2, "with `consul operator recover`");

    let data = format!("-data-dir={}", dirs[0].path().join("data").display());
    let recover = || {
        let mut program = crate::process::program();
        program.args(["operator", "recover", &data, "a"]).output().unwrap().status.code()
    };
    assert_eq!(recover(), Some(1), "the server still runs");
    a.kill();
    assert_eq!(recover(), Some(0));
    wait_for(&[&data], 1, "raft/peers.json replaces the members at the next start");
    let a = Agent::start_without_leader(dirs[0].path(), "a", &flags);
    a.wait_for_body("/v1/kv/kept?raw", "yes");
}

#[test]
fn two_clusters_and_a_port_that_is_closed_one_way() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    // Like a firewall that drops packets, this listener never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let advertise = format!("-hcl=advertise_addrs {{ rpc = \"{address}\" }}");
    let a = Agent::start_as(dirs[0].path(), "a", &[]);
    let b = Agent::start_as(dirs[1].path(), "b", &[&advertise]);
    join(&b, &a);
    let port =
        format!("a cannot reach the RPC port of b at {address}, but the other direction works");
    let output = wait_for(&[&at(&b)], 2, &port);
    assert!(
        output.contains("2 separate clusters have this datacenter's name: [a], [b]"),
        "{output}"
    );
    assert!(output.contains("each cluster has its own leader: a (index "), "{output}");
}

#[test]
fn two_servers_on_copies_of_one_directory_do_not_both_go_on() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let [original, copy] = dirs.each_ref().map(|it| it.path().join("data/raft"));
    let a = Agent::start_as(dirs[0].path(), "a", &[]);
    fs::create_dir_all(&copy).unwrap();
    fs::copy(original.join("identity"), copy.join("identity")).unwrap();
    let b = Agent::start_without_leader(dirs[1].path(), "b", &[]);
    join(&b, &a);
    // Both have just started, so either may be the one that yields.
    let (yielded, _) = harness::wait_until(TIMEOUT, "a copy is marked", || {
        dirs.iter().position(|dir| dir.path().join("data/copy-of").exists()).ok_or("none is")
    });
    let (code, log) = if yielded == 0 { a.wait_for_exit() } else { b.wait_for_exit() };
    assert!(code == Some(1) && log.contains("this data directory is a copy"), "{log}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_client_agent_near_its_limit_with_a_foreign_service() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let server = Agent::start(dirs[0].path());
    let limit = "-hcl=http_config { max_connections = 20 }";
    let client = Agent::start_client(dirs[1].path(), "c", &server, &[limit]);
    let json = wait_for(&[&at(&client), "-format=json"], 0, "one has ");
    let leader = serde_json::json!({"Severity": "info", "Check": "leader", "Message": "one is the leader", "Remedy": ""});
    assert!(serde_json::from_str::<Vec<serde_json::Value>>(&json).unwrap().contains(&leader));

    let _connections = [(); 16].map(|()| client.client());
    let output = wait_for(&[&at(&client)], 1, "17 of 20 HTTP connections");
    assert!(output.contains("127.0.0.1 (17)"), "{output}");

    // Anti-entropy may remove the service before the doctor sees it.
    let body = br#"{"Node":"c","Address":"127.0.0.1","Service":{"Service":"stray"}}"#;
    assert!((0..10).any(|_| {
        server.request_ok("PUT", "/v1/catalog/register", body);
        doctor(&[&at(&client)]).1.contains("lists stray on this node, but its agent does not")
    }));
}

fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|it| {
            if it.is_dir() { contents(&it) } else { [(it.clone(), fs::read(it).unwrap())].into() }
        })
        .collect()
}

#[test]
fn data_directories_are_judged_and_left_unchanged() {
    let dir = tempdir().unwrap();
    let (data, raft) = (dir.path().join("data"), dir.path().join("data/raft"));
    let flag = format!("-data-dir={}", data.display());
    let agent = Agent::start(dir.path());
    wait_for(&[&flag], 0, "an agent is using it");
    agent.signal(rustix::process::Signal::TERM);
    agent.wait_for_exit();
    let check = |flags: &[&str], status, text: &str| {
        let state = || (contents(&data), data.metadata().unwrap().modified().unwrap());
        let before = state();
        wait_for(flags, status, text);
        assert!(before == state(), "the directory changed: {text}");
    };
    check(&[&flag], 0, "its members are one at 127.0.0.1:");
    check(&[&format!("{flag}/raft")], 3, "the data directory is its parent");
    check(&[&flag, "-hcl=bind_addr = \"127.0.0.1\""], 0, "add -hcl=server=true");
    let other = "-hcl=server = true\nnode_name = \"two\"\nbind_addr = \"127.0.0.1\"";
    check(&[&flag, other], 1, "it belongs to server one, but this node is two");
    fs::write(raft.join("manifest"), "damaged").unwrap();
    check(&[&flag], 1, "the manifest of the log is damaged");
    let segment = raft.join("log-0000000000000001");
    fs::write(&segment, "damaged").unwrap();
    check(&[&flag], 2, &format!("{} is damaged", segment.display()));
    fs::remove_dir_all(&raft).unwrap();
    fs::create_dir(&raft).unwrap();
    fs::write(raft.join("raft.db"), "bolt").unwrap();
    check(&[&flag], 2, "written by HashiCorp's Consul");
    fs::remove_dir_all(&data).unwrap();
    wait_for(&[&flag], 3, "UNCHECKED data-dir");
    assert!(!data.exists());
}

#[test]
fn a_data_directory_of_another_datacenter() {
    let dir = tempdir().unwrap();
    let data = dir.path().join("data");
    // A server that has never been a member has nothing of its datacenter.
    let unused = Agent::start_without_leader(dir.path(), "a", &["-datacenter=north"]);
    unused.kill();
    Agent::start_as(dir.path(), "a", &["-datacenter=east"]).kill();
    let flag = format!("-data-dir={}", data.display());
    let settings = "-hcl=server = true\nnode_name = \"a\"\nbind_addr = \"127.0.0.1\"";
    let finding = "a is in datacenter dc1, but its data directory belongs to east";
    wait_for(&[&flag, settings, "-hcl=datacenter = \"east\""], 0, "the log ends");
    wait_for(&[&flag, settings], 1, finding);

    let refusal = "belongs to datacenter east, but this server is in dc1";
    let validated = crate::process::program().args(["validate", &flag, settings]).output().unwrap();
    assert!(String::from_utf8_lossy(&validated.stderr).contains(refusal), "{validated:?}");
    let (status, log) = Agent::start_failing(dir.path());
    assert!(status == Some(1) && log.contains(refusal), "{log}");
    fs::remove_file(data.join("raft/datacenter")).unwrap();
    Agent::start_as(dir.path(), "a", &[]);
}

#[test]
fn damaged_files_beside_the_log_count_if_a_start_reads_them() {
    for (file, setting_that_ignores_it) in [
        ("node-id", "-hcl=node_id = \"adf4238a-882b-9ddc-4a9d-5b6758e4159e\""),
        ("serf/local.keyring", "-hcl=disable_keyring_file = true"),
        ("serf/remote.keyring", "-hcl=server = false"),
        ("raft/peers.json", "-hcl=server = false"),
    ] {
        let dir = tempdir().unwrap();
        let (path, flag) = (dir.path().join(file), format!("-data-dir={}", dir.path().display()));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, "damaged").unwrap();
        let bind = "-hcl=bind_addr = \"127.0.0.1\"";
        wait_for(&[&flag], 2, file);
        wait_for(&[&flag, bind, "-hcl=server = true"], 2, file);
        wait_for(&[&flag, bind, setting_that_ignores_it], 0, "the settings are valid");
        assert_eq!(contents(dir.path()), BTreeMap::from([(path, b"damaged".to_vec())]));
    }
}

#[test]
fn certificates_that_peers_would_reject() {
    let (ours, theirs, dir) = (Authority::new(), Authority::new(), tempdir().unwrap());
    let names = &["server.dc1.consul"];
    let mut mixed = ours.sign("mixed", names);
    mixed.key = ours.ca_key_file();
    for (files, status, text) in [
        (ours.sign("good", names), 0, "the settings are valid"),
        (ours.sign_with_validity("old", names, Validity::Expired), 2, "has expired"),
        (ours.sign("web", &["web"]), 2, "not valid for server.dc1.consul"),
        (theirs.sign("foreign", names), 2, "members that trust only"),
        (mixed, 2, "key_file"),
    ] {
        let config = serde_json::json!({
            "server": true, "bind_addr": "127.0.0.1", "data_dir": dir.path(),
            "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true,
            "ca_file": ours.ca_file(), "cert_file": files.certificate, "key_file": files.key,
        });
        let file = dir.path().join("agent.json");
        fs::write(&file, config.to_string()).unwrap();
        wait_for(&[&format!("-config-file={}", file.display())], status, text);
    }
}

#[test]
fn incomplete_tls_settings_are_not_called_valid() {
    let dir = tempdir().unwrap();
    let flag = format!("-data-dir={}", dir.path().display());
    let settings = "-hcl=bind_addr = \"127.0.0.1\"\nverify_outgoing = true";
    let output = wait_for(&[&flag, settings], 2, "correct the TLS settings");
    assert!(output.contains("config: apart from TLS, "), "{output}");
}
