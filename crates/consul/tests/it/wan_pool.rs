//! The WAN pool of real agents: its settings, files, endpoints and log lines.

use std::fs;

use serde_json::{Value, json};

use crate::process::Agent;

const MEMBERS: &str = "/v1/agent/members?wan=1";

fn gossip_address(agent: &Agent, pool: &str) -> String {
    let own = agent.request("GET", "/v1/agent/self", b"").json();
    format!("127.0.0.1:{}", own["Config"]["Ports"][pool])
}

fn join_error(agent: &Agent, address: &str) -> String {
    let response = agent.request("PUT", &format!("/v1/agent/join/{address}?wan=1"), b"");
    assert_eq!(response.status, 500);
    String::from_utf8(response.body).unwrap()
}

fn wait_for_members(agent: &Agent, expected: &Value) {
    agent.wait_for_response(MEMBERS, &format!("lists {expected}"), |response| {
        let members = response.json();
        let rows = members
            .as_array()
            .unwrap()
            .iter()
            .map(|member| json!([member["Name"], member["Status"]]));
        rows.collect::<Value>() == *expected
    });
}

#[test]
fn servers_join_and_leave_and_others_are_refused() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let one = Agent::start_as(dirs[0].path(), "a", &[]);
    let contact = gossip_address(&one, "SerfWan");
    let two = Agent::start_as(dirs[1].path(), "b", &["-datacenter=dc2", "-join-wan", &contact]);
    two.wait_for_log("Join -wan completed. Synced with 1 initial agents");
    wait_for_members(&one, &json!([["a.dc1", 1], ["b.dc2", 1]]));
    let stats = &one.request("GET", "/v1/agent/self", b"").json()["Stats"];
    assert_eq!([&stats["consul"]["known_datacenters"], &stats["serf_wan"]["members"]], ["2", "2"]);
    assert!(
        join_error(&two, &gossip_address(&one, "SerfLan"))
            .ends_with("it belongs to another pool, 'lan'")
    );

    let twin = Agent::start_as(dirs[2].path(), "c", &[]);
    let conflict = "two clusters are named 'dc1'";
    assert!(join_error(&one, &gossip_address(&twin, "SerfWan")).contains(conflict));
    one.wait_for_log(conflict);
    twin.wait_for_log(conflict);

    let client = Agent::start_client(dirs[3].path(), "d", &one, &["-retry-join-wan", &contact]);
    client.wait_for_log("only servers join the WAN pool");
    assert_eq!(join_error(&client, &contact), "Must be a server to join WAN cluster");
    assert_eq!(client.request("GET", MEMBERS, b"").json(), Value::Null);

    two.request_ok("PUT", "/v1/agent/leave", b"");
    wait_for_members(&one, &json!([["a.dc1", 1], ["b.dc2", 3]]));
}

#[test]
fn a_missing_wan_keyring_is_copied_from_the_lan_keyring() {
    let dir = tempfile::tempdir().unwrap();
    let serf = dir.path().join("data/serf");
    let keys = json!(["EBESExQVFhcYGRobHB0eHw==", "AAECAwQFBgcICQoLDA0ODw=="]);
    fs::create_dir_all(&serf).unwrap();
    // On the second start the WAN keyring exists, and keeps its keys.
    for lan_keys in [&keys, &json!([keys[1]])] {
        fs::write(serf.join("local.keyring"), lan_keys.to_string()).unwrap();
        let own = Agent::start(dir.path()).request("GET", "/v1/agent/self", b"").json();
        assert_eq!(own["Stats"]["serf_wan"]["encrypted"], "true");
        let copied = fs::read(serf.join("remote.keyring")).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&copied).unwrap(), keys);
    }
}
