//! Sessions and locks while 64 clients write as fast as they can.
//!
//! Two sources write as fast as they can. A third renews 1,000 sessions with a TTL of 3 s, and takes locks. No session
//! may be lost. A latency counts from when the request was due, and its ceiling is the same percentile without bulk
//! writes. All agents share one disk, so a single stall can decide a run.

use std::net::{Ipv4Addr, SocketAddr};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use harness::{Cluster, ClusterConfig, Host};
use serde_json::{Value, json};

use super::Setup;
use super::connection::{Pool, request, succeed};
use super::event_loop::LoopMetrics;
use super::load::{Until, run};
use super::probe::SMALL_REQUEST_MAX;
use super::process::{READY_KEY, free_ports, settle};
use super::random::Rng;
use super::table::Measure;

const SERVERS: usize = 3;

/// The position of the client agent.
const CLIENT: usize = SERVERS;

const SESSIONS: usize = 1_000;

/// A session ends after twice its TTL, which is shorter than the load.
const SESSION: &[u8] = br#"{"TTL": "3s", "Behavior": "delete"}"#;

/// The time between two renewals. Each session is renewed every two seconds.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(2);

/// The time between two lock writes, and the number of sessions that take turns.
const LOCK_INTERVAL: Duration = Duration::from_millis(10);
const LOCKS: usize = 100;

/// The source address and the number of connections of the greedy and of the modest writer.
const WRITERS: [(Ipv4Addr, usize); 2] =
    [(Ipv4Addr::new(127, 0, 0, 2), 56), (Ipv4Addr::new(127, 0, 0, 3), 8)];

/// The most renewals, or lock writes, that wait for a response.
const OUTSTANDING_MAX: usize = 64;

/// The longest wait for responses after the end of a load.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn overload(setup: &Setup) -> Result<Vec<Measure>> {
    let cluster = start_cluster(setup)?;
    let addresses = cluster.addresses();
    let term = highest_term(&addresses[..SERVERS])?;
    let mut rows = Vec::new();
    for (size, bytes) in [("64 B", 64), ("128 KiB", 128 << 10)] {
        let value = Rng::new(8).value(bytes);
        for (agent, at) in [("leader", cluster.try_leader()?), ("client agent", CLIENT)] {
            let measures = measure(addresses[at], &value, setup.time * 2)?;
            let prefix = format!("overload, {size}, {agent}");
            rows.extend(measures.into_iter().map(|measure| measure.prefixed(&prefix)));
        }
    }
    let elections = highest_term(&addresses[..SERVERS])? - term;
    rows.push(Measure::at_most("overload: elections", "", elections, 0.0));
    for address in addresses {
        setup.collector.add(LoopMetrics::scrape(address));
    }
    Ok(rows)
}

/// Starts three plain servers and a client agent, and waits until that is idle.
fn start_cluster(setup: &Setup) -> Result<Cluster> {
    let host = |_| Host {
        address: Ipv4Addr::LOCALHOST,
        ports: free_ports(),
        command_prefix: Vec::new(),
        namespace: None,
    };
    let config = ClusterConfig::servers(SERVERS)
        .clients(1)
        .plain()
        .on_hosts((0..=CLIENT).map(host).collect())
        .running(vec![setup.program.clone(); CLIENT + 1])
        .below(setup.scratch.path())
        .with_on_servers(&json!({"session_ttl_min": "1s"}));
    let mut cluster = Cluster::new(&config);
    for agent in &mut cluster.agents {
        agent.spec = agent.spec.clone().with(&setup.settings());
        agent.try_start()?;
    }
    for agent in &mut cluster.agents {
        agent.wait_until_answers("PUT", READY_KEY)?;
    }
    cluster.wait_for_catalog(&Vec::from_iter(cluster.agents.iter().map(|agent| &*agent.spec.name)));
    settle(cluster.agents[CLIENT].process().id())?;
    Ok(cluster)
}

/// Returns the highest Raft term of any server.
fn highest_term(servers: &[SocketAddr]) -> Result<f64> {
    let mut highest = 0.0;
    for server in servers {
        let agent = get_json(*server, "/v1/agent/self")?;
        let term = agent["Stats"]["raft"]["term"].as_str().context("the term in /v1/agent/self")?;
        highest = f64::max(highest, term.parse()?);
    }
    Ok(highest)
}

fn get_json(address: SocketAddr, path: &str) -> Result<Value> {
    let body = succeed(address, "GET", path, b"")?.into_body()?;
    serde_json::from_slice(&body).with_context(|| format!("JSON of {path}"))
}

/// Runs one load. The latencies before it are the ceilings.
fn measure(address: SocketAddr, value: &[u8], time: Duration) -> Result<Vec<Measure>> {
    let for_all = Until::Count(SESSIONS as u64);
    run(address, 16, for_all, |_, out| request(out, "PUT", "/v1/session/create", SESSION))?;
    let ids = session_ids(address)?;
    ensure!(ids.len() == SESSIONS, "{} sessions exist before the load, not {SESSIONS}", ids.len());
    let idle = use_sessions(address, &ids, Duration::from_secs(2))?;
    let (loaded, [greedy, modest]) = thread::scope(|scope| {
        let writers = WRITERS.map(|(source, count)| {
            scope.spawn(move || write(Pool::open_from(source, address, count)?, value, time))
        });
        (use_sessions(address, &ids, time), writers.map(join))
    });
    let (loaded, greedy, modest) = (loaded?, greedy?, modest?);
    let lost = SESSIONS.saturating_sub(session_ids(address)?.len());
    let mut paths = ids.iter().map(|id| format!("/v1/session/destroy/{id}"));
    run(address, 16, for_all, |_, out| {
        request(out, "PUT", &paths.next().unwrap_or_default(), b"")
    })?;
    let accepted = greedy.accepted + modest.accepted;
    Ok(vec![
        Measure::at_most("renewals: p99", "ms", loaded.renewal, SMALL_REQUEST_MAX)
            .with_ceiling(idle.renewal),
        Measure::at_most("lock writes: p99", "ms", loaded.lock, SMALL_REQUEST_MAX)
            .with_ceiling(idle.lock),
        Measure::at_most("sessions lost", "", lost as f64, 0.0),
        Measure::info("bulk writes", "/s", accepted / time.as_secs_f64()),
        Measure::at_most("bulk writes that failed", "", greedy.failed + modest.failed, 0.0),
    ])
}

fn join<T>(thread: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    thread.join().map_err(|_| anyhow!("a client panicked"))?
}

fn session_ids(address: SocketAddr) -> Result<Vec<String>> {
    let sessions = get_json(address, "/v1/session/list")?;
    let ids =
        sessions.as_array().into_iter().flatten().filter_map(|session| session["ID"].as_str());
    Ok(ids.map(str::to_owned).collect())
}

/// The numbers of responses to bulk writes. A refusal with 429 is neither.
#[derive(Default)]
struct Responses {
    accepted: f64,
    failed: f64,
}

/// Repeats a write on each connection until `time` has passed. Ignores `Retry-After`, as a greedy client would.
fn write(mut pool: Pool, value: &[u8], time: Duration) -> Result<Responses> {
    let (start, count) = (Instant::now(), pool.connections.len());
    for at in 0..count {
        request(&mut pool.connections[at].out, "PUT", &format!("/v1/kv/bulk/{at}"), value);
        pool.send(at)?;
    }
    let mut responses = Responses::default();
    while let Some(left) = time.checked_sub(start.elapsed()) {
        pool.poll(left, |pool, at| {
            match pool.connections[at].response.status {
                200 => responses.accepted += 1.0,
                429 => {}
                _ => responses.failed += 1.0,
            }
            pool.send(at)
        })?;
    }
    pool.receive(count, |_, _| Ok(()))?;
    Ok(responses)
}

/// The 99th percentiles, in milliseconds.
struct Latencies {
    renewal: f64,
    lock: f64,
}

/// Renews the sessions, and acquires and releases locks with them.
fn use_sessions(address: SocketAddr, ids: &[String], time: Duration) -> Result<Latencies> {
    let renewal = |number: usize| format!("/v1/session/renew/{}", ids[number % SESSIONS]);
    let lock = |number: usize| {
        let (id, verb) = (&ids[number % LOCKS], ["acquire", "release"][number / LOCKS % 2]);
        format!("/v1/kv/locks/{id}?{verb}={id}")
    };
    thread::scope(|scope| {
        let renewals = scope.spawn(|| paced(address, RENEWAL_INTERVAL, time, renewal));
        let lock = paced(address, LOCK_INTERVAL, time, lock)?;
        Ok(Latencies { renewal: join(renewals)?, lock })
    })
}

/// Sends a PUT in each interval, and returns the 99th percentile of the latencies in milliseconds.
///
/// A latency counts from when the request was due, so that a stall counts for every request that it delays. That of a
/// failed request is infinite.
fn paced(
    address: SocketAddr,
    interval: Duration,
    time: Duration,
    path: impl Fn(usize) -> String,
) -> Result<f64> {
    let mut pool = Pool::open(address, OUTSTANDING_MAX)?;
    let mut free: Vec<usize> = (0..OUTSTANDING_MAX).collect();
    let start = Instant::now();
    let mut due = [start; OUTSTANDING_MAX];
    let (mut next, mut sent, mut latencies) = (start, 0, Vec::new());
    while next < start + time || latencies.len() < sent {
        ensure!(
            start.elapsed() < time + TIMEOUT,
            "responses are missing {TIMEOUT:?} after the load"
        );
        let mut wait = interval;
        if next < start + time
            && let Some(&at) = free.last()
        {
            wait = next.saturating_duration_since(Instant::now());
            if wait.is_zero() {
                free.pop();
                request(&mut pool.connections[at].out, "PUT", &path(sent), b"");
                pool.send(at)?;
                due[at] = next;
                next += interval;
                sent += 1;
            }
        }
        pool.poll(wait, |pool, at| {
            let is_ok = pool.connections[at].response.status == 200;
            latencies.push(if is_ok {
                due[at].elapsed().as_secs_f64() * 1e3
            } else {
                f64::INFINITY
            });
            free.push(at);
            Ok(())
        })?;
    }
    latencies.sort_by(f64::total_cmp);
    Ok(latencies[latencies.len() * 99 / 100])
}
