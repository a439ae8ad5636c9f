//! A server that takes the place of one of HashiCorp's, and leaves it again.

use std::fs;
use std::net::Ipv4Addr;

use harness::{Agent, AgentSpec, Exit, Ports};
use serde_json::json;
use takeover::ticket::{Ticket, Voter};

#[test]
fn a_server_takes_a_directory_with_a_ticket_and_hands_it_back() {
    let (root, ip) = (tempfile::tempdir().unwrap(), Ipv4Addr::LOCALHOST);
    let spec = AgentSpec::new(env!("CARGO_BIN_EXE_consul"), "one", ip, Ports::free(ip)).with(
        &json!({"server": true, "bootstrap_expect": 3, "acl": {"enabled": true, "default_policy": "deny"}}),
    );
    let address = spec.server().to_string();
    let mut server = Agent::new(root.path(), spec);
    let data = server.data_dir();
    let ticket = Ticket {
        id: "t1".to_owned(),
        plan: r#"{"step":1}"#.to_owned(),
        voters: vec![Voter { id: address.clone(), name: "one".into(), address: address.clone() }],
        token_sha256: Ticket::hash_token(b"root"),
    };
    fs::create_dir_all(data.join("raft")).unwrap();
    fs::write(data.join("raft/raft.db"), "theirs").unwrap();
    fs::write(data.join(Ticket::FILE), ticket.to_json()).unwrap();

    server.token = Some("root".to_owned());
    server.start();
    let snapshot = server.wait_until_answers("GET", "/v1/snapshot").unwrap().body;
    let entry = server.request_ok("GET", "/v1/operator/takeover", b"").json();
    assert_eq!((&entry["Phase"], &entry["Plan"]), (&json!("awaiting"), &json!({"step": 1})));
    assert_eq!(fs::read(data.join("raft.hashicorp-t1/raft.db")).unwrap(), b"theirs");
    assert!(data.join("raft/raft.db").is_dir());

    let stage = format!("/v1/agent/takeover/stage?term=7&server={address}");
    assert_eq!(server.request("PUT", &stage, b"").status, 409);
    let change = format!("/v1/operator/takeover?cas={}", entry["ModifyIndex"]);
    let changed = server.request_ok("PUT", &change, br#"{"Phase": "handed-back", "Plan": {}}"#);
    assert_eq!(changed.json(), true);
    assert_eq!(server.request("PUT", &stage, b"no archive").status, 400);
    server.request_ok("PUT", &stage, &snapshot);
    assert_eq!(server.request_ok("GET", "/v1/agent/takeover", b"").json()["StagedTerm"], 7);
    assert_eq!(server.request("PUT", "/v1/agent/takeover/release?term=8", b"").status, 409);

    server.request_ok("PUT", "/v1/agent/takeover/release?term=7", b"");
    assert!(data.join("raft/raft.db").is_file() && !data.join(Ticket::FILE).exists());
    assert!(data.join("raft.released-t1/identity").is_file());
    std::assert_matches!(server.wait_for_exit(), Exit::Exited(0), "{}", server.log());
    server.start();
    std::assert_matches!(server.wait_for_exit(), Exit::Exited(1), "{}", server.log());
    assert!(server.log().contains("written by HashiCorp's Consul"), "{}", server.log());
}
