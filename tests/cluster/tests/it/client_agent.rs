//! Client agents forward every kind of request and survive the loss of any server.

use cluster::{Cluster, ClusterConfig, TIMEOUT, free_ports};
use harness::wait_for;
use serde_json::{Value, json};

#[test]
fn a_new_client_agent_logs_why_it_cannot_join() {
    // The client gets its certificate, but nothing listens at the server's port of gossip.
    let mut cluster = Cluster::new(&ClusterConfig::servers(1).clients(1));
    let server = &mut cluster.agents[0].spec;
    let [port] = free_ports(server.address);
    let closed = format!("{}:{port}", server.address);
    server.settings.insert("advertise_addrs".to_owned(), json!({"serf_lan": closed}));
    let recovery = json!({"tokens": {"agent_recovery": "recovery"}});
    cluster.agents[1].spec.settings.insert("acl".to_owned(), recovery);
    cluster.start(0);
    cluster.start(1);
    let client = &mut cluster.agents[1];
    let warning = format!("cannot join the servers ({closed}: ");
    client.process().wait_for_log(&warning, TIMEOUT);
    client
        .process()
        .wait_for_log("doctor: WARNING   join: c0 failed to join the LAN pool", TIMEOUT);

    // The agent's own tokens can't be resolved, which says nothing about their rules.
    client.token = Some("recovery".to_owned());
    let findings = client.request_ok("GET", "/v1/agent/doctor", b"").json().to_string();
    assert!(findings.contains("this agent knows no server"), "{findings}");
    assert!(!findings.contains("acl.tokens."), "{findings}");
}

#[test]
fn a_client_agent_forwards_every_kind_of_request() {
    let cluster = Cluster::form(&ClusterConfig::servers(3).plain().clients(1));
    cluster.wait_for_voters(&[0, 1, 2]);
    cluster.wait_for_catalog(&["c0", "s0", "s1", "s2"]);
    let client = &cluster.agents[3];
    let put = |path: &str, body: Value| {
        client.request_ok("PUT", path, body.to_string().as_bytes()).json()
    };
    let get = |path: &str| client.request_ok("GET", path, b"").json();
    // Keys.
    client.request_ok("PUT", "/v1/kv/a/b?flags=7", b"value");
    assert_eq!(get("/v1/kv/a/b")[0]["Flags"], 7);
    assert_eq!(get("/v1/kv/a/b?consistent")[0]["Flags"], 7);
    // A stale read may reach a follower that has not applied the write yet.
    cluster.wait_for_convergence();
    assert_eq!(get("/v1/kv/a/?keys&stale"), json!(["a/b"]));
    put("/v1/txn", json!([{"KV": {"Verb": "get", "Key": "a/b"}}]));
    // Catalog and health.
    put(
        "/v1/catalog/register",
        json!({"Node": "other", "Address": "10.0.0.1", "Service": {"Service": "web", "Port": 80},
               "Check": {"CheckID": "alive", "Name": "alive", "Status": "passing"}}),
    );
    assert!(get("/v1/catalog/services")["web"].is_array());
    assert_eq!(get("/v1/catalog/service/web")[0]["Node"], "other");
    assert_eq!(get("/v1/catalog/node/other")["Node"]["Address"], "10.0.0.1");
    assert_eq!(get("/v1/catalog/datacenters"), json!(["dc1"]));
    assert_eq!(get("/v1/health/node/other")[0]["CheckID"], "alive");
    assert_eq!(get("/v1/health/service/web?passing")[0]["Node"]["Node"], "other");
    assert_eq!(get("/v1/health/node/c0")[0]["CheckID"], "serfHealth");
    get("/v1/health/state/passing");
    get("/v1/health/checks/web");
    put("/v1/catalog/deregister", json!({"Node": "other", "ServiceID": "web"}));
    // Sessions and locks, which depend on the node's `serfHealth` check.
    let session = put("/v1/session/create", json!({"Node": "c0", "TTL": "60s"}));
    let session = session["ID"].as_str().unwrap().to_owned();
    assert_eq!(put(&format!("/v1/kv/lock?acquire={session}"), json!(1)), true);
    assert_eq!(get(&format!("/v1/session/info/{session}"))[0]["Node"], "c0");
    put(&format!("/v1/session/renew/{session}"), json!({}));
    get("/v1/session/node/c0");
    get("/v1/session/list");
    put(&format!("/v1/session/destroy/{session}"), json!({}));
    // Prepared queries.
    let query = client.request_ok(
        "POST",
        "/v1/query",
        br#"{"Name": "q", "Service": {"Service": "consul"}}"#,
    );
    let query = query.json()["ID"].as_str().unwrap().to_owned();
    get("/v1/query");
    get(&format!("/v1/query/{query}"));
    client.request_ok("DELETE", &format!("/v1/query/{query}"), b"");
    // Consensus, coordinates, the agent itself.
    assert!(!get("/v1/status/leader").as_str().unwrap().is_empty());
    assert_eq!(get("/v1/status/peers").as_array().map(Vec::len), Some(3));
    let servers = get("/v1/operator/raft/configuration");
    assert_eq!(servers["Servers"].as_array().map(Vec::len), Some(3));
    get("/v1/coordinate/nodes");
    get("/v1/coordinate/datacenters");
    assert_eq!(get("/v1/agent/self")["Config"]["Server"], false);
    assert_eq!(get("/v1/agent/members").as_array().map(Vec::len), Some(4));
    // Snapshot save and restore.
    let archive = client.request_ok("GET", "/v1/snapshot", b"").body;
    client.request_ok("DELETE", "/v1/kv/a/b", b"");
    client.request_ok("PUT", "/v1/snapshot", &archive);
    assert_eq!(get("/v1/kv/a/b")[0]["Flags"], 7);
    // Blocking queries.
    let index = client.request_ok("GET", "/v1/kv/a/b", b"").index();
    let waited = std::thread::scope(|scope| {
        let wait = scope.spawn(|| get(&format!("/v1/kv/a/b?index={index}&wait=30s")));
        cluster.agents[0].request_ok("PUT", "/v1/kv/a/b?flags=8", b"value");
        wait.join().unwrap()
    });
    assert_eq!(waited[0]["Flags"], 8);
}

#[test]
fn a_client_agent_survives_the_loss_of_each_server() {
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain().clients(1));
    cluster.wait_for_voters(&[0, 1, 2]);
    cluster.agents[3].request_ok("PUT", "/v1/kv/count", b"");
    for victim in 0..3 {
        // A stale read finds the key only if each server has it.
        cluster.wait_for_convergence();
        cluster.agents[victim].kill();
        // The agent retries on another server when it hits the dead one.
        for index in 0..10 {
            let client = &cluster.agents[3];
            client.request_ok("PUT", "/v1/kv/count", index.to_string().as_bytes());
            client.request_ok("GET", "/v1/kv/count?consistent", b"");
            client.request_ok("GET", "/v1/kv/count", b"");
            client.request_ok("GET", "/v1/kv/count?stale", b"");
        }
        cluster.start(victim);
        cluster.wait_until_writable();
        cluster.wait_for_voters(&[0, 1, 2]);
        cluster.wait_for_members(4);
    }
}

#[test]
fn the_number_of_tasks_includes_the_connections_of_all_threads() {
    const CONNECTIONS: usize = 150;
    let cluster = Cluster::form(&ClusterConfig::servers(1).clients(1));
    let client = &cluster.agents[1];
    let tasks = || {
        let own = client.request_ok("GET", "/v1/agent/self", b"").json();
        own["Stats"]["runtime"]["goroutines"].as_str().unwrap().parse::<usize>().unwrap()
    };
    let connect = |_| {
        let mut connection = client.connect().unwrap();
        connection.request("GET", "/v1/status/leader", b"", TIMEOUT).unwrap();
        connection
    };
    let connections = Vec::from_iter((0..CONNECTIONS).map(connect));
    wait_for("each connection has a task", || tasks() > CONNECTIONS);
    drop(connections);
    wait_for("their tasks have ended", || tasks() < CONNECTIONS / 2);
}
