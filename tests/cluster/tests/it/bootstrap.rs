//! A cluster bootstraps automatically, and only once.

use cluster::{Cluster, ClusterConfig};

#[test]
fn three_servers_form_a_cluster_and_take_writes_through_each() {
    let cluster = Cluster::form(&ClusterConfig::servers(3).plain());
    cluster.wait_for_voters(&[0, 1, 2]);
    cluster.leader();
    for index in 0..3 {
        let key = format!("/v1/kv/through/{index}");
        let body = cluster.agents[index].request_ok("PUT", &key, b"x").text();
        assert_eq!(body.trim(), "true");
        // A write acknowledged by one server is immediately visible through another.
        let other = &cluster.agents[(index + 1) % 3];
        other.request_ok("GET", &key, b"");
        other.request_ok("GET", &format!("{key}?consistent"), b"");
    }
    let peers = cluster.agents[0].request_ok("GET", "/v1/status/peers", b"").json();
    assert_eq!(peers.as_array().map(Vec::len), Some(3), "{peers}");
    cluster.wait_for_catalog(&["s0", "s1", "s2"]);
}

#[test]
fn a_fourth_server_joins_as_a_voter_and_bootstraps_nothing() {
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain());
    cluster.agents[0].request_ok("PUT", "/v1/kv/old", b"x");
    // The new server also has `bootstrap_expect`, but finds an existing cluster.
    let fourth = cluster.add("s3", true, &serde_json::json!({"bootstrap_expect": 3}));
    cluster.start(fourth);
    cluster.wait_for_members(4);
    cluster.wait_for_voters(&[0, 1, 2, fourth]);
    let agent = &cluster.agents[fourth];
    agent.request_ok("GET", "/v1/kv/old?consistent", b"");
    agent.request_ok("PUT", "/v1/kv/new", b"x");
}
