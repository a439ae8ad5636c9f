//! Our servers with HashiCorp's client agents: the pause of a takeover, and the servers' costs before and after it.
//!
//! `their-clients` measures the servers' CPU time and memory for the same six client agents before and after a
//! takeover, less their use at rest.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;

use super::connection::{Pool, request, succeed};
use super::kv::load_keys;
use super::load::{Until, run};
use super::process::{cpu_of, status_of};
use super::table::Measure;
use super::watchers::{expect_success, watch_from};
use super::{Benchmark, Setup};
use crate::takeover::Programs;
use crate::takeover::agent::Agent;
use crate::takeover::federation::Role;
use crate::takeover::load::Load;
use crate::takeover::operator::Operator;
use crate::takeover::site::{Layout, Site, Way, leader};

pub(super) const BENCHMARKS: &[Benchmark] = &[
    Benchmark {
        name: "takeover",
        about: "the pause of writes in a takeover; requires --original",
        measure: |setup| pause(setup, "takeover", 3.0, |_| Ok(())),
    },
    Benchmark {
        name: "takeover-large",
        about: "the same with 3,000 nodes and 100,000 keys; requires --original",
        measure: |setup| pause(setup, "takeover, 3,000 nodes and 100,000 keys", 15.0, fill),
    },
    Benchmark {
        name: "their-clients",
        about: "the servers' CPU and memory for HashiCorp's client agents; requires --original",
        measure: their_clients,
    },
];

/// The client agents of each program.
const CLIENTS: u8 = 6;

/// The passes over all clients until both routes must have occurred. HashiCorp's pick a new server every two to three minutes.
const PASSES_MAX: usize = 20;

/// The requests through each client agent.
const READS: u64 = 12_000;
const WRITES: u64 = 3_000;
const QUERIES: usize = 1_000;

const KEYS: u64 = 100;

fn with_site<T>(
    setup: &Setup,
    clients: u8,
    work: impl FnOnce(&mut Site<'_>) -> Result<T>,
) -> Result<T> {
    let hashicorp = setup.hashicorp.clone().context("--original must name HashiCorp's 1.x")?;
    let programs = Programs { hashicorp, ours: setup.program.clone() };
    let folder = tempfile::tempdir_in(&setup.scratch)?;
    work(&mut Site::start(
        &programs,
        folder.path(),
        Layout {
            subnet: 0,
            clients,
            has_tls: false,
            has_auto_encrypt: false,
            has_our_client: false,
            role: Role::Alone,
            way: Way::NewMachines,
        },
    )?)
}

fn pause(
    setup: &Setup,
    name: &str,
    limit: f64,
    prepare: fn(&Agent) -> Result<()>,
) -> Result<Vec<Measure>> {
    with_site(setup, 2, |site| {
        prepare(&site.old[leader(&site.old)?])?;
        let load = Load::start(site)?;
        Operator::new(site).take_over(None)?;
        let pause = load.check()?.pause.as_secs_f64();
        Ok(vec![Measure::at_most(format!("{name}: pause of writes"), "s", pause, limit)])
    })
}

/// Adds 3,000 nodes with five services and checks each, and 100,000 keys of 256 bytes.
pub(crate) fn fill(server: &Agent) -> Result<()> {
    run(server.http(), 32, Until::Count(15_000), |number, out| {
        let (node, service) = (number / 5, format!("service-{}", number % 500));
        let body = json!({
            "Node": format!("node-{node}"),
            "Address": format!("10.1.{}.{}", node / 250, node % 250 + 1),
            "Service": {"Service": service, "Tags": ["primary", "v1"], "Port": 8080},
            "Check": {"Name": service, "Status": "passing", "ServiceID": service},
        });
        request(out, "PUT", "/v1/catalog/register", body.to_string().as_bytes());
    })?;
    load_keys(server.http(), 100_032, 256, 1).map(drop)
}

fn their_clients(setup: &Setup) -> Result<Vec<Measure>> {
    with_site(setup, CLIENTS, |site| {
        // Memory comes first, since a process keeps what an earlier load has freed.
        let old_memory = query_memory(&site.old, &site.clients)?;
        let old = costs_by_route(&site.old, &site.clients, || Ok(()))?;
        Operator::new(site).take_over(None)?;
        let memory = query_memory(&site.new, &site.clients)?;
        let own_clients = site.start_our_clients(CLIENTS)?;
        let own = mean(&samples(&site.new, &own_clients)?);
        drop(own_clients);
        // After a takeover all clients call the same server, until they pick another.
        let new = costs_by_route(&site.new, &site.clients, || {
            succeed(site.new[0].http(), "POST", "/v1/operator/raft/transfer-leader", b"").map(drop)
        })?;
        let mut rows = Vec::new();
        for (at, method) in ["GET", "PUT"].into_iter().enumerate() {
            let own = own[at];
            rows.push(Measure::info("our servers through our clients", "µs", own).prefixed(method));
            for (route, name) in ["at the leader", "at a follower"].into_iter().enumerate() {
                let (old, new) = (old[route][at], new[route][at]);
                let costs = [
                    Measure::info("our servers", "µs", new),
                    Measure::info("HashiCorp's servers", "µs", old),
                    Measure::at_most("against HashiCorp's servers", "×", new / old, 0.25),
                    Measure::at_most("against our clients", "×", new / own, 1.5),
                ];
                rows.extend(costs.map(|row| row.prefixed(&format!("{method} {name}"))));
            }
        }
        rows.push(Measure::at_most("blocking query: memory of our servers", "kB", memory, 6.0));
        rows.push(Measure::info("blocking query: memory of HashiCorp's", "kB", old_memory));
        Ok(rows.into_iter().map(|row| row.prefixed("their clients")).collect())
    })
}

fn sum(servers: &[Agent], read: impl Fn(u32) -> Result<f64>) -> Result<f64> {
    servers.iter().map(|server| read(server.id())).sum()
}

/// The CPU time of all servers for a read and for a write, in microseconds.
type Cost = [f64; 2];

/// The cost of one client's requests.
struct Sample {
    cost: Cost,
    /// Whether the client has called a follower.
    is_forwarded: bool,
}

fn mean(samples: &[Sample]) -> Cost {
    [0, 1].map(|at| samples.iter().map(|it| it.cost[at]).sum::<f64>() / samples.len() as f64)
}

/// Returns the costs of clients that call the leader, and of those that call a follower. `change` runs between two passes.
fn costs_by_route(
    servers: &[Agent],
    clients: &[Agent],
    change: impl Fn() -> Result<()>,
) -> Result<[Cost; 2]> {
    let mut routes = [Vec::new(), Vec::new()];
    for _ in 0..PASSES_MAX {
        for sample in samples(servers, clients)? {
            routes[usize::from(sample.is_forwarded)].push(sample);
        }
        if routes.iter().all(|it| !it.is_empty()) {
            return Ok(routes.map(|it| mean(&it)));
        }
        change()?;
    }
    bail!("in {PASSES_MAX} passes, all clients have taken the same route")
}

/// Loads one client after another.
///
/// What the servers use at rest is subtracted: it would count for more the slower a client is.
fn samples(servers: &[Agent], clients: &[Agent]) -> Result<Vec<Sample>> {
    const REST: Duration = Duration::from_secs(5);
    let leader = leader(servers)?;
    let cpu =
        |servers| sum(servers, |id| Ok(cpu_of(&format!("/proc/{id}/stat"))?.as_secs_f64() * 1e6));
    let before = cpu(servers)?;
    sleep(REST);
    let at_rest = (cpu(servers)? - before) / REST.as_secs_f64();
    let cost = |client: &Agent, method: &str, body: &[u8], count: u64| -> Result<f64> {
        let (before, start) = (cpu(servers)?, Instant::now());
        run(client.http(), 64, Until::Count(count), |number, out| {
            request(out, method, &format!("/v1/kv/bench/{}", number % KEYS), body);
        })?;
        Ok((cpu(servers)? - before - at_rest * start.elapsed().as_secs_f64()) / count as f64)
    };
    let sample = |client| {
        let write = cost(client, "PUT", &[b'x'; 64], WRITES)?;
        let before = cpu(&servers[leader..=leader])?;
        let read = cost(client, "GET", b"", READS)?;
        let at_leader = (cpu(&servers[leader..=leader])? - before) / READS as f64;
        // A follower that forwards reads does more than half of the work, and otherwise none.
        Ok(Sample { cost: [read, write], is_forwarded: at_leader < 0.75 * read })
    };
    clients.iter().map(sample).collect()
}

/// Returns the growth of all servers for each blocking query that a client holds, in kilobytes.
fn query_memory(servers: &[Agent], clients: &[Agent]) -> Result<f64> {
    const KEY: &str = "/v1/kv/watched";
    const SETTLING: Duration = Duration::from_secs(4);
    let memory = || sum(servers, |id| status_of(id, "RssAnon:"));
    let change = |value| succeed(servers[0].http(), "PUT", KEY, value);
    change(b"before")?;
    sleep(SETTLING);
    let before = memory()?;
    let mut pools = Vec::new();
    for client in clients {
        let index = succeed(client.http(), "GET", KEY, b"")?.index;
        let mut pool = Pool::open(client.http(), QUERIES)?;
        for at in 0..QUERIES {
            watch_from(&mut pool, at, KEY, index)?;
            // Watchers arrive one by one; a burst would measure the queues.
            sleep(Duration::from_micros(500));
        }
        pools.push(pool);
    }
    sleep(SETTLING);
    let growth = memory()? - before;
    for pool in &mut pools {
        let returned = pool.drain(|pool, at| expect_success(&pool.connections[at]))?;
        ensure!(returned == 0, "{returned} queries have returned without a change");
    }
    change(b"after")?;
    for pool in &mut pools {
        pool.receive(QUERIES, |pool, at| expect_success(&pool.connections[at]))?;
    }
    Ok(growth / 1e3 / (QUERIES * clients.len()) as f64)
}
