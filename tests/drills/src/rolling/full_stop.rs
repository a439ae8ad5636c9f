//! Stops a cluster that is too old to roll, and starts it with the new program.

use anyhow::{Context, Result, ensure};
use harness::{Agent, Cluster, ClusterConfig};
use serde_json::{Value, json};

use super::{Programs, SERVERS, call, get, hosts, items, retry, text};
use crate::bench::by_hand;

/// The position of the client agent that is forgotten at first. The one before it is upgraded with the servers.
const FORGOTTEN: usize = SERVERS + 1;

const KEYS: usize = 100;

/// The requests that show what [`fill`] has written.
const READS: [&str; 6] = [
    "/v1/kv/app/?recurse",
    "/v1/session/list",
    "/v1/health/service/db",
    "/v1/query",
    "/v1/acl/policy/name/app",
    "/v1/acl/token/5f0c1c0e-7a54-4b0e-9d55-3f1f4f6f2020",
];

pub(super) fn run(programs: &Programs) -> Result<String> {
    let paths = vec![programs.older.path.clone(); FORGOTTEN + 1];
    let config = ClusterConfig::servers(SERVERS).clients(2).on_hosts(hosts(5)).running(paths);
    let mut cluster = by_hand::cluster(&config)?;
    let outcome = upgrade(programs, &mut cluster);
    cluster.keep_files(outcome.is_err());
    outcome.with_context(|| format!("the agents' files are in {}", cluster.directory().display()))
}

fn upgrade(programs: &Programs, cluster: &mut Cluster) -> Result<String> {
    let Programs { new, previous, older, .. } = programs;
    cluster.agents.iter_mut().try_for_each(Agent::try_start)?;
    cluster.wait_until_writable();
    for agent in &cluster.agents[SERVERS..] {
        retry("a service", || {
            call(agent, "PUT", "/v1/agent/service/register", &json!({"Name": "web"}))
        })?;
        wait_for_service(agent)?;
    }
    fill(&cluster.agents[SERVERS])?;
    let before = READS.map(|path| get(&cluster.agents[SERVERS], path));
    let before = before.into_iter().collect::<Result<Vec<_>>>()?;

    cluster.agents.iter_mut().rev().try_for_each(Agent::stop)?;
    for agent in &mut cluster.agents[..FORGOTTEN] {
        agent.spec.program.clone_from(&new.path);
        agent.try_start()?;
    }
    cluster.wait_until_writable();
    wait_for_service(&cluster.agents[SERVERS])?;
    for agent in &cluster.agents[..FORGOTTEN] {
        for (path, before) in READS.iter().zip(&before) {
            retry(&format!("{} shows {path} as before", agent.spec.name), || {
                let mode = if path.contains('?') { "&stale" } else { "?stale" };
                let after = get(agent, &format!("{path}{mode}"))?;
                ensure!(
                    *before != json!([]) && includes(&after, before),
                    "it was {before}, and is {after}"
                );
                Ok(())
            })?;
        }
    }

    cluster.agents[FORGOTTEN].try_start()?;
    let (servers, forgotten) = (&cluster.agents[..SERVERS], &cluster.agents[FORGOTTEN]);
    let name = &forgotten.spec.name;
    retry(&format!("a server refuses {name}"), || {
        let logs = String::from_iter(servers.iter().map(|server| server.process().log()));
        let advice = format!("upgrade all agents to {} first", previous.release);
        ensure!(logs.contains(&advice), "no log says {advice:?}");
        let status = servers[0].run(&["operator", "upgrade", "status"])?;
        ensure!(status.code == 1 && status.err.contains(name), "{status:?}");
        Ok(())
    })?;
    let forgotten = &mut cluster.agents[FORGOTTEN];
    forgotten.stop()?;
    forgotten.spec.program.clone_from(&new.path);
    forgotten.try_start()?;
    wait_for_service(forgotten)?;
    Ok(format!(
        "{0} to {1} with all data; an agent of {0} was refused as too old, and has joined after its own upgrade",
        older.release, new.release
    ))
}

/// Writes an external node with a lock, keys, a prepared query, a policy and a token.
fn fill(agent: &Agent) -> Result<()> {
    let put = |path: &str, body| call(agent, "PUT", path, &body);
    let service = json!({"Service": "db", "Tags": ["a"], "Port": 5432});
    let check = json!({"Name": "alive", "Status": "passing", "ServiceID": "db"});
    put(
        "/v1/catalog/register",
        json!({"Node": "external", "Address": "127.0.0.99", "Service": service, "Check": check}),
    )?;
    let session = put("/v1/session/create", json!({"Node": "external", "Checks": ["alive"]}))?;
    put(&format!("/v1/kv/app/lock?acquire={}", text(&session["ID"])), Value::Null)?;
    for number in 0..KEYS {
        put(&format!("/v1/kv/app/{number}?flags={number}"), json!(number))?;
    }
    call(agent, "POST", "/v1/query", &json!({"Name": "db", "Service": {"Service": "db"}}))?;
    put(
        "/v1/acl/policy",
        json!({"Name": "app", "Rules": r#"key_prefix "app/" { policy = "read" }"#}),
    )?;
    let token = json!({"AccessorID": "5f0c1c0e-7a54-4b0e-9d55-3f1f4f6f2020", "Policies": [{"Name": "app"}]});
    put("/v1/acl/token", token).map(drop)
}

/// Waits until an agent is healthy in the catalog, with its instance of `web`.
fn wait_for_service(agent: &Agent) -> Result<()> {
    retry(&format!("{} has its service", agent.spec.name), || {
        let instances = get(agent, "/v1/health/service/web?passing")?;
        ensure!(
            items(&instances).iter().any(|it| it["Node"]["Node"] == agent.spec.name),
            "{instances}"
        );
        Ok(())
    })
}

/// Returns whether a response has all that an older one had. A release may add fields.
fn includes(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(_), Value::Object(old)) => {
            old.iter().all(|(key, old)| includes(&new[key], old))
        }
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| includes(new, old))
        }
        _ => new == old,
    }
}
