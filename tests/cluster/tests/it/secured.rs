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

#[test]
fn a_client_certificate_makes_no_server_and_a_voter_with_one_fails_the_status() {
    let authority = Authority::new();
    let certificate = |role: &str| {
        let pair = authority.sign(role, &[&format!("{role}.dc1.consul")]);
        json!({"cert_file": pair.certificate, "key_file": pair.key})
    };
    let mut unnamed = certificate("client");
    unnamed["verify_server_hostname"] = json!(false);
    let tls =
        json!({"verify_incoming": true, "verify_outgoing": true, "ca_file": authority.ca_file()});
    let config = ClusterConfig::servers(3).plain().with(&tls).with(&certificate("server"));
    let mut cluster = Cluster::new(&config);
    let logs = |cluster: &Cluster, text: &str| {
        cluster::wait_until(cluster::TIMEOUT, text, || {
            let logs = cluster.logs();
            if logs.contains(text) { Ok(()) } else { Err(logs) }
        });
    };

    // By its name, the stray machine would be the bootstrapper, and its vote would complete the first three.
    let stray = cluster.add("a", true, &unnamed);
    cluster.agents[stray].spec.settings.insert("bootstrap_expect".to_owned(), json!(3));
    for index in [0, 1, stray] {
        cluster.start(index);
    }
    logs(&cluster, "'a' doesn't count: its certificate is not valid for server.dc1.consul");
    logs(&cluster, "this server doesn't support the bootstrapper");
    cluster.start(2);
    logs(&cluster, "cannot add server 'a'");
    cluster.agents[stray].kill();
    assert!(!cluster.logs().contains("adding server 'a'"));
    cluster.wait_for_voters(&[0, 1, 2]);

    cluster.agents[2].kill();
    cluster.agents[2].spec.settings.extend(unnamed.as_object().cloned().unwrap());
    cluster.start(2);
    cluster.agents[1].kill();
    cluster.wait_until_writable();
    let status = cluster.agents[0].run(&["status"]).unwrap();
    let problem = format!("{} runs as a server, but its certificate", cluster.agents[2].spec.name);
    assert!(status.code != 0 && status.out.contains(&problem), "{}", status.out);
}
