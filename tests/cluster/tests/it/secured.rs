//! A cluster with gossip encryption and mutual TLS for RPC.

use cluster::{Cluster, ClusterConfig, consul};
use serde_json::json;
use testkit::Authority;

/// Keys of 16 bytes.
const KEYS: [&str; 2] = ["MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="];

#[test]
fn an_encrypted_cluster_rotates_keys_and_rejects_the_old_key() {
    let authority = Authority::new();
    let pair = authority.sign("member", &["server.dc1.consul", "localhost"]);
    let settings = json!({
        "encrypt": KEYS[0],
        "verify_incoming": true,
        "verify_outgoing": true,
        "verify_server_hostname": true,
        "ca_file": authority.ca_file(),
        "cert_file": pair.certificate,
        "key_file": pair.key,
    });
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain().clients(1).with(&settings));
    cluster.wait_for_voters(&[0, 1, 2]);
    let client = &cluster.agents[3];
    client.request_ok("PUT", "/v1/kv/secret", b"x");
    client.request_ok("GET", "/v1/kv/secret?consistent", b"");

    // Rotate the gossip key.
    let address = format!("-http-addr={}", cluster.agents[0].spec.http());
    for args in [
        ["keyring", &format!("-install={}", KEYS[1])],
        ["keyring", &format!("-use={}", KEYS[1])],
        ["keyring", &format!("-remove={}", KEYS[0])],
    ] {
        let output = consul(&[args[0], &address, args[1]]);
        assert_eq!(output.code, 0, "{args:?}: {}{}", output.out, output.err);
    }
    let listed = consul(&["keyring", &address, "-list"]);
    assert_eq!(listed.code, 0, "{}", listed.err);
    assert!(listed.out.contains(&format!("{} [4/4]", KEYS[1])), "{}", listed.out);
    assert!(!listed.out.contains(KEYS[0]), "{}", listed.out);

    // A restarted agent rejoins with the new key from its keyring file.
    cluster.agents[3].kill();
    cluster.start(3);
    cluster.wait_for_members(4);
    cluster::wait_until(cluster::TIMEOUT, "the agent works again", || {
        cluster.agents[3].try_get_json("/v1/kv/secret")
    });

    // An agent that has only the old key cannot join.
    let outsider = cluster.add("c1", false, &json!({"retry_join": []}));
    cluster.start(outsider);
    cluster::wait_until(cluster::TIMEOUT, "the agent is up", || {
        cluster.agents[outsider].try_get_json("/v1/agent/self")
    });
    let outsider_address = format!("-http-addr={}", cluster.agents[outsider].spec.http());
    let output = consul(&["join", &outsider_address, &cluster.agents[0].spec.serf().to_string()]);
    assert_eq!(output.code, 1, "{}{}", output.out, output.err);
    assert_eq!(cluster.agents[0].members("alive").unwrap().len(), 4);
}
