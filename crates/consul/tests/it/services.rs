//! Services and checks of a running agent, from files and over HTTP, in the catalog and in DNS.

use std::path::Path;

use harness::{Cluster, ClusterConfig};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::dns_client::{self, query_burst, query_tcp, query_udp};
use crate::ports::free_ports;
use crate::process::Agent;

/// Writes a configuration file and starts a server with it.
fn start(dir: &Path, configuration: &Value, flags: &[&str]) -> Agent {
    let directory = configure(dir, configuration);
    let flags: Vec<&str> =
        ["-config-dir", directory.as_str()].iter().chain(flags).copied().collect();
    Agent::start_as(dir, "one", &flags)
}

fn configure(dir: &Path, configuration: &Value) -> String {
    let directory = dir.join("conf");
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join("services.json"), configuration.to_string()).unwrap();
    directory.display().to_string()
}

/// Returns the status of one of the agent's checks.
fn status(agent: &Agent, check: &str) -> Value {
    let checks = agent.request("GET", "/v1/agent/checks", b"").json();
    checks[check]["Status"].clone()
}

#[test]
fn definitions_in_files_reach_the_catalog_and_dns() {
    let dir = tempfile::tempdir().unwrap();
    let configuration = json!({
        "service": {"id": "web1", "name": "web", "tag": "blue", "port": 8080,
                    "check": {"ttl": "1h", "status": "passing"}},
        "check": {"id": "disk", "name": "Disk", "interval": "1s", "args": ["echo", "plenty of room"]},
    });
    let agent = start(dir.path(), &configuration, &[]);
    let services = agent.request("GET", "/v1/agent/services", b"").json();
    assert_eq!(services["web1"]["Service"], "web");
    assert_eq!(services["consul"], Value::Null);
    let own = agent.request("GET", "/v1/agent/self", b"").json();
    let stats = json!({"check_monitors": "1", "check_ttls": "1", "checks": "2", "services": "1"});
    assert_eq!(own["Stats"]["agent"], stats);
    agent.wait_for_body("/v1/catalog/service/web", r#""ServicePort":8080"#);
    agent.wait_for_body("/v1/health/service/web?passing", r#""ID":"web1""#);
    agent.wait_for_body("/v1/health/node/one", "plenty of room");

    let some = |reply: &dns_client::Response| !reply.records.is_empty();
    let reply = query_udp(agent.dns_address, "web.service.consul", dns_client::A, some);
    assert_eq!(reply.records, [(dns_client::A, vec![127, 0, 0, 1])]);
    let reply = query_tcp(agent.dns_address, "blue.web.service.consul", dns_client::SRV, some);
    let (kind, content) = &reply.records[0];
    assert_eq!((*kind, &content[4..6]), (dns_client::SRV, &8080_u16.to_be_bytes()[..]));
    let missing = query_udp(agent.dns_address, "db.service.consul", dns_client::A, |_| true);
    assert_eq!((missing.rcode, missing.records.len()), (3, 0));

    // Maintenance mode.
    agent.request_ok("PUT", "/v1/agent/maintenance?enable=true&reason=cleaning", b"");
    agent.wait_for_body("/v1/health/node/one", "cleaning");
    query_udp(agent.dns_address, "web.service.consul", dns_client::A, |reply| reply.rcode == 3);
    agent.request_ok("PUT", "/v1/agent/maintenance?enable=false", b"");
    query_udp(agent.dns_address, "web.service.consul", dns_client::A, some);
}

#[test]
fn each_query_of_a_burst_gets_the_current_instances_of_its_service() {
    let cluster = Cluster::form(&ClusterConfig::servers(1).clients(1));
    let client = &cluster.agents[1];
    let register = |node: &str, service: &str, address: [u8; 4]| {
        let address = std::net::Ipv4Addr::from(address).to_string();
        let row = json!({"Node": node, "Address": address, "Service": {"Service": service}});
        client.request_ok("PUT", "/v1/catalog/register", row.to_string().as_bytes());
    };
    register("web1", "web", [10, 0, 0, 1]);
    query_udp(client.spec.dns(), "web.service.consul", dns_client::A, |reply| reply.rcode == 0);
    let names = ["web.service.consul", "db.service.consul", "none.service.consul"].repeat(20);
    for round in 1..=5 {
        register("web2", "web", [10, 0, 1, round]);
        register("db1", "db", [10, 0, 2, round]);
        let expected = [
            (0, vec![vec![10, 0, 0, 1], vec![10, 0, 1, round]]),
            (0, vec![vec![10, 0, 2, round]]),
            (3, vec![]),
        ];
        let replies = query_burst(client.spec.dns(), &names, dns_client::A);
        for (reply, expected) in replies.into_iter().zip(expected.iter().cycle()) {
            let mut addresses = Vec::from_iter(reply.records.into_iter().map(|(_, it)| it));
            addresses.sort_unstable();
            assert_eq!(&(reply.rcode, addresses), expected, "round {round}");
        }
    }
}

#[test]
fn registrations_survive_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let agent = start(dir.path(), &json!({}), &[]);
    let definition = json!({"Name": "db", "Port": 5432, "Check": {"TTL": "1h"}});
    let definition = definition.to_string();
    agent.request_ok("PUT", "/v1/agent/service/register", definition.as_bytes());
    agent.request_ok("PUT", "/v1/agent/check/pass/service:db?note=well", b"");
    agent.wait_for_body("/v1/health/service/db?passing", r#""Output":"well""#);
    agent.kill();

    let agent = start(dir.path(), &json!({}), &[]);
    assert_eq!(status(&agent, "service:db"), "passing");
    agent.wait_for_body("/v1/health/service/db?passing", r#""Output":"well""#);
    agent.kill();

    // A definition in a file replaces a persisted one with the same ID.
    let configuration = json!({"service": {"name": "db", "port": 1}});
    let agent = start(dir.path(), &configuration, &[]);
    agent.wait_for_body("/v1/catalog/service/db", r#""ServicePort":1,"#);
}

#[test]
fn a_reload_applies_only_the_differences() {
    let dir = tempfile::tempdir().unwrap();
    let ttl = json!({"ttl": "1h"});
    let service = |name: &str| json!({"name": name, "check": ttl});
    let before = json!({"services": [service("stays"), service("goes")]});
    let agent = start(dir.path(), &before, &[]);
    let definition = br#"{"Name": "own", "Check": {"TTL": "1h"}}"#;
    agent.request_ok("PUT", "/v1/agent/service/register", definition);
    for check in ["stays", "goes", "own"] {
        agent.request_ok("PUT", &format!("/v1/agent/check/pass/service:{check}"), b"");
        let path = format!("/v1/health/service/{check}?passing");
        agent.wait_for_body(&path, r#""Status":"passing""#);
    }
    let health = |name: &str| {
        let path = format!("/v1/health/checks/{name}");
        agent.request("GET", &path, b"").json()
    };
    let (stays, own) = (health("stays"), health("own"));

    // An invalid file changes nothing.
    let broken = json!({"services": [service("comes")], "check": {"name": "c", "service_id": "nobody", "ttl": "1h"}});
    configure(dir.path(), &broken);
    let response = agent.request("PUT", "/v1/agent/reload", b"");
    assert_ne!(response.status, 200, "{}", response.text());
    assert!(response.text().contains("ServiceID \"nobody\" does not exist"), "{}", response.text());
    agent.wait_for_log("==> Failed to reload configs\n");
    assert_eq!(status(&agent, "service:goes"), "passing");
    assert_eq!(status(&agent, "service:comes"), Value::Null);

    let after =
        json!({"services": [service("stays"), service("comes")], "node_meta": {"rack": "7"}});
    configure(dir.path(), &after);
    agent.signal(Signal::HUP);
    agent.wait_for_log("reloaded the configuration\n");
    assert_eq!(status(&agent, "service:comes"), "critical");
    assert_eq!(status(&agent, "service:goes"), Value::Null);
    agent.wait_for_body("/v1/catalog/service/comes", r#""ServiceID":"comes""#);
    agent.wait_for_response("/v1/catalog/service/goes", "is empty", |response| {
        response.text() == "[]"
    });
    agent.wait_for_body("/v1/catalog/node/one", r#""rack":"7""#);
    // The unchanged checks weren't written to the catalog again.
    assert_eq!((health("stays"), health("own")), (stays, own));
}

#[test]
fn script_checks_over_http_need_their_setting() {
    let dir = tempfile::tempdir().unwrap();
    let definition = br#"{"Name": "disk", "Script": "echo plenty", "Interval": "1s"}"#;
    let register = |agent: &Agent| agent.request("PUT", "/v1/agent/check/register", definition);
    let enabled = json!({"enable_script_checks": true});
    let agent = start(dir.path(), &enabled, &[]);
    let response = register(&agent);
    assert_eq!(response.status, 200, "{}", response.text());
    agent.wait_for_body("/v1/agent/checks", "plenty");
    agent.kill();

    // The persisted check is validated again: it is critical with the reason as its output.
    let agent = start(dir.path(), &json!({}), &[]);
    assert_eq!(status(&agent, "disk"), "critical");
    agent.wait_for_body("/v1/agent/checks", "enable_script_checks");
    let response = register(&agent);
    assert_ne!(response.status, 200);
    assert!(response.text().contains("enable_script_checks"), "{}", response.text());
    agent.kill();

    start(dir.path(), &enabled, &[]).wait_for_body("/v1/agent/checks", "plenty");
}

#[test]
fn a_client_agent_registers_and_deregisters_itself() {
    let dir = tempfile::tempdir().unwrap();
    let server = Agent::start(dir.path());
    let directory = dir.path().join("client");
    std::fs::create_dir(&directory).unwrap();
    let conf = configure(
        &directory,
        &json!({"service": {"name": "web", "port": 80}, "check": {"name": "up", "ttl": "1h", "status": "passing"}}),
    );
    let client = Agent::start_client(&directory, "two", &server, &["-config-dir", &conf]);
    server.wait_for_body("/v1/health/service/web?passing", r#""Node":"two""#);
    let some = |reply: &dns_client::Response| !reply.records.is_empty();
    query_udp(client.dns_address, "web.service.consul", dns_client::A, some);
    query_udp(server.dns_address, "two.node.consul", dns_client::A, some);

    client.request_ok("PUT", "/v1/agent/leave", b"");
    let (status, log) = client.wait_for_exit();
    assert_eq!(status, Some(0), "{log}");
    server.wait_for_response("/v1/catalog/nodes", "lacks the node", |response| {
        !response.text().contains(r#""two""#)
    });
    server.wait_for_response("/v1/catalog/service/web", "is empty", |response| {
        response.text() == "[]"
    });
}

#[test]
fn invalid_definitions_and_used_ports_prevent_the_start() {
    let dir = tempfile::tempdir().unwrap();
    let ends = |configuration: &Value| {
        let [http, rpc, lan, wan, dns] = free_ports();
        let mut configuration = configuration.clone();
        let mut ports =
            json!({"http": http, "server": rpc, "serf_lan": lan, "serf_wan": wan, "dns": dns});
        if let Some(port) = configuration.as_object_mut().unwrap().remove("dns") {
            ports["dns"] = port;
        }
        configuration["ports"] = ports;
        let directory = configure(dir.path(), &configuration);
        let ended = crate::process::program()
            .args(["agent", "-dev", "-config-dir", &directory])
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&ended.stderr).into_owned();
        assert_eq!(ended.status.code(), Some(1), "{printed}");
        printed
    };
    let printed = ends(&json!({"check": {"name": "c", "service_id": "nobody", "ttl": "1h"}}));
    assert!(printed.contains("ServiceID \"nobody\" does not exist"), "{printed}");
    let taken = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let printed = ends(&json!({"dns": address.port()}));
    let expected = format!("==> Error starting agent: listening for DNS on {address}: ");
    assert!(printed.contains(&expected), "{printed}");
}
