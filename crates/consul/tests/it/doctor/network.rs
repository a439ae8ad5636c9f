//! Faults of joins, of client agents and of other datacenters.

use std::net::{TcpListener, UdpSocket};

use tempfile::tempdir;

use super::{at, doctor, gossip_address, wait_for};
use crate::process::Agent;

#[test]
fn a_client_agent_whose_gossip_port_is_closed() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    // The client advertises a port that accepts connections and drops datagrams.
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = tcp.local_addr().unwrap();
    let _udp = UdpSocket::bind(address);
    let advertise = format!("-hcl=advertise_addrs {{ serf_lan = \"{address}\" }}");
    let patient = "-hcl=gossip_lan { probe_interval = \"1m\" }";
    let server = Agent::start_as(dirs[0].path(), "s", &[patient]);
    let client = Agent::start_client(dirs[1].path(), "c", &server, &[patient, &advertise]);
    let output = wait_for(&[&at(&server)], 1, "s cannot reach the UDP gossip port of c");
    assert!(!output.contains("the gossip port of"), "{output}");

    drop(tcp);
    let text = format!("s cannot reach the gossip port of c at {address}, but the other direction");
    let output = wait_for(&[&at(&client)], 1, &text);
    assert!(output.contains(&format!("c advertises {address}, but listens on 127.")), "{output}");
}

#[test]
fn a_server_that_cannot_join_says_why() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let (expect, key) = ("-bootstrap-expect=2", "-encrypt=AAAAAAAAAAAAAAAAAAAAAA==");
    let a = Agent::start_without_leader(dirs[0].path(), "a", &[expect, key]);
    let join = format!("-retry-join={}", gossip_address(&a));
    let other_key = "-encrypt=BBBBBBBBBBBBBBBBBBBBBA==";
    let b = Agent::start_without_leader(dirs[1].path(), "b", &[expect, other_key, &join]);
    let output = wait_for(&[&at(&b)], 2, "encrypted with another key");
    assert!(output.contains("if they are running, fix the joins listed below"), "{output}");
}

#[test]
fn two_agents_with_one_name() {
    let dirs = [(); 4].map(|()| tempdir().unwrap());
    let server = Agent::start_as(dirs[0].path(), "s", &[]);
    let first = Agent::start_client(dirs[1].path(), "c", &server, &[]);
    let second = Agent::start_client(dirs[2].path(), "c", &server, &[]);
    let output = wait_for(&[&at(&server)], 2, "are both named c");
    assert!([&first, &second].iter().all(|it| output.contains(&gossip_address(it))), "{output}");
    second.kill();
    wait_for(&[&at(&server)], 0, "s is the leader");

    // Without a third agent, the join itself fails.
    let twin = Agent::start_without_leader(dirs[3].path(), "s", &[]);
    twin.request("PUT", &format!("/v1/agent/join/{}", gossip_address(&server)), b"");
    wait_for(&[&at(&twin)], 2, "member name 's' is taken");
}

#[test]
fn a_restart_at_a_new_address_is_no_conflict() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let server = Agent::start_as(dirs[0].path(), "s", &[]);
    let before = Agent::start_client(dirs[1].path(), "c", &server, &[]);
    let address = gossip_address(&before);
    before.kill();
    // Another program takes the address.
    let _listener = TcpListener::bind(address);
    let after = Agent::start_client(dirs[1].path(), "c", &server, &[]);
    for agent in [&server, &after] {
        let (_, output) = doctor(&[&at(agent)]);
        assert!(output.contains("s is the leader") && !output.contains("both named"), "{output}");
    }
}

#[test]
fn registrations_that_the_servers_reject_and_nodes_without_an_agent() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let acl = r#"-hcl=acl { enabled = true, default_policy = "deny"
        tokens { initial_management = "root", default = "root" } }"#;
    let server = Agent::start_as(dirs[0].path(), "s", &[acl]);
    let service = r#"-hcl=service { name = "web", token = "anonymous" }"#;
    let client = Agent::start_client(dirs[1].path(), "c", &server, &[acl, service]);
    let text = r#"this agent's service web: Permission denied: requires write on "#;
    wait_for(&[&at(&client)], 1, text);

    let external = br#"{"Node": "printer", "Address": "127.0.0.1"}"#;
    server.request_ok("PUT", "/v1/catalog/register", external);
    client.request_ok("PUT", "/v1/agent/service/register", br#"{"Name": "web"}"#);
    wait_for(&[&at(&client)], 0, "no agent maintains the nodes printer. ");
}

#[test]
fn services_whose_agent_is_gone() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let quick = "-hcl=gossip_lan { probe_interval = \"100ms\"\nprobe_timeout = \"50ms\" }";
    let server = Agent::start_as(dirs[0].path(), "s", &[quick]);
    let client = Agent::start_client(dirs[1].path(), "c", &server, &[]);
    client.request_ok("PUT", "/v1/agent/service/register", br#"{"Name":"web"}"#);
    server.wait_for_body("/v1/catalog/services", "web");
    client.kill();
    server.wait_for_body("/v1/health/state/critical", "serfHealth");
    wait_for(&[&at(&server)], 1, "the agent of c has failed, and still has web");
}

#[test]
fn datacenters_without_a_leader_or_a_response() {
    let dirs = [(); 3].map(|()| tempdir().unwrap());
    let a = Agent::start_as(dirs[0].path(), "a", &[]);
    let own = a.request("GET", "/v1/agent/self", b"").json();
    let join = format!("-join-wan=127.0.0.1:{}", own["Config"]["Ports"]["SerfWan"]);
    let b = Agent::start_as(dirs[1].path(), "b", &["-datacenter=dc2", &join]);
    wait_for(&[&at(&a)], 0, "dc2 responds and has a leader");

    let _c = Agent::start_without_leader(dirs[2].path(), "c", &["-datacenter=dc3", &join]);
    b.kill();
    let output = wait_for(&[&at(&a)], 2, "CRITICAL  datacenter: dc3 has no leader");
    for text in ["no server of dc2 responds", "a cannot reach the RPC port of b.dc2"] {
        assert!(output.contains(text), "{output}");
    }
}

#[test]
fn an_external_check_is_named_until_an_agent_runs_it() {
    let dirs = [(); 2].map(|()| tempdir().unwrap());
    let server = Agent::start_as(dirs[0].path(), "s", &[]);
    let database = TcpListener::bind("127.0.0.1:0").unwrap();
    let definition = serde_json::json!({"TCP": database.local_addr().unwrap(), "Interval": "1s"});
    let check = serde_json::json!({"Name": "pg-port", "Definition": definition});
    let node = serde_json::json!({"Node": "pg", "Address": "127.0.0.1", "Check": check});
    server.request_ok("PUT", "/v1/catalog/register", node.to_string().as_bytes());
    wait_for(&[&at(&server)], 0, "no agent runs the external checks pg-port on pg");

    let enabled = "-hcl=external_checks { enabled = true }";
    let _runner = Agent::start_client(dirs[1].path(), "c", &server, &[enabled]);
    server.wait_for_body("/v1/health/state/passing", "pg-port");
    drop(database);
    server.wait_for_body("/v1/health/state/critical", "pg-port");
    let (_, output) = doctor(&[&at(&server)]);
    assert!(!output.contains("pg-port"), "{output}");
}
