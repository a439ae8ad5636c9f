//! Queries every form of DNS name with `dig` and compares with the transcript `dns.txt`.

use std::time::{SystemTime, UNIX_EPOCH};

use cluster::{Agent, Cluster, ClusterConfig, Dig, Reply, TIMEOUT, wait_until};
use serde_json::{Value, json};

const TRANSCRIPT: &str = include_str!("dns.txt");

/// The catalog registrations, apart from the agent's local service.
fn catalog() -> Vec<Value> {
    let sick = json!([{"CheckID": "s", "Name": "s", "ServiceID": "sick", "Status": "critical"}]);
    let warned = json!([{"CheckID": "w", "Name": "w", "ServiceID": "warned", "Status": "warning"}]);
    vec![
        json!({"Node": "ext", "Address": "10.0.0.1", "Service": {"Service": "db", "Port": 5432, "Tags": ["main"]}}),
        json!({"Node": "far", "Address": "10.0.0.2",
               "Service": {"Service": "db", "Port": 5433, "Address": "10.9.9.9", "Tags": ["eu.west", "Spare"]}}),
        json!({"Node": "six", "Address": "2001:db8::6", "Service": {"Service": "new", "Port": 6}}),
        json!({"Node": "dotted.name", "Address": "10.0.0.3", "Service": {"Service": "sick", "Port": 1}, "Checks": sick}),
        json!({"Node": "dotted.name", "Address": "10.0.0.3", "Service": {"Service": "warned", "Port": 2}, "Checks": warned}),
        json!({"Node": "alias", "Address": "ext.node.consul", "Service": {"Service": "aliased", "Port": 7}}),
        json!({"Node": "hosted", "Address": "10.0.0.4", "Service": {"Service": "elsewhere", "Port": 8, "Address": "host.example"}}),
    ]
}

/// Prepared queries.
fn queries() -> Vec<Value> {
    let main = json!({"Type": "name_prefix_match", "Regexp": "^by-(.+)-(.+?)$"});
    vec![
        json!({"Name": "All.Of.It", "Service": {"Service": "db"}, "DNS": {"TTL": "30s"}}),
        json!({"Name": "by-", "Template": main, "Service": {"Service": "${match(2)}", "Tags": ["${match(1)}", "!spare"]}}),
        json!({"Name": "own", "Service": {"Service": "web", "Near": "_agent"}}),
        json!({"Name": "careful", "Service": {"Service": "warned", "OnlyPassing": true}}),
        json!({"Name": "elsewhere", "Service": {"Service": "sick", "Failover": {"NearestN": 2, "Datacenters": ["dc2"]}}}),
    ]
}

/// Starts a server with the test data and waits until its local service resolves.
fn start_server(dig: &Dig, settings: &Value) -> (Cluster, Dig) {
    let cluster = Cluster::form(&ClusterConfig::servers(1).plain().with(settings));
    let agent = &cluster.agents[0];
    for row in catalog() {
        put(agent, "/v1/catalog/register", &row);
    }
    for query in queries() {
        agent.request_ok("POST", "/v1/query", query.to_string().as_bytes());
    }
    put(
        agent,
        "/v1/agent/service/register",
        &json!({"Name": "web", "Port": 8080, "Check": {"TTL": "10m", "Status": "passing"}}),
    );
    let dig = dig.with_server(agent.spec.dns());
    wait_until(TIMEOUT, "the agent's local service resolves", || {
        let reply = dig.query("web.service.consul");
        if reply.status == "NOERROR" { Ok(()) } else { Err(reply.to_string()) }
    });
    (cluster, dig)
}

fn put(agent: &Agent, path: &str, body: &Value) {
    agent.request_ok("PUT", path, body.to_string().as_bytes());
}

/// Formats a reply, with placeholders for the values that vary between runs.
fn normalize(reply: &Reply, agent: &Agent) -> String {
    let mut text = reply.to_string();
    text = text.replace(&agent.spec.address.to_string(), "OWN");
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.expect("a clock that was set").as_secs();
    // The SOA serial is the current time.
    for second in now.saturating_sub(30)..=now {
        text = text.replace(&format!(" {second} "), " NOW ");
    }
    text
}

#[test]
fn dig_output_matches_the_transcript() {
    let Some(dig) = Dig::find() else {
        return;
    };
    let (cluster, dig) = start_server(&dig, &json!({}));
    let agent = &cluster.agents[0];
    let mut actual = String::new();
    for line in TRANSCRIPT.lines() {
        if line.starts_with('#') {
            actual.push_str(line);
            actual.push_str("\n\n");
        }
        if let Some(question) = line.strip_prefix("$ dig ") {
            let reply = normalize(&dig.query(question), agent);
            actual.push_str(&format!("$ dig {question}\n{reply}\n"));
        }
    }
    let actual = actual.trim_end();
    assert!(
        actual == TRANSCRIPT.trim_end(),
        "dns.txt differs from the actual transcript:\n{actual}\n{}",
        agent.log()
    );
}
