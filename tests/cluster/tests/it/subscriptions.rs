//! A client agent shares the lists that it has subscribed to, and answers cached reads without servers.

use cluster::{Agent, Cluster, ClusterConfig, Dig, TIMEOUT, wait_until};
use serde_json::json;

fn register(agent: &Agent, node: &str, address: &str) {
    let body = json!({"Node": node, "Address": address, "Service": {"Service": "web", "Port": 80}});
    agent.request_ok("PUT", "/v1/catalog/register", body.to_string().as_bytes());
}

#[test]
fn an_agent_answers_as_the_leader_does() {
    let cluster = Cluster::form(&ClusterConfig::servers(3).plain().clients(1));
    cluster.wait_for_catalog(&["c0", "s0", "s1", "s2"]);
    let (leader, client) = (&cluster.agents[cluster.leader()], &cluster.agents[3]);
    // The list takes several pieces between members, and several chunks in HTTP.
    for number in 0..6 {
        leader.request_ok("PUT", &format!("/v1/kv/app/{number}"), &vec![b'v'; 300_000]);
    }
    let paths = [
        "/v1/kv/app/?recurse",
        "/v1/kv/app/?keys",
        "/v1/kv/app/?keys&pretty",
        "/v1/kv/missing/?recurse",
        "/v1/catalog/services",
        "/v1/catalog/service/web",
        "/v1/health/service/web",
        "/v1/health/service/web?filter=Node.Node%3D%3Done",
        "/v1/health/service/web?filter=Node.Node%3D%3Dtwo",
    ];
    for (node, address) in [("one", "10.0.0.1"), ("two", "10.0.0.2"), ("one", "10.0.0.3")] {
        register(client, node, address);
        client.request_ok("PUT", &format!("/v1/kv/app/{node}"), address.as_bytes());
        for agent in [client, client, &cluster.agents[cluster.follower()]] {
            for path in paths {
                let [found, expected] = [agent, leader].map(|it| it.request("GET", path, b""));
                assert!((found.status, &found.body) == (expected.status, &expected.body), "{path}");
                assert_eq!(found.header("Content-Type"), expected.header("Content-Type"), "{path}");
            }
        }
    }

    let index = client.request_ok("GET", "/v1/kv/app/?keys", b"").index();
    let watch = || client.request_ok("GET", &format!("/v1/kv/app/?keys&index={index}"), b"").json();
    std::thread::scope(|scope| {
        let watchers = [(); 4].map(|()| scope.spawn(watch));
        leader.request_ok("DELETE", "/v1/kv/app/0", b"");
        watchers.into_iter().for_each(|it| assert_eq!(it.join().unwrap()[0], "app/1"));
    });
}

#[test]
fn only_cached_and_stale_reads_outlast_the_servers() {
    let settings = json!({"dns_config": {"use_cache": true}});
    let mut cluster = Cluster::form(&ClusterConfig::servers(1).plain().clients(1).with(&settings));
    let dig = Dig::find().map(|dig| dig.with_server(cluster.agents[1].spec.dns()));
    let resolves_to = |expected: &[&str]| {
        for (dig, name) in dig.iter().flat_map(|dig| [(dig, "web.service"), (dig, "one.node")]) {
            let addresses = || dig.query(&format!("{name}.consul A")).data();
            wait_until(TIMEOUT, name, || {
                if addresses() == expected { Ok(()) } else { Err("another address") }
            });
        }
    };
    let get = |cluster: &Cluster, query: &str| {
        cluster.agents[1].request("GET", &format!("/v1/health/service/web{query}"), b"")
    };
    register(&cluster.agents[0], "one", "10.0.0.1");
    let [first, second] = [(); 2].map(|()| get(&cluster, "?cached"));
    assert_eq!([first.header("X-Cache"), first.header("Age")], [Some("MISS"), None]);
    assert_eq!([second.header("X-Cache"), second.header("Age")], [Some("HIT"), Some("0")]);
    assert_eq!(get(&cluster, "?cached&consistent").status, 400);
    resolves_to(&["A 10.0.0.1"]);

    register(&cluster.agents[0], "one", "10.0.0.2");
    let changed = get(&cluster, &format!("?cached&index={}", second.index()));
    assert_eq!(changed.json()[0]["Node"]["Address"], "10.0.0.2");
    resolves_to(&["A 10.0.0.2"]);

    cluster.agents[0].kill();
    assert_eq!(get(&cluster, "").status, 500);
    assert_eq!(get(&cluster, "?stale").body, changed.body);
    wait_until(TIMEOUT, "an age", || {
        let old = get(&cluster, "?cached");
        assert_eq!((&old.body, old.header("X-Cache")), (&changed.body, Some("HIT")));
        if old.header("Age") == Some("0") { Err("none yet") } else { Ok(()) }
    });
    resolves_to(&["A 10.0.0.2"]);
}
