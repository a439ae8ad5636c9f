//! Failure detection time with LAN gossip timings.

use std::time::Duration;

use cluster::{Cluster, ClusterConfig};

/// The original takes 6.1 to 6.8 s.
const DETECTION_MAX: Duration = Duration::from_secs(6);

#[test]
fn all_members_detect_a_killed_agent_within_six_seconds() {
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).clients(2));
    cluster.wait_for_catalog(&["c0", "c1", "s0", "s1", "s2"]);
    cluster.agents[4].kill();
    let elapsed = cluster.wait_for_state(4, "failed");
    println!("all saw it failed after {elapsed:?}");
    assert!(elapsed <= DETECTION_MAX, "{elapsed:?}\n{}", cluster.logs());
    // The node stays in the catalog, with a critical check.
    cluster::wait_until(cluster::TIMEOUT, "the node's check is critical", || {
        let checks = cluster.agents[0].try_get_json("/v1/health/node/c1")?;
        if checks[0]["Status"] == "critical" { Ok(()) } else { Err(checks.to_string()) }
    });
    for agent in cluster.agents.iter().filter(|agent| agent.is_running()) {
        assert_eq!(agent.members("alive").unwrap().len(), 4);
    }
}
