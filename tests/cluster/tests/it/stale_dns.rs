//! A client agent answers DNS without servers, also after its restart, and says so.

use cluster::{Agent, Cluster, ClusterConfig, Dig, TIMEOUT, wait_until};
use serde_json::json;

/// Returns the response code, the addresses, and whether the answer is marked as stale.
fn look_up(dig: &Dig, name: &str) -> String {
    let reply = dig.query(&format!("{name}.consul A"));
    let is_stale = reply.remarks.iter().any(|it| it.contains("EDE: 3"));
    let words = [reply.status.clone()].into_iter().chain(reply.data());
    Vec::from_iter(words.chain(is_stale.then(|| "stale".to_owned()))).join(" ")
}

fn register(agent: &Agent, id: &str, address: &str, tag: &str) {
    let check = json!({"TTL": "1h", "Status": "passing"});
    let body = json!({"ID": id, "Name": "db", "Address": address, "Tags": [tag], "Check": check});
    agent.request_ok("PUT", "/v1/agent/service/register", body.to_string().as_bytes());
}

fn outlives_the_servers(use_cache: bool) {
    let Some(dig) = Dig::find() else { return };
    let settings = json!({"dns_config": {"use_cache": use_cache}});
    let mut cluster = Cluster::form(&ClusterConfig::servers(1).plain().clients(1).with(&settings));
    let dig = dig.with_server(cluster.agents[1].spec.dns());
    let becomes = |name: &str, expected: &str| {
        wait_until(TIMEOUT, name, || {
            let answer = look_up(&dig, name);
            if answer == expected { Ok(()) } else { Err(answer) }
        });
    };
    register(&cluster.agents[0], "other", "10.0.0.1", "replica");
    register(&cluster.agents[1], "own", "10.0.0.2", "master");
    cluster.agents[1].request_ok("PUT", "/v1/agent/check/pass/service:own", b"");
    becomes("db.service", "NOERROR A 10.0.0.1 A 10.0.0.2");
    becomes("master.db.service", "NOERROR A 10.0.0.2");
    becomes("absent.service", "NXDOMAIN");

    cluster.agents[0].kill();
    for is_restarted in [false, true] {
        let client = &mut cluster.agents[1];
        if is_restarted {
            client.stop().unwrap();
            client.start();
        }
        becomes("db.service", "NOERROR A 10.0.0.1 A 10.0.0.2 stale");
        becomes("master.db.service", "NOERROR A 10.0.0.2 stale");
        becomes("absent.service", "SERVFAIL");
    }

    let client = &cluster.agents[1];
    let findings = client.request_ok("GET", "/v1/agent/doctor", b"").json();
    assert!(findings.as_array().unwrap().iter().any(|it| it["Check"] == "dns"), "{findings}");
    for (status, expected) in [("fail", "A 10.0.0.1"), ("warn", "A 10.0.0.1 A 10.0.0.2")] {
        client.request_ok("PUT", &format!("/v1/agent/check/{status}/service:own"), b"");
        assert_eq!(look_up(&dig, "db.service"), format!("NOERROR {expected} stale"));
    }
    register(client, "own", "10.0.0.2", "replica");
    assert_eq!(look_up(&dig, "master.db.service"), "SERVFAIL");
    client.request_ok("PUT", "/v1/agent/service/deregister/own", b"");
    assert_eq!(look_up(&dig, "db.service"), "NOERROR A 10.0.0.1 stale");
}

#[test]
fn dns_outlives_the_servers() {
    outlives_the_servers(false);
}

#[test]
fn cached_dns_outlives_the_servers() {
    outlives_the_servers(true);
}
