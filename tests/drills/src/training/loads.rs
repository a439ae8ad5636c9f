//! What the training's applications ask over HTTP and DNS.

use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64_simd::STANDARD;
use harness::{Agent, Cluster, TIMEOUT, retry};
use serde_json::{Value, json};

use super::caller::Caller;
use super::step;
use crate::bench::connection::request;
use crate::bench::datacenter::{Instance, instances};
use crate::bench::dns;
use crate::bench::kv::PER_TRANSACTION;
use crate::bench::random::Rng;

/// The number of all keys, and of those that are read and overwritten one by one.
const KEYS: u64 = 32_000;
const BUSY_KEYS: u64 = 1_000;

const NODES: u64 = 100;
const TOKENS: usize = 50;

/// The number of instances that are registered at the agent, three of each service.
const LOCAL_INSTANCES: u64 = 60;

/// The rules of the applications' tokens. They hide a part of the keys and of the catalog, so that lists are filtered.
const RULES: &str = r#"
    key_prefix "" { policy = "write" }
    key_prefix "config/300/" { policy = "deny" }
    service_prefix "" { policy = "write" }
    service "service-0017" { policy = "deny" }
    node_prefix "" { policy = "write" }
    session_prefix "" { policy = "write" }
    query_prefix "" { policy = "read" }"#;

/// What applications read, and how often at each of two agents.
const READS: &[(&str, u64)] = &[
    ("kv/config/000/01?raw", 500),
    ("kv/config/001/0?recurse", 500),
    ("kv/config/002/?recurse&stale", 100),
    ("kv/config/?keys&separator=/", 50),
    ("kv/config/30?keys", 20),
    ("kv/config/30?recurse", 5),
    ("health/service/app-1?passing", 1_500),
    ("health/service/app-2?passing&stale", 1_000),
    ("health/service/app-3?passing&cached", 1_500),
    ("health/service/service-0001?passing", 100),
    ("health/service/service-0002?cached", 100),
    ("health/service/service-0003?tag=primary&near=_agent", 30),
    ("health/service/service-0004?filter=Service.Port==8080", 30),
    ("health/checks/service-0005?filter=Status==passing", 30),
    ("health/node/node-00001", 100),
    ("health/state/critical", 100),
    ("health/state/any?filter=Status==warning", 10),
    ("catalog/service/app-4", 300),
    ("catalog/service/service-0006?stale", 30),
    ("catalog/services", 100),
    ("catalog/services?node-meta=rack:r1", 30),
    ("catalog/nodes", 50),
    ("catalog/nodes?node-meta=rack:r1", 50),
    ("catalog/node/node-00002", 100),
    ("catalog/datacenters", 50),
    ("query/nearest/execute", 50),
    ("session/list", 50),
    ("session/node/node-00000", 50),
    ("agent/services", 50),
    ("agent/checks", 50),
    ("status/leader", 200),
];

/// What operators, their monitoring and the console read.
const OPERATORS_READS: &[&str] = &[
    "agent/self",
    "agent/members",
    "agent/metrics",
    "agent/metrics?format=prometheus",
    "coordinate/nodes",
    "operator/autopilot/health",
    "query",
    "internal/ui/nodes",
    "internal/ui/services",
    "internal/ui/keys?prefix=config/&separator=/&limit=200",
];

/// A cluster as its applications see it.
struct Site<'a> {
    leader: Caller<'a>,
    follower: Caller<'a>,
    /// The caller of `agent`.
    local: Caller<'a>,
    /// The agent beside the applications: the client agent, or else a server.
    agent: &'a Agent,
}

/// Writes the state that the loads read. Returns the applications' tokens.
pub(super) fn fill(cluster: &Cluster) -> Result<Vec<String>> {
    let operator = Caller::operator(&cluster.agents[cluster.try_leader()?]);
    let mut tokens = Vec::new();
    if cluster.token().is_some() {
        let policy = json!({"Name": "application", "Rules": RULES});
        operator.call("PUT", "/v1/acl/policy", &policy.to_string())?;
        for _ in 0..TOKENS {
            let body = r#"{"Policies": [{"Name": "application"}]}"#;
            let token = operator.call("PUT", "/v1/acl/token", body)?;
            tokens.push(text(&token, "SecretID")?.to_owned());
        }
    }
    let mut rng = Rng::new(1);
    operator.send(4, KEYS / PER_TRANSACTION, |number, out| {
        let first = number * PER_TRANSACTION;
        transaction(first..first + PER_TRANSACTION, &mut rng, out);
    })?;
    operator.send(16, instances(NODES), |number, out| {
        Instance::nth(number).register("passing", out);
    })?;
    for number in 0..10 {
        let (node, address) = (format!("external-{number}"), format!("10.2.0.{number}"));
        let body = json!([
            {"Node": {"Verb": "set", "Node": {"Node": node, "Address": address, "Meta": {"rack": "r1"}}}},
            {"Service": {"Verb": "set", "Node": node, "Service": {"ID": "db", "Service": "db", "Port": 5432}}},
        ]);
        operator.call("PUT", "/v1/txn", &body.to_string())?;
    }
    let query = r#"{"Name": "nearest", "Service": {"Service": "db", "OnlyPassing": true}}"#;
    operator.call("POST", "/v1/query", query)?;
    Ok(tokens)
}

/// Runs each load once.
pub(super) fn run_all(cluster: &Cluster, tokens: &[String]) -> Result<()> {
    let (leader, follower) = (cluster.try_leader()?, cluster.follower());
    let agent = cluster.agents.get(cluster.servers).unwrap_or(&cluster.agents[follower]);
    let site = Site {
        leader: Caller::new(&cluster.agents[leader], tokens),
        follower: Caller::new(&cluster.agents[follower], tokens),
        local: Caller::new(agent, tokens),
        agent,
    };
    step("writes of keys", || write_keys(&site))?;
    step("reads of keys", || read_keys(&site))?;
    step("sessions", || hold_locks(&site))?;
    step("registrations", || register(&site))?;
    step("blocking queries", || watch(&site))?;
    step("lists", || read_lists(&site))?;
    step("DNS", || look_up(agent))?;
    if cluster.token().is_some() {
        step("access control", || manage_tokens(agent))?;
    }
    site.local.send(4, LOCAL_INSTANCES, |number, out| {
        request(out, "PUT", &format!("/v1/agent/service/deregister/instance-{number}"), b"");
    })
}

fn key(number: u64) -> String {
    format!("config/{:03}/{:02}", number / 100, number % 100)
}

fn text<'a>(object: &'a Value, field: &str) -> Result<&'a str> {
    object[field].as_str().with_context(|| format!("a response has no {field}: {object}"))
}

/// Returns values that no earlier load has written. A write that changes nothing takes another path.
fn new_values() -> Rng {
    Rng::new(RandomState::new().hash_one("seed"))
}

/// Writes a transaction that sets these keys.
fn transaction(keys: Range<u64>, rng: &mut Rng, out: &mut Vec<u8>) {
    let mut operations = Vec::new();
    for number in keys {
        let value = STANDARD.encode_to_string(rng.value(64));
        operations.push(json!({"KV": {"Verb": "set", "Key": key(number), "Value": value}}));
    }
    request(out, "PUT", "/v1/txn", Value::Array(operations).to_string().as_bytes());
}

fn write_keys(site: &Site) -> Result<()> {
    let mut rng = new_values();
    // A lone write runs much code only once, so it takes many of them to make that code hot beside the loops of lists.
    for (caller, lone, concurrent) in
        [(&site.leader, 1_000, 8_000), (&site.follower, 250, 1_500), (&site.local, 500, 3_000)]
    {
        for (connections, count) in [(1, lone), (64, concurrent)] {
            caller.send(connections, count, |number, out| {
                let size = if number.is_multiple_of(100) { 4_096 } else { 64 };
                let path = format!("/v1/kv/{}", key(rng.below(BUSY_KEYS)));
                request(out, "PUT", &path, &rng.value(size));
            })?;
        }
        caller.send(16, concurrent / 10, |_, out| {
            let first = rng.below(BUSY_KEYS);
            transaction(first..first + 8, &mut rng, out);
        })?;
    }
    site.local.send(4, 200, |number, out| {
        request(out, "PUT", &format!("/v1/kv/jobs/{number}?cas=0"), b"waiting");
    })?;
    site.local.send(4, 100, |number, out| {
        request(out, "DELETE", &format!("/v1/kv/jobs/{number}"), b"");
    })?;
    site.local.call("DELETE", "/v1/kv/jobs/?recurse", "").map(drop)
}

fn read_keys(site: &Site) -> Result<()> {
    let mut rng = new_values();
    for caller in [&site.leader, &site.follower, &site.local] {
        for (mode, count) in [("", 5_000), ("?stale", 6_000), ("?consistent", 1_500)] {
            for (connections, count) in [(1, count / 10), (64, count)] {
                caller.send(connections, count, |_, out| {
                    let path = format!("/v1/kv/{}{mode}", key(rng.below(BUSY_KEYS)));
                    request(out, "GET", &path, b"");
                })?;
            }
        }
    }
    Ok(())
}

/// Each request has a connection of its own, as those of scripts do.
fn hold_locks(site: &Site) -> Result<()> {
    let put = |path: &str| site.local.call("PUT", path, "");
    for number in 0..50 {
        let body = r#"{"Node": "node-00000", "NodeChecks": [], "TTL": "60s", "LockDelay": "0s"}"#;
        let session = site.local.call("PUT", "/v1/session/create", body)?;
        let id = text(&session, "ID")?;
        for verb in ["acquire", "release", "acquire"] {
            let answer = put(&format!("/v1/kv/locks/{number}?{verb}={id}"))?;
            ensure!(answer == true, "the {verb} of a free lock has returned {answer}");
            put(&format!("/v1/session/renew/{id}"))?;
        }
        for path in [format!("/v1/session/info/{id}"), "/v1/session/node/node-00000".to_owned()] {
            site.local.call("GET", &path, "")?;
        }
        put(&format!("/v1/session/destroy/{id}"))?;
    }
    Ok(())
}

/// Registers services at the agent, sends their heartbeats, and changes checks in the catalog.
fn register(site: &Site) -> Result<()> {
    let address = site.agent.spec.http();
    let probed = json!({"Name": "probed", "Checks": [
        {"HTTP": format!("http://{address}/v1/status/leader"), "Interval": "1s"},
        {"TCP": address, "Interval": "1s"},
    ]});
    site.local.call("PUT", "/v1/agent/service/register", &probed.to_string())?;
    site.local.send(4, LOCAL_INSTANCES, |number, out| {
        let body = json!({
            "ID": format!("instance-{number}"),
            "Name": format!("app-{}", number / 3),
            "Port": 8000 + number,
            "Tags": ["primary"],
            "Meta": {"version": "1"},
            "Check": {"TTL": "1h", "Status": "passing"},
        });
        request(out, "PUT", "/v1/agent/service/register", body.to_string().as_bytes());
    })?;
    site.local.send(4, 1_000, |number, out| {
        let path = format!("/v1/agent/check/pass/service:instance-{}", number % LOCAL_INSTANCES);
        request(out, "PUT", &path, b"");
    })?;
    for (caller, connections) in [(&site.leader, 16), (&site.local, 1)] {
        for status in ["critical", "passing"] {
            caller.send(connections, 200, |number, out| {
                Instance::nth(number * 7).register(status, out);
            })?;
        }
    }
    let path = format!("/v1/health/node/{}", site.agent.spec.name);
    retry(TIMEOUT, "the catalog has the agent's services", || {
        let checks = site.local.call("GET", &path, "")?;
        let checks = checks.as_array().context("a list of checks")?;
        let found = checks.iter().filter(|check| check["Type"] == "ttl").count() as u64;
        ensure!(found == LOCAL_INSTANCES, "it has {found}");
        Ok(())
    })
}

fn watch(site: &Site) -> Result<()> {
    let change_key = |number: u64| {
        let value = format!("{number}-{}", new_values().next());
        site.leader.call("PUT", "/v1/kv/config/000/00", &value).map(drop)
    };
    let change_check = |number: u64| {
        let verb = if number.is_multiple_of(2) { "fail" } else { "pass" };
        let path = format!("/v1/agent/check/{verb}/service:instance-0");
        site.local.call("PUT", &path, "").map(drop)
    };
    site.leader.watch("/v1/kv/config/000/00?", change_key)?;
    site.follower.watch("/v1/kv/config/000/00?stale&", change_key)?;
    site.local.watch("/v1/kv/config/000/00?", change_key)?;
    site.leader.watch("/v1/health/service/app-0?", change_check)?;
    site.local.watch("/v1/health/service/app-0?passing&", change_check)
}

fn read_lists(site: &Site) -> Result<()> {
    for (path, count) in READS {
        let path = format!("/v1/{path}");
        site.leader.read(1, *count, &path)?;
        site.local.read(16, *count, &path)?;
    }
    for path in OPERATORS_READS {
        Caller::operator(site.agent).read(1, 10, &format!("/v1/{path}"))?;
    }
    Ok(())
}

fn look_up(agent: &Agent) -> Result<()> {
    const AAAA: u8 = 28;
    const SRV: u8 = 33;
    const NAME_ERROR: u8 = 3;
    let question = |name: &str, kind| dns::question(&Vec::from_iter(name.split('.')), kind);
    for (name, kind, milliseconds) in [
        ("app-1.service.consul", dns::A, 400),
        ("app-1.service.consul", AAAA, 50),
        ("app-2.service.consul", SRV, 100),
        ("primary.service-0001.service.consul", dns::A, 50),
        ("service-0002.service.consul", SRV, 50),
        ("node-00001.node.consul", dns::A, 50),
        ("nearest.query.consul", dns::A, 50),
    ] {
        dns::load(agent.spec.dns(), &question(name, kind), Duration::from_millis(milliseconds))
            .with_context(|| format!("looking up {name}"))?;
    }
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.connect(agent.spec.dns())?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let mut answer = [0; 512];
    for name in ["gone.service.consul", "gone.query.consul"].repeat(100) {
        socket.send(&question(name, dns::A))?;
        socket.recv(&mut answer).with_context(|| format!("looking up {name}"))?;
        let code = answer[3] & 0xf;
        ensure!(code == NAME_ERROR, "the unknown name {name} has the response code {code}");
    }
    Ok(())
}

fn manage_tokens(agent: &Agent) -> Result<()> {
    let operator = Caller::operator(agent);
    let policy = operator.call("GET", "/v1/acl/policy/name/application", "")?;
    let policy = text(&policy, "ID")?;
    let body = json!({"Policies": [{"ID": policy}]}).to_string();
    for _ in 0..20 {
        let token = operator.call("PUT", "/v1/acl/token", &body)?;
        let path = format!("/v1/acl/token/{}", text(&token, "AccessorID")?);
        let secret = [text(&token, "SecretID")?.to_owned()];
        Caller::new(agent, &secret).read(1, 5, "/v1/acl/token/self")?;
        operator.read(1, 5, &path)?;
        operator.call("PUT", &path, r#"{"Description": "retired"}"#)?;
        operator.call("DELETE", &path, "")?;
    }
    for list in ["tokens", &format!("tokens?policy={policy}"), "policies", "roles"] {
        operator.read(1, 20, &format!("/v1/acl/{list}"))?;
    }
    Ok(())
}
