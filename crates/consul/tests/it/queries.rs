//! Prepared queries with the fields of a current Consul.

use serde_json::{Value, json};

use crate::process::Agent;

fn get(agent: &Agent, path: &str) -> Value {
    serde_json::from_str(&agent.request("GET", path, b"").text()).unwrap()
}

#[test]
fn a_template_selects_by_service_metadata_and_ignores_checks() {
    let dir = tempfile::tempdir().unwrap();
    let agent = Agent::start(dir.path());
    for (node, version, check, status) in [
        ("a", "1", "http", "passing"),
        ("b", "2", "disk", "critical"),
        ("c", "2", "http", "critical"),
        ("d", "2", "http", "warning"),
        ("e", "3", "disk", "warning"),
    ] {
        let body = json!({
            "Node": node, "Address": "127.0.0.1",
            "Service": {"Service": "web", "Meta": {"v": version}},
            "Check": {"CheckID": check, "Name": check, "Status": status},
        });
        agent.request_ok("PUT", "/v1/catalog/register", body.to_string().as_bytes());
    }
    let mut query = json!({
        "Name": "v",
        "Template": {"Type": "name_prefix_match", "Regexp": "", "RemoveEmptyTags": true},
        "Service": {
            "Service": "web", "OnlyPassing": true, "Near": "", "Tags": ["${match(1)}"],
            "ServiceMeta": {"v": "${name.suffix}"}, "IgnoreCheckIDs": ["disk"], "NodeMeta": null,
            "Failover": {"NearestN": 0, "Datacenters": null, "Targets": [{"Datacenter": "dc2"}]},
        },
    });
    agent.request_ok("POST", "/v1/query", query.to_string().as_bytes());
    for (name, expected) in [("v1", "a"), ("v2", "b"), ("v3", "e"), ("v4", "")] {
        let result = get(&agent, &format!("/v1/query/{name}/execute"));
        let nodes = result["Nodes"].as_array().unwrap().iter();
        let found: String = nodes.map(|it| it["Node"]["Node"].as_str().unwrap()).collect();
        assert_eq!(found, expected, "{name}");
    }
    let listed = get(&agent, "/v1/query?filter=disk+in+Service.IgnoreCheckIDs");
    assert_eq!(listed[0]["Service"], query["Service"]);
    assert_eq!(listed[0]["Template"], query["Template"]);

    query["Service"]["Failover"]["NearestN"] = 1.into();
    let refused = agent.request("POST", "/v1/query", query.to_string().as_bytes());
    assert!(refused.text().contains("Targets cannot be populated"), "{}", refused.text());
}
