//! Each server runs in its own network namespace. Taking its link down drops TCP and UDP packets
//! silently, without refusing or closing connections.
//!
//! The test is skipped, with a message, if the user may not create network namespaces.

use std::net::Ipv4Addr;

use cluster::{Clients, Cluster, ClusterConfig, Host, Ports, Rng, Workload, in_namespaces, sh};

/// A script that creates the bridge between the namespaces.
const BRIDGE: &str =
    "ip link add bridge type bridge; ip addr add 10.9.0.254/24 dev bridge; ip link set bridge up";

/// A script that creates a server's namespace and connects it to the bridge.
fn namespace_script(number: u8) -> String {
    let address = address(number);
    format!(
        "ip netns add net{number}
         ip link add cable{number} type veth peer name eth0 netns net{number}
         ip link set cable{number} master bridge up
         ip netns exec net{number} ip link set lo up
         ip netns exec net{number} ip addr add {address}/24 dev eth0
         ip netns exec net{number} ip link set eth0 up"
    )
}

fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 9, 0, number + 1)
}

#[test]
fn a_leader_whose_link_goes_down_is_replaced() {
    in_namespaces(&format!("{BRIDGE}\n{}", namespace_script(0)), inside);
}

fn inside() {
    sh(BRIDGE).expect("the probe ran the same script");
    let hosts = (0..3).map(|number| {
        sh(&namespace_script(number)).expect("the probe ran the same script");
        Host {
            address: address(number),
            // Every port is free in a new namespace.
            ports: Ports::free(Ipv4Addr::LOCALHOST),
            command_prefix: ["ip", "netns", "exec", &format!("net{number}")]
                .map(ToOwned::to_owned)
                .to_vec(),
            namespace: None,
        }
    });
    let mut rng = Rng::seeded();
    let cluster = Cluster::form(&ClusterConfig::servers(3).plain().on_hosts(hosts.collect()));
    cluster.wait_for_voters(&[0, 1, 2]);
    let clients = Clients::start(&cluster.addresses(), 3, Workload::KEYS, &mut rng);
    clients.wait_for_writes(100);
    let leader = cluster.leader();
    sh(&format!("ip link set cable{leader} down")).expect("the link exists");
    clients.avoid(Some(leader));
    let first = clients.wait_for_write_after(clients.now());
    println!("first write through another server after {first:?}");
    clients.wait_for_writes(200);
    for error in clients.errors() {
        assert_eq!(error.agent, leader, "{error:?}\n{}", cluster.logs());
    }
    cluster.wait_for_state(leader, "failed");
    sh(&format!("ip link set cable{leader} up")).expect("the link exists");
    clients.avoid(None);
    cluster.wait_until_writable();
    cluster.wait_for_members(3);
    clients.wait_for_writes(50);
    clients.verify(&cluster);
    cluster.wait_for_voters(&[0, 1, 2]);
}
