//! What the application asks of each program.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64_simd::STANDARD;
use harness::TIMEOUT;
use serde_json::{Value, json};

use super::program::{Kind, Program};
use super::system::{CLIENT, System};
use crate::bench::connection::Pool;
use crate::bench::dns;
use crate::bench::kv::{PER_TRANSACTION, key};
use crate::bench::load::{Until, run};
use crate::bench::million::SIZE;
use crate::bench::process::cpu_of;
use crate::bench::random::Rng;
use crate::bench::services::registration;

/// The number of keys that are read and overwritten.
const KEYS: u64 = 500;

const VALUE_SIZE: usize = 64;

/// The number of services that are registered at the agent.
const SERVICES: u64 = 100;

/// The number of keys in the restored snapshot.
const SNAPSHOT_KEYS: u64 = 200_000;

const HEALTH: &str = "/v1/health/service/web";

/// A row of the page.
pub(super) struct Load {
    pub(super) name: &'static str,
    pub(super) applies: fn(&Program) -> bool,
    /// Sends requests for about this time, and returns how many pieces of work were done.
    run: fn(&System, Duration) -> Result<f64>,
    /// Restores the state from before the load. It is not measured.
    undo: fn(&System) -> Result<()>,
}

pub(super) const LOADS: [Load; 9] = [
    load("get", Program::is_compared, |system, time| get(system, 64, time)),
    load("lone-get", Program::is_compared, |system, time| get(system, 1, time)),
    load("put", |_| true, |system, time| put(system, 64, Until::Time(time))),
    load("lone-put", |_| true, |system, time| put(system, 1, Until::Time(time))),
    load("transaction", Program::is_compared, transactions),
    load("session", Program::has_all_rows, sessions),
    load("health", Program::has_all_rows, health),
    load("dns", Program::has_all_rows, look_up),
    Load { undo: deregister, ..load("register", Program::has_all_rows, register) },
];

const fn load(
    name: &'static str,
    applies: fn(&Program) -> bool,
    run: fn(&System, Duration) -> Result<f64>,
) -> Load {
    Load { name, applies, run, undo: |_| Ok(()) }
}

impl Load {
    /// Returns the microseconds of CPU time of all processes for a piece of work, and the pieces a second.
    pub(super) fn measure(&self, system: &System, time: Duration) -> Result<[f64; 2]> {
        let measured = system.cpu_during(|| {
            let start = Instant::now();
            let count = (self.run)(system, time)?;
            let took = start.elapsed();
            // Work that a program puts off counts too.
            system.settle(time)?;
            Ok((count, took))
        });
        (self.undo)(system)?;
        let ((count, took), cpu) = measured.context(self.name)?;
        let all = cpu.iter().sum::<Duration>().as_secs_f64() * 1e6 / count;
        println!("   {}, {}: {all:.1} µs", self.name, system.program.name);
        Ok([all, count / took.as_secs_f64()])
    }
}

/// Writes what the loads read.
pub(super) fn fill(system: &System) -> Result<()> {
    put(system, 64, Until::Count(KEYS))?;
    if system.program.has_all_rows() {
        for (service, instances) in [("web", 100), ("db", 3)] {
            send(system, 16, Until::Count(instances), |number, out| {
                let body = registration(
                    &format!("{service}-{number}"),
                    service,
                    "HTTP GET /health: 200 OK",
                );
                let body = body.replace("10.1.2.3", &format!("10.1.2.{}", number + 1));
                system.request(out, "PUT", "/v1/catalog/register", body.as_bytes());
            })?;
        }
        wait_for_length(system, HEALTH, 100)?;
    }
    Ok(())
}

fn send(
    system: &System,
    connections: usize,
    until: Until<'_>,
    build: impl FnMut(u64, &mut Vec<u8>),
) -> Result<f64> {
    Ok(run(system.address(), connections, until, build)?.requests as f64)
}

/// Sends a GET with the application's token.
fn read(system: &System, path: &str) -> Result<Value> {
    let mut pool = Pool::open(system.address(), 1)?;
    system.request(&mut pool.connections[0].out, "GET", path, b"");
    pool.send(0)?;
    pool.receive(1, |_, _| Ok(()))?;
    let response = std::mem::take(&mut pool.connections[0].response);
    ensure!(response.status == 200, "GET {path}: {}", response.shown());
    Ok(serde_json::from_slice(&response.into_body()?)?)
}

/// Waits until a list has this length. The reads are few, since their cost is measured too.
fn wait_for_length(system: &System, path: &str, length: u64) -> Result<()> {
    let start = Instant::now();
    while read(system, path)?.as_array().map(|list| list.len() as u64) != Some(length) {
        ensure!(start.elapsed() < TIMEOUT / 3, "{path} doesn't have {length} entries");
        sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Returns a key and its value in etcd's JSON.
fn etcd_pair(key: &str, value: &[u8]) -> String {
    let [key, value] = [key.as_bytes(), value].map(|it| STANDARD.encode_to_string(it));
    format!(r#"{{"key":"{key}","value":"{value}"}}"#)
}

fn get(system: &System, connections: usize, time: Duration) -> Result<f64> {
    send(system, connections, Until::Time(time), |number, out| {
        let key = key(number % KEYS);
        if system.program.kind == Kind::Etcd {
            let body = format!(r#"{{"key":"{}"}}"#, STANDARD.encode_to_string(key));
            system.request(out, "POST", "/v3/kv/range", body.as_bytes());
        } else {
            system.request(out, "GET", &format!("/v1/kv/{key}"), b"");
        }
    })
}

fn put(system: &System, connections: usize, until: Until<'_>) -> Result<f64> {
    let mut rng = new_values();
    send(system, connections, until, |number, out| {
        let (key, value) = (key(number % KEYS), rng.value(VALUE_SIZE));
        if system.program.kind == Kind::Etcd {
            system.request(out, "POST", "/v3/kv/put", etcd_pair(&key, &value).as_bytes());
        } else {
            system.request(out, "PUT", &format!("/v1/kv/{key}"), &value);
        }
    })
}

/// Returns a source of values that no earlier load has written. A write that changes nothing can be cheaper.
fn new_values() -> Rng {
    Rng::new(std::time::UNIX_EPOCH.elapsed().map_or(0, |it| it.subsec_nanos().into()))
}

/// Writes a transaction that sets these keys to new values of this size.
fn transaction(
    system: &System,
    out: &mut Vec<u8>,
    keys: std::ops::Range<u64>,
    (rng, size): (&mut Rng, usize),
) {
    let is_etcd = system.program.kind == Kind::Etcd;
    let set = |number| {
        let (key, value) = (key(number), rng.value(size));
        if is_etcd {
            return format!(r#"{{"requestPut":{}}}"#, etcd_pair(&key, &value));
        }
        let value = STANDARD.encode_to_string(value);
        format!(r#"{{"KV":{{"Verb":"set","Key":"{key}","Value":"{value}"}}}}"#)
    };
    let sets = Vec::from_iter(keys.map(set)).join(",");
    if is_etcd {
        system.request(out, "POST", "/v3/kv/txn", format!(r#"{{"success":[{sets}]}}"#).as_bytes());
    } else {
        system.request(out, "PUT", "/v1/txn", format!("[{sets}]").as_bytes());
    }
}

fn transactions(system: &System, time: Duration) -> Result<f64> {
    let mut rng = new_values();
    send(system, 16, Until::Time(time), |number, out| {
        let first = number % (KEYS / 8) * 8;
        transaction(system, out, first..first + 8, (&mut rng, VALUE_SIZE));
    })
}

/// Each connection creates a session, acquires and releases a key with it, and destroys it, again and again.
fn sessions(system: &System, time: Duration) -> Result<f64> {
    const CONNECTIONS: usize = 16;
    let create = |pool: &mut Pool, at: usize| {
        system.request(
            &mut pool.connections[at].out,
            "PUT",
            "/v1/session/create",
            br#"{"TTL":"30s"}"#,
        );
        pool.send(at)
    };
    let (mut pool, start) = (Pool::open(system.address(), CONNECTIONS)?, Instant::now());
    (0..CONNECTIONS).try_for_each(|at| create(&mut pool, at))?;
    // The paths that each connection has yet to send in its cycle, the next one last.
    let mut remaining = vec![Vec::new(); CONNECTIONS];
    let (mut running, mut cycles) = (CONNECTIONS, 0.0);
    while running > 0 {
        pool.receive(1, |pool, at| {
            let response = std::mem::take(&mut pool.connections[at].response);
            ensure!(response.status == 200, "unexpected response: {}", response.shown());
            let body: Value = serde_json::from_slice(&response.into_body()?)?;
            if let Some(id) = body["ID"].as_str() {
                let lock = |verb| format!("/v1/kv/lock/{at}?{verb}={id}");
                remaining[at] =
                    vec![format!("/v1/session/destroy/{id}"), lock("release"), lock("acquire")];
            } else {
                ensure!(body == true, "a step of a session has returned {body}");
            }
            if let Some(path) = remaining[at].pop() {
                system.request(&mut pool.connections[at].out, "PUT", &path, b"");
                return pool.send(at);
            }
            cycles += 1.0;
            if start.elapsed() < time {
                return create(pool, at);
            }
            running -= 1;
            Ok(())
        })?;
    }
    Ok(cycles)
}

fn health(system: &System, time: Duration) -> Result<f64> {
    send(system, 16, Until::Time(time), |_, out| system.request(out, "GET", HEALTH, b""))
}

fn look_up(system: &System, time: Duration) -> Result<f64> {
    let question = dns::question(&["db", "service", "consul"], dns::A);
    Ok(dns::load(system.cluster.agents[CLIENT].spec.dns(), &question, time)? * time.as_secs_f64())
}

/// Registers services with a check at the agent, and waits until the catalog has them.
fn register(system: &System, _: Duration) -> Result<f64> {
    let count = send(system, 4, Until::Count(SERVICES), |number, out| {
        let body = json!({"ID": format!("app-{number}"), "Name": "app", "Port": 80, "Check": {"TTL": "1h"}});
        system.request(out, "PUT", "/v1/agent/service/register", body.to_string().as_bytes());
    })?;
    wait_for_length(system, "/v1/catalog/service/app", SERVICES)?;
    Ok(count)
}

fn deregister(system: &System) -> Result<()> {
    for id in read(system, "/v1/agent/services")?.as_object().context("the services")?.keys() {
        system.cluster.agents[CLIENT].try_request(
            "PUT",
            &format!("/v1/agent/service/deregister/{id}"),
            b"",
        )?;
    }
    wait_for_length(system, "/v1/catalog/service/app", 0)?;
    system.settle(Duration::from_secs(1))
}

/// Writes many keys, saves a snapshot and restores it. Returns the leader's resident and private megabytes with these keys, and
/// the CPU time of all agents and the duration of the restore, in seconds.
pub(super) fn restore(system: &System) -> Result<[f64; 4]> {
    const SETTLE_MAX: Duration = Duration::from_secs(10);
    let mut rng = new_values();
    send(system, 4, Until::Count(SNAPSHOT_KEYS / PER_TRANSACTION), |number, out| {
        let first = number * PER_TRANSACTION;
        transaction(system, out, first..first + PER_TRANSACTION, (&mut rng, SIZE));
    })?;
    system.settle(SETTLE_MAX)?;
    let [resident, private] = system.memory(system.leader()?)?;
    let (agent, last) =
        (&system.cluster.agents[CLIENT], format!("/v1/kv/{}", key(SNAPSHOT_KEYS - 1)));
    let snapshot = |method: &str, body: &[u8]| {
        let response = agent.connect()?.request(method, "/v1/snapshot", body, TIMEOUT)?;
        ensure!(response.status == 200, "{method} /v1/snapshot: {}", response.text());
        Ok(response.body)
    };
    let archive = snapshot("GET", b"")?;
    agent.try_request("DELETE", &last, b"")?;
    system.settle(SETTLE_MAX)?;
    // In clock ticks, which include the threads that end with the restore.
    let cpu = || {
        system.process_ids().map(|id| cpu_of(&format!("/proc/{id}/stat"))).sum::<Result<Duration>>()
    };
    let (before, start) = (cpu()?, Instant::now());
    snapshot("PUT", &archive)?;
    let took = start.elapsed();
    system.settle(SETTLE_MAX)?;
    let used = cpu()? - before;
    harness::retry(SETTLE_MAX, "the deleted key is back", || read(system, &last))?;
    println!("   restore, {}: {took:.1?}, {used:.1?} of CPU time", system.program.name);
    Ok([resident, private, used.as_secs_f64(), took.as_secs_f64()])
}
