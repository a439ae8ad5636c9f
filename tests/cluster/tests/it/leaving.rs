//! Servers and agents leave.

use cluster::{Clients, Cluster, ClusterConfig, Exit, Rng, Workload, consul};

#[test]
fn writes_continue_while_a_follower_and_the_leader_leave() {
    let mut rng = Rng::seeded();
    // By default, servers do not leave on `SIGINT`.
    let settings = serde_json::json!({"skip_leave_on_interrupt": false});
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain().with(&settings));
    cluster.wait_for_voters(&[0, 1, 2]);
    let clients = Clients::start(&cluster.addresses(), 3, Workload::KEYS, &mut rng);
    clients.wait_for_writes(100);
    let follower = cluster.follower();
    cluster.agents[follower].interrupt();
    assert_eq!(cluster.agents[follower].wait_for_exit(), Exit::Exited(0));
    let remaining: Vec<usize> = (0..3).filter(|index| *index != follower).collect();
    cluster.wait_for_voters(&remaining);
    cluster.wait_for_state(follower, "left");
    clients.wait_for_writes(100);
    let leader = cluster.leader();
    let address = format!("-http-addr={}", cluster.agents[leader].spec.http());
    let output = consul(&["leave", &address]);
    assert_eq!((output.code, output.out.trim()), (0, "Graceful leave complete"), "{}", output.err);
    assert_eq!(cluster.agents[leader].wait_for_exit(), Exit::Exited(0));
    let last = remaining.into_iter().find(|index| *index != leader).unwrap();
    cluster.wait_for_voters(&[last]);
    clients.wait_for_write_after(clients.now());
    clients.wait_for_writes(100);
    let errors = clients.errors();
    assert!(errors.is_empty(), "{errors:#?}\n{}", cluster.logs());
    let name = cluster.agents[last].spec.name.clone();
    // The workload's sessions belong to `holder`, a node without an agent.
    cluster.wait_for_catalog(&[&name, "holder"]);
    clients.verify(&cluster);
}

#[test]
fn leave_and_force_leave_deregister_client_agents() {
    let mut cluster = Cluster::form(&ClusterConfig::servers(1).plain().clients(2));
    cluster.wait_for_catalog(&["c0", "c1", "s0"]);
    cluster.agents[1].interrupt();
    assert_eq!(cluster.agents[1].wait_for_exit(), Exit::Exited(0));
    cluster.wait_for_catalog(&["c1", "s0"]);
    cluster.agents[2].kill();
    cluster.wait_for_state(2, "failed");
    let address = format!("-http-addr={}", cluster.agents[0].spec.http());
    let output = consul(&["force-leave", &address, "c1"]);
    assert_eq!(output.code, 0, "{}{}", output.out, output.err);
    cluster.wait_for_catalog(&["s0"]);
    // The agent rejoins after a restart.
    cluster.start(2);
    cluster.wait_for_members(2);
    cluster.wait_for_catalog(&["c1", "s0"]);
}
