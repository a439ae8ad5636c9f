//! Network partitions and lossy links between healthy agents.

use cluster::relay::{Flow, Link};
use cluster::{Clients, Cluster, ClusterConfig, Rng, Workload};

#[test]
fn a_partitioned_leader_is_replaced_without_stale_reads() {
    let mut rng = Rng::seeded();
    let cluster = Cluster::form(&ClusterConfig::servers(3).plain().with_relays());
    cluster.wait_for_voters(&[0, 1, 2]);
    let relays = cluster.relays.as_ref().unwrap();
    let clients = Clients::start(&cluster.addresses(), 3, Workload::KEYS, &mut rng);
    clients.wait_for_writes(100);
    let mut isolated = Vec::new();
    for link in [Link::STALLED, Link::CUT] {
        let leader = cluster.leader();
        isolated.push(leader);
        relays.isolate(leader, link);
        clients.avoid(Some(leader));
        let first = clients.wait_for_write_after(clients.now());
        println!("{:?}: first write through another server after {first:?}", link.flow);
        clients.wait_for_writes(200);
        relays.heal();
        clients.avoid(None);
        cluster.wait_until_writable();
        clients.wait_for_writes(50);
        // The only permitted error is "No cluster leader" from an isolated server.
        for error in clients.errors() {
            let is_expected =
                isolated.contains(&error.agent) && error.response.contains("No cluster leader");
            assert!(is_expected, "{error:?}\n{}", cluster.logs());
        }
        if link.flow == Flow::Stalled {
            cluster.wait_for_members(3);
        }
    }
    clients.verify(&cluster);
    cluster.wait_for_voters(&[0, 1, 2]);
}

#[test]
fn a_leader_that_cannot_send_is_replaced() {
    one_way(false);
}

/// The leader's heartbeats arrive and suppress elections, but it receives no responses.
#[test]
fn a_leader_that_cannot_receive_steps_down() {
    one_way(true);
}

fn one_way(drop_inbound: bool) {
    let mut rng = Rng::seeded();
    let cluster = Cluster::form(&ClusterConfig::servers(3).plain().with_relays());
    cluster.wait_for_voters(&[0, 1, 2]);
    let relays = cluster.relays.as_ref().expect("a cluster with relays");
    let clients = Clients::start(&cluster.addresses(), 3, Workload::KEYS, &mut rng);
    clients.wait_for_writes(50);
    let leader = cluster.leader();
    for other in (0..3).filter(|index| *index != leader) {
        let (from, to) = if drop_inbound { (other, leader) } else { (leader, other) };
        relays.set(from, to, Link::STALLED);
    }
    clients.avoid(Some(leader));
    let first = clients.wait_for_write_after(clients.now());
    println!("first write through another server after {first:?}");
    clients.wait_for_writes(50);
    relays.heal();
    clients.avoid(None);
    cluster.wait_until_writable();
    clients.verify(&cluster);
}

#[test]
fn a_lossy_network_causes_no_errors() {
    let mut rng = Rng::seeded();
    let cluster = Cluster::form(&ClusterConfig::servers(3).plain().with_relays());
    let relays = cluster.relays.as_ref().unwrap();
    relays.set_all(Link::LOSSY);
    let clients = Clients::start(&cluster.addresses(), 3, Workload::KEYS, &mut rng);
    clients.wait_for_writes(300);
    // Delayed, dropped and duplicated datagrams must not mark a member as failed.
    cluster.wait_for_members(3);
    let errors = clients.errors();
    assert!(errors.is_empty(), "{errors:#?}\n{}", cluster.logs());
    relays.heal();
    clients.verify(&cluster);
    cluster.wait_for_members(3);
}
