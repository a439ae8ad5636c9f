//! What the application asks of each program.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::TIMEOUT;
use serde_json::{Value, json};

use super::program::{Program, SetUp};
use super::system::{CLIENT, System};
use crate::bench::connection::{Connection, Operation, Pool};
use crate::bench::dns;
use crate::bench::kv::{PER_TRANSACTION, key};
use crate::bench::load::{Until, run_on};
use crate::bench::million::SIZE;
use crate::bench::process::cpu_of;
use crate::bench::random::Rng;
use crate::bench::services::registration;

/// The number of keys that are read and overwritten.
const KEYS: u64 = 500;

pub(super) const VALUE_SIZE: usize = 64;

/// The number of services that are registered at the agent.
const SERVICES: u64 = 100;

/// The number of keys in the restored snapshot.
const SNAPSHOT_KEYS: u64 = 200_000;

/// The longest wait for the end of the work that a large state causes.
pub(super) const SETTLE_MAX: Duration = Duration::from_secs(10);

const HEALTH: &str = "/v1/health/service/web";

/// A row of the page.
pub(super) struct Load {
    pub(super) name: &'static str,
    pub(super) applies: fn(&Program) -> bool,
    connections: usize,
    run: Run,
    /// Restores the state from before the load. It is not measured.
    undo: fn(&System) -> Result<()>,
}

/// Sends requests for about this time, and returns how many pieces of work were done.
type Run = fn(&System, &mut Pool, Duration) -> Result<f64>;

const GET: Load = load("get", Program::is_compared, 64, get);
const PUT: Load = load("put", |_| true, 64, put);
const LONE_PUT: Load = load("lone-put", |_| true, 1, put);
const TRANSACTION: Load = load("transaction", Program::is_compared, 16, transactions);

pub(super) const PLAIN_LOADS: [Load; 4] = [GET, PUT, LONE_PUT, TRANSACTION];

pub(super) const LOADS: [Load; 9] = [
    GET,
    load("lone-get", Program::is_compared, 1, get),
    PUT,
    LONE_PUT,
    TRANSACTION,
    load("session", Program::has_all_rows, 16, sessions),
    load("health", Program::has_all_rows, 16, health),
    load("dns", Program::has_all_rows, 0, look_up),
    Load { undo: deregister, ..load("register", Program::has_all_rows, 4, register) },
];

const fn load(
    name: &'static str,
    applies: fn(&Program) -> bool,
    connections: usize,
    run: Run,
) -> Load {
    Load { name, applies, connections, run, undo: |_| Ok(()) }
}

impl Load {
    /// Returns the microseconds of CPU time of all processes for a piece of work, and the pieces a second.
    pub(super) fn measure(&self, system: &System, time: Duration) -> Result<[f64; 2]> {
        // Connecting doesn't count. For ZooKeeper it is a write.
        let mut pool = system.connect(&system.entries, self.connections)?;
        let measured = system.cpu_during(|| {
            let start = Instant::now();
            let count = (self.run)(system, &mut pool, time)?;
            let took = start.elapsed();
            // Work that a program puts off counts too.
            system.settle(time)?;
            Ok((count, took))
        });
        (self.undo)(system)?;
        let ((count, took), cpu) = measured.context(self.name)?;
        let all = cpu.iter().sum::<Duration>().as_secs_f64() * 1e6 / count;
        let rate = count / took.as_secs_f64();
        println!("   {}, {}: {all:.1} µs, {rate:.0} a second", self.name, system.program.name);
        Ok([all, rate])
    }
}

/// Writes what the loads read.
pub(super) fn fill(system: &System) -> Result<()> {
    let (mut pool, mut rng) = (system.connect(&system.entries, 64)?, new_values());
    run_on(&mut pool, Until::Count(KEYS), |number, connection| {
        let pairs = &pairs(number..number + 1, &mut rng, VALUE_SIZE);
        connection.encode(Operation::Write { pairs, are_new: true });
    })?;
    if system.program.has_all_rows() && system.program.set_up != SetUp::Plain {
        for (service, instances) in [("web", 100), ("db", 3)] {
            send(&mut pool, Until::Count(instances), |number, connection| {
                let body = registration(
                    &format!("{service}-{number}"),
                    service,
                    "HTTP GET /health: 200 OK",
                );
                let body = body.replace("10.1.2.3", &format!("10.1.2.{}", number + 1));
                system.request(&mut connection.out, "PUT", "/v1/catalog/register", body.as_bytes());
            })?;
        }
        wait_for_length(system, HEALTH, 100)?;
    }
    Ok(())
}

fn send(pool: &mut Pool, until: Until<'_>, build: impl FnMut(u64, &mut Connection)) -> Result<f64> {
    Ok(run_on(pool, until, build)?.requests as f64)
}

/// Sends a GET with the application's token.
fn read(system: &System, path: &str) -> Result<Value> {
    let mut pool = system.connect(&system.entries, 1)?;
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

/// Plain servers answer from their own state. The others have their default consistency.
fn get(system: &System, pool: &mut Pool, time: Duration) -> Result<f64> {
    let is_stale = system.program.set_up == SetUp::Plain;
    send(pool, Until::Time(time), |number, connection| {
        connection.encode(Operation::Read { key: &key(number % KEYS), is_stale });
    })
}

fn put(_: &System, pool: &mut Pool, time: Duration) -> Result<f64> {
    overwrite(pool, 1, time)
}

fn transactions(_: &System, pool: &mut Pool, time: Duration) -> Result<f64> {
    overwrite(pool, 8, time)
}

/// Gives so many keys new values with each request.
fn overwrite(pool: &mut Pool, count: u64, time: Duration) -> Result<f64> {
    let mut rng = new_values();
    send(pool, Until::Time(time), |number, connection| {
        let first = number % (KEYS / count) * count;
        let pairs = &pairs(first..first + count, &mut rng, VALUE_SIZE);
        connection.encode(Operation::Write { pairs, are_new: false });
    })
}

/// Writes the keys of a large state.
pub(super) fn write_many(system: &System, keys: u64) -> Result<()> {
    let (mut pool, mut rng) = (system.connect(&system.entries, 4)?, new_values());
    run_on(&mut pool, Until::Count(keys / PER_TRANSACTION), |number, connection| {
        let first = number * PER_TRANSACTION;
        let pairs = &pairs(first..first + PER_TRANSACTION, &mut rng, SIZE);
        connection.encode(Operation::Write { pairs, are_new: true });
    })?;
    system.settle(SETTLE_MAX)
}

/// Returns a source of values that no earlier load has written. A write that changes nothing can be cheaper.
pub(super) fn new_values() -> Rng {
    Rng::new(std::time::UNIX_EPOCH.elapsed().map_or(0, |it| it.subsec_nanos().into()))
}

/// Returns these keys, with new values of this size.
fn pairs(keys: std::ops::Range<u64>, rng: &mut Rng, size: usize) -> Vec<(String, Vec<u8>)> {
    keys.map(|number| (key(number), rng.value(size))).collect()
}

/// Each connection creates a session, acquires and releases a key with it, and destroys it, again and again.
fn sessions(system: &System, pool: &mut Pool, time: Duration) -> Result<f64> {
    let create = |pool: &mut Pool, at: usize| {
        system.request(
            &mut pool.connections[at].out,
            "PUT",
            "/v1/session/create",
            br#"{"TTL":"30s"}"#,
        );
        pool.send(at)
    };
    let (connections, start) = (pool.connections.len(), Instant::now());
    (0..connections).try_for_each(|at| create(pool, at))?;
    // The paths that each connection has yet to send in its cycle, the next one last.
    let mut remaining = vec![Vec::new(); connections];
    let (mut running, mut cycles) = (connections, 0.0);
    while running > 0 {
        pool.receive(1, |pool, at| {
            let response = std::mem::take(&mut pool.connections[at].response);
            response.expect_success()?;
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

fn health(system: &System, pool: &mut Pool, time: Duration) -> Result<f64> {
    send(pool, Until::Time(time), |_, connection| {
        system.request(&mut connection.out, "GET", HEALTH, b"");
    })
}

fn look_up(system: &System, _: &mut Pool, time: Duration) -> Result<f64> {
    let question = dns::question(&["db", "service", "consul"], dns::A);
    Ok(dns::load(system.cluster.agents[CLIENT].spec.dns(), &question, time)? * time.as_secs_f64())
}

/// Registers services with a check at the agent, and waits until the catalog has them.
fn register(system: &System, pool: &mut Pool, _: Duration) -> Result<f64> {
    let count = send(pool, Until::Count(SERVICES), |number, connection| {
        let body = json!({"ID": format!("app-{number}"), "Name": "app", "Port": 80, "Check": {"TTL": "1h"}});
        let path = "/v1/agent/service/register";
        system.request(&mut connection.out, "PUT", path, body.to_string().as_bytes());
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
    write_many(system, SNAPSHOT_KEYS)?;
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
