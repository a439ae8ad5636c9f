//! Faults of client agents and of other datacenters.

use std::net::{TcpListener, UdpSocket};

use tempfile::tempdir;

use super::{at, wait_for};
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
    wait_for(&[&at(&client)], 1, &text);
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
