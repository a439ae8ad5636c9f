//! A restart or crash of an agent is no departure, and a reboot of its machine ends its locks.

use std::net::TcpListener;

use cluster::{Cluster, ClusterConfig, TIMEOUT, wait_until};
use harness::{Agent, Signal};
use serde_json::{Value, json};

/// Locks a key with a new session of this agent.
fn lock(agent: &Agent, key: &str, session: &Value) {
    let session = agent.request_ok("PUT", "/v1/session/create", session.to_string().as_bytes());
    let path = format!("/v1/kv/{key}?acquire={}", session.json()["ID"].as_str().unwrap());
    assert_eq!(agent.request_ok("PUT", &path, b"").json(), true);
}

fn locked_keys(agent: &Agent) -> Vec<String> {
    let keys = agent.request_ok("GET", "/v1/kv/?recurse", b"").json();
    let locked = keys.as_array().unwrap().iter().filter(|it| it["Session"].is_string());
    locked.map(|it| it["Key"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn locks_and_instances_outlast_the_agent_but_not_its_machine() {
    // Gossip must not decide, however slow a start is.
    let settings = json!({"gossip_lan": {"suspicion_mult": 100}});
    let mut cluster = Cluster::form(&ClusterConfig::servers(1).clients(1).with(&settings));
    cluster.wait_for_catalog(&["c0", "s0"]);
    let application = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = application.local_addr().unwrap().to_string();
    let check = json!({"TCP": address, "Interval": "1000h", "Status": "passing"});
    let service = json!({"Name": "web", "Check": check}).to_string();
    let [server, client] = &mut cluster.agents[..] else { unreachable!() };
    client.request_ok("PUT", "/v1/agent/service/register", service.as_bytes());
    lock(client, "bound", &json!({}));
    lock(client, "checked", &json!({"ServiceChecks": [{"ID": "service:web"}]}));
    lock(client, "unbound", &json!({"Checks": [], "NodeChecks": []}));
    lock(server, "elsewhere", &json!({}));

    for signal in [Signal::USR2, Signal::KILL] {
        client.signal(signal);
        client.wait_for_exit();
        client.start();
        client.wait_until_answers("GET", "/v1/agent/ready").unwrap();
        // It reaches the catalog after all that the start has queued.
        let marker = json!({"Name": format!("after-{}", signal.as_raw())}).to_string();
        client.request_ok("PUT", "/v1/agent/service/register", marker.as_bytes());
        assert_eq!(locked_keys(server), ["bound", "checked", "elsewhere", "unbound"]);
    }
    wait_until(TIMEOUT, "the check has run after the crash", || {
        let check = &client.try_get_json("/v1/agent/checks")?["service:web"];
        if check["Output"] == "" { Err(check.to_string()) } else { Ok(()) }
    });

    client.kill();
    let former_boot = "0b7ff1f3-3c5c-4b1e-9d0e-6a3f5f1c2d11";
    std::fs::write(client.data_dir().join("boot-id"), former_boot).unwrap();
    client.start();
    client.wait_until_answers("GET", "/v1/agent/ready").unwrap();
    lock(client, "new", &json!({}));
    assert_eq!(locked_keys(server), ["elsewhere", "new", "unbound"]);
}
