//! The version, autopilot, limits and log file of a running agent.

use serde_json::{Value, json};

use crate::process::Agent;

/// Returns the result of a command, or its error.
fn consul(agent: &Agent, line: &str) -> String {
    let mut command = crate::process::program();
    command.env("CONSUL_HTTP_ADDR", agent.address.to_string()).args(line.split(' '));
    let output = command.output().unwrap();
    String::from_utf8(if output.status.success() { output.stdout } else { output.stderr }).unwrap()
}

fn consul_json(agent: &Agent, line: &str) -> Value {
    serde_json::from_str(&consul(agent, &format!("{line} -format=json"))).unwrap()
}

fn get(agent: &Agent, path: &str) -> Value {
    serde_json::from_slice(&agent.request_ok("GET", path, b"")).unwrap()
}

#[test]
fn every_place_has_the_same_version() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start_as(dir.path(), "one", &["-compatible-version=1.14.0"]);
    let own = get(&agent, "/v1/agent/self");
    assert_eq!([&own["Config"]["Version"], &own["Member"]["Tags"]["build"]], ["1.14.0", "1.14.0:"]);
    agent.kill();

    let agent = Agent::start(dir.path());
    let own = get(&agent, "/v1/agent/self");
    let tags = &own["Member"]["Tags"];
    assert_eq!(own["Config"]["Version"], "1.8.0");
    assert_eq!([&tags["build"], &tags["segment"]], ["1.8.0:", ""]);
    assert_eq!(tags["id"], own["Config"]["NodeID"]);
    assert_eq!(own["DebugConfig"]["DNSAddrs"][1], format!("udp://{}", agent.dns_address));
    assert_eq!(get(&agent, "/v1/agent/version")["HumanVersion"], "1.8.0");
    assert_eq!(get(&agent, "/v1/operator/autopilot/health")["Servers"][0]["Version"], "1.8.0");
    let version = consul_json(&agent, "version");
    assert_eq!([&version["Version"], &version["Build"]], ["1.8.0", "0.8.0"]);
    agent.wait_for_body("/v1/catalog/service/consul", r#""ServiceMeta":{"version":"1.8.0"}"#);
}

#[test]
fn a_budget_survives_a_restore_and_slows_an_import() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start_as(dir.path(), "one", &[]);
    let snapshot = agent.request_ok("GET", "/v1/snapshot", b"");
    let table = consul(&agent, "operator limits -keys=30");
    assert!(
        table.contains("\ncatalog    none ") && table.contains("\nkeys       30/s "),
        "{table}"
    );
    agent.request_ok("PUT", "/v1/snapshot", &snapshot);
    let before = get(&agent, "/v1/operator/limits")["Lanes"][4]["Writes"].as_u64().unwrap();
    let keys: Value = (0..66).map(|n| json!({"key": format!("k{n}"), "value": ""})).collect();
    let started = std::time::Instant::now();
    assert_eq!(consul(&agent, &format!("kv import {keys}")).matches("Imported").count(), 66);
    assert!(started.elapsed().as_secs() >= 1);
    let lane = &consul_json(&agent, "operator limits -keys=0")["Lanes"][4];
    assert_eq!([&lane["Limit"], &lane["Writes"]], [0, before + 66]);
    assert_eq!(lane["Sources"][0]["Address"], "127.0.0.1 on one.dc1");
}

#[test]
fn operator_commands() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start_as(dir.path(), "one", &["-hcl=autopilot { min_quorum = 3 }"]);
    let snapshot = agent.request_ok("GET", "/v1/snapshot", b"");
    let set = "operator autopilot set-config -server-stabilization-time=90s -cleanup-dead-servers";
    assert!(consul(&agent, &format!("{set} never")).starts_with("Unexpected argument"));
    assert_eq!(consul(&agent, &format!("{set} false")), "Configuration updated!\n");
    assert!(
        consul(&agent, "operator autopilot get-config").starts_with("CleanupDeadServers = false")
    );
    assert_eq!(consul(&agent, set), "Configuration updated!\n");
    agent.request_ok("PUT", "/v1/snapshot", &snapshot);
    assert_eq!(
        consul(&agent, "operator autopilot get-config"),
        "CleanupDeadServers = true\nLastContactThreshold = 200ms\nMaxTrailingLogs = 250\nMinQuorum = 3\n\
         ServerStabilizationTime = 1m30s\nRedundancyZoneTag = \"\"\nDisableUpgradeMigration = false\nUpgradeVersionTag = \"\"\n"
    );
    let address = agent.rpc_address.to_string();
    let own = get(&agent, "/v1/agent/self");
    let id = own["Config"]["NodeID"].as_str().unwrap();
    let state = consul(&agent, "operator autopilot state");
    assert!(state.starts_with("Healthy:                      true\n"), "{state}");
    assert!(state.contains(&address), "{state}");
    assert_eq!(consul_json(&agent, "operator autopilot state")["Voters"], json!([id]));
    let verified = consul(&agent, "operator verify");
    assert!(verified.contains(&format!("one   {address}  leader  equal")), "{verified}");
    assert!(verified.contains("\nCompared 1 of 1 servers at log index "), "{verified}");
    assert_eq!(consul_json(&agent, "operator verify")["Mismatch"], false);
    assert_eq!(consul_json(&agent, "operator raft list-peers")[0]["ID"], id);
    assert_eq!(consul(&agent, &format!("operator raft transfer-leader -id={id}")), "Success\n");

    for node in ["a", "b"] {
        let body = json!({"Node": node, "Address": "127.0.0.1", "Service": {"Service": "web"}});
        agent.request_ok("PUT", "/v1/catalog/register", body.to_string().as_bytes());
    }
    let usage = r#"{"Nodes":3,"Services":2,"ServiceInstances":3,"#;
    agent.wait_for_body("/v1/operator/usage?global", usage);
    let counts = consul_json(&agent, "operator usage instances");
    assert_eq!(counts["dc1"]["ServiceInstances"], 3);
    assert_eq!(counts["dc1"]["BillableServiceInstances"], 2);
    let host = get(&agent, "/v1/agent/host?pretty");
    assert!(host["Errors"].is_null() && host["Memory"]["total"].as_u64() > Some(0), "{host}");
}

#[test]
fn limits_and_the_log_file_take_effect() {
    let dir = tempfile::tempdir().unwrap();
    let settings = r#"-hcl=limits { kv_max_value_size = 2097152 }
        http_config { block_endpoints = ["/v1/session"] allow_write_http_from = ["127.0.0.0/8"] }"#;
    let file = format!("-log-file={}/", dir.path().display());
    let agent =
        Agent::start_as(dir.path(), "one", &[settings, &file, "-log-json", "-max-query-time=1ms"]);
    assert_eq!(agent.request("GET", "/v1/session/list", b"").status, 403);
    agent.request_ok("PUT", "/v1/kv/large", &vec![0; 2 << 20]);
    agent.request_ok("PUT", "/v1/snapshot", &agent.request_ok("GET", "/v1/snapshot", b""));
    assert_eq!(agent.request_ok("GET", "/v1/kv/large?raw&index=99999", b"").len(), 2 << 20);

    agent.signal(rustix::process::Signal::TERM);
    let (_, printed) = agent.wait_for_exit();
    for log in [printed, std::fs::read_to_string(dir.path().join("consul.log")).unwrap()] {
        let events: Vec<Value> =
            log.lines().map(|it| serde_json::from_str(it).expect(it)).collect();
        assert!(
            events.iter().any(|it| it["@module"] == "server" && it["@level"] == "info"),
            "{log}"
        );
    }
}
