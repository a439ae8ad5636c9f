//! Failure detection with LAN gossip timings. The simulations bound its duration.

use cluster::{Cluster, ClusterConfig};

#[test]
fn all_members_detect_a_killed_agent() {
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain().clients(2));
    cluster.wait_for_catalog(&["c0", "c1", "s0", "s1", "s2"]);
    cluster.agents[4].kill();
    let elapsed = cluster.wait_for_state(4, "failed");
    println!("all saw it failed after {elapsed:?}");
    // The node stays in the catalog, with a critical check.
    cluster::wait_until(cluster::TIMEOUT, "the node's check is critical", || {
        let checks = cluster.agents[0].try_get_json("/v1/health/node/c1")?;
        if checks[0]["Status"] == "critical" { Ok(()) } else { Err(checks.to_string()) }
    });
    for agent in cluster.agents.iter().filter(|agent| agent.is_running()) {
        assert_eq!(agent.members("alive").unwrap().len(), 4);
    }
}
