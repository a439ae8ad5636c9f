//! Servers crash, pause and restart, with or without their data.

use cluster::{Clients, Cluster, ClusterConfig, Rng, Workload};

#[test]
fn a_killed_leader_costs_no_acknowledged_write_and_no_error() {
    let mut rng = Rng::seeded();
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain());
    cluster.wait_for_voters(&[0, 1, 2]);
    let clients = Clients::start(&cluster.addresses(), 3, Workload::KEYS, &mut rng);
    clients.wait_for_writes(200 + rng.between(0, 100));
    let leader = cluster.leader();
    cluster.agents[leader].kill();
    let first = clients.wait_for_write_after(clients.now());
    println!("first write after the kill: {first:?}");
    clients.wait_for_writes(200);
    // The old leader restarts and catches up.
    cluster.start(leader);
    cluster.wait_until_writable();
    clients.wait_for_writes(100);
    let errors = clients.errors();
    assert!(errors.is_empty(), "{errors:#?}\n{}", cluster.logs());
    clients.verify(&cluster);
    cluster.wait_for_voters(&[0, 1, 2]);
}

#[test]
fn a_server_that_lost_its_disk_comes_back_as_a_new_voter() {
    let mut rng = Rng::seeded();
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain());
    cluster.wait_for_voters(&[0, 1, 2]);
    let clients = Clients::start(&cluster.addresses(), 3, Workload::KEYS, &mut rng);
    clients.wait_for_writes(100);
    let follower = cluster.follower();
    let before = cluster.agents[follower].raft_id();
    cluster.agents[follower].kill();
    cluster.agents[follower].wipe();
    clients.wait_for_writes(100);
    cluster.start(follower);
    cluster.wait_for_voters(&[0, 1, 2]);
    cluster.wait_until_writable();
    let after = cluster.agents[follower].raft_id();
    assert_ne!(before, after, "a wiped server must get a new Raft ID");
    clients.wait_for_writes(100);
    // Kill another server, so that the quorum depends on the new voter.
    let other = (0..3).find(|index| ![follower, cluster.leader()].contains(index));
    cluster.agents[other.unwrap()].kill();
    clients.wait_for_writes(100);
    cluster.start(other.unwrap());
    cluster.wait_until_writable();
    let errors = clients.errors();
    assert!(errors.is_empty(), "{errors:#?}\n{}", cluster.logs());
    clients.verify(&cluster);
}

#[test]
fn a_paused_leader_is_replaced_and_steps_down_on_resume() {
    let mut rng = Rng::seeded();
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain());
    cluster.wait_for_voters(&[0, 1, 2]);
    let clients = Clients::start(&cluster.addresses(), 3, Workload::KEYS, &mut rng);
    clients.wait_for_writes(100);
    let leader = cluster.leader();
    cluster.agents[leader].pause();
    clients.avoid(Some(leader));
    clients.wait_for_write_after(clients.now());
    clients.wait_for_writes(50);
    cluster.agents[leader].resume();
    clients.avoid(None);
    // Requests in flight during the pause may have an unknown outcome, but no other error.
    clients.wait_for_writes(300);
    cluster.wait_for_members(3);
    let errors = clients.errors();
    assert!(errors.is_empty(), "{errors:#?}\n{}", cluster.logs());
    clients.verify(&cluster);
    // Every agent exits on `SIGTERM`.
    for agent in &mut cluster.agents {
        agent.terminate();
        assert_eq!(agent.wait_for_exit(), cluster::Exit::Exited(1));
    }
}
