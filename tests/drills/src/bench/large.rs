//! A large datacenter: one server at three sizes of the catalog, then three servers at the largest.
//!
//! `large` grows a catalog to 100, 1,000 and 10,000 nodes. A figure's *slope* is its last value divided by its first.
//! Writes are the median of nine batches, which leaves out checkpoints.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use serde_json::json;

use super::Setup;
use super::cluster::Cluster;
use super::connection::{Pool, succeed};
use super::datacenter::{Instance, PER_SERVICE, instances, service_name};
use super::event_loop::LoopMetrics;
use super::load::{Until, run};
use super::probe::{self, SMALL_REQUEST_MAX};
use super::process::Agent;
use super::table::{Limit, Measure, median, number};
use super::watchers::{expect_success, watch_from};

const NODES: [u64; 3] = [100, 1_000, 10_000];
const SERVICES: &str = "/v1/catalog/services";
const WAITERS: usize = 40;

/// The target for the cost of a write at the largest size, relative to the smallest.
const WRITE_SLOPE_MAX: f64 = 1.3;

pub(super) fn large(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = Agent::start(setup, json!({"performance": {"raft_multiplier": 1}}))?;
    let (mut writes, mut others) = (Vec::new(), Vec::new());
    let mut loaded = 0;
    for nodes in NODES {
        run(agent.address, 64, Until::Count(instances(nodes) - loaded), |at, out| {
            Instance::nth(loaded + at).register("passing", out);
        })?;
        loaded = instances(nodes);
        agent.settle()?;
        let mut rows = vec![Measure::info("memory", "MB", agent.memory()? / 1e6)];
        writes.push(write_costs(&agent, loaded)?);
        rows.extend(service_list(&agent)?);
        rows.extend(exact_wake_ups(&agent)?);
        rows.extend(beside_lists(&agent, setup.time)?);
        others.push(rows);
    }
    let mut rows = with_slopes(&writes, Limit::AtMost(WRITE_SLOPE_MAX));
    rows.extend(with_slopes(&others, Limit::None));
    let prefix = format!("{} nodes, 3 servers", number(NODES[2] as f64));
    rows.extend(in_cluster(setup, agent)?.into_iter().map(|row| row.prefixed(&prefix)));
    Ok(rows)
}

/// Lists each figure at all sizes, followed by its slope: the last value divided by the first. Counts have no slope.
fn with_slopes(sizes: &[Vec<Measure>], limit: Limit) -> Vec<Measure> {
    let mut rows = Vec::new();
    for (at, first) in sizes[0].iter().enumerate() {
        for (size, nodes) in sizes.iter().zip(NODES) {
            rows.push(size[at].clone().prefixed(&format!("{} nodes", number(nodes as f64))));
        }
        if !first.unit.is_empty() {
            let slope = sizes[sizes.len() - 1][at].value / first.value;
            rows.push(Measure {
                unit: "×",
                value: slope,
                limit,
                ..first.clone().prefixed("slope")
            });
        }
    }
    rows
}

/// Measures registrations and check changes in batches. Each batch is undone, so that the catalog keeps its size.
fn write_costs(agent: &Agent, instances: u64) -> Result<Vec<Measure>> {
    const BATCHES: u64 = 9;
    const BATCH: u64 = 320;
    /// A prime, so that a batch is spread over the catalog and has no instance twice.
    const STRIDE: u64 = 7919;
    let (mut registrations, mut changes) = (Vec::new(), Vec::new());
    for batch in 0..BATCHES {
        let cost = |build: fn(Instance, &mut Vec<u8>)| -> Result<f64> {
            let (_, cpu) = agent.cpu_during(|| {
                run(agent.address, 16, Until::Count(BATCH), |at, out| {
                    build(Instance::nth((batch * BATCH + at) * STRIDE % instances), out);
                })
            })?;
            Ok(cpu.as_secs_f64() * 1e6 / BATCH as f64)
        };
        agent.settle_briefly()?;
        registrations.push(cost(|instance, out| instance.sibling().register("passing", out))?);
        cost(|instance, out| instance.sibling().deregister(out))?;
        changes.push(cost(|instance, out| instance.register("critical", out))?);
        cost(|instance, out| instance.register("passing", out))?;
    }
    Ok(vec![
        Measure::info("register an instance: CPU", "µs", median(registrations)),
        Measure::info("change a check: CPU", "µs", median(changes)),
    ])
}

/// Sends one request and returns its latency in milliseconds.
fn send(agent: &Agent, build: impl Fn(&mut Vec<u8>)) -> Result<f64> {
    Ok(run(agent.address, 1, Until::Count(1), |_, out| build(out))?.latency(1.0) / 1e3)
}

/// The effect of a new service on clients that wait for the list of services, in milliseconds.
struct WakeUp {
    put: f64,
    last_response: f64,
    cpu: f64,
    /// The CPU time of the first read after the previous change of the list.
    first_read_cpu: f64,
}

fn wake_up(agent: &Agent, waiters: usize) -> Result<WakeUp> {
    let instance = Instance::of_new_service();
    send(agent, |out| instance.deregister(out))?;
    let mut pool = Pool::open(agent.address, waiters)?.discarding_bodies();
    agent.settle_briefly()?;
    let (_, first_read) = agent.cpu_during(|| pool.exchange("GET", SERVICES, b""))?;
    expect_success(&pool.connections[0])?;
    let index = pool.connections[0].response.index;
    for at in 0..waiters {
        watch_from(&mut pool, at, SERVICES, index)?;
    }
    agent.settle_briefly()?;
    let ((put, last), cpu) = agent.cpu_during(|| {
        std::thread::scope(|scope| {
            let start = Instant::now();
            let writer = scope.spawn(|| send(agent, |out| instance.register("passing", out)));
            pool.receive(waiters, |pool, at| expect_success(&pool.connections[at]))?;
            let last = start.elapsed();
            Ok((writer.join().map_err(|_| anyhow!("the writer panicked"))??, last))
        })
    })?;
    let [last_response, cpu, first_read_cpu] =
        [last, cpu, first_read].map(|time| time.as_secs_f64() * 1e3);
    Ok(WakeUp { put, last_response, cpu, first_read_cpu })
}

fn wake_ups(agent: &Agent, waiters: usize) -> Result<Vec<WakeUp>> {
    (0..3).map(|_| wake_up(agent, waiters)).collect()
}

fn median_of(rounds: &[WakeUp], part: fn(&WakeUp) -> f64) -> f64 {
    median(rounds.iter().map(part).collect())
}

fn wake_up_latencies(rounds: &[WakeUp]) -> Vec<Measure> {
    let put = median_of(rounds, |round| round.put);
    let last = median_of(rounds, |round| round.last_response);
    vec![
        Measure::at_most("40 wait for the services: registration", "ms", put, SMALL_REQUEST_MAX),
        Measure::at_most("40 wait for the services: last response", "ms", last, 300.0),
    ]
}

fn service_list(agent: &Agent) -> Result<Vec<Measure>> {
    let (one, many) = (wake_ups(agent, 1)?, wake_ups(agent, WAITERS)?);
    let first = median_of(&many, |round| round.first_read_cpu);
    let others = median_of(&many, |round| round.cpu) - median_of(&one, |round| round.cpu);
    let each = others * 1e3 / (WAITERS - 1) as f64;
    let mut rows = wake_up_latencies(&many);
    rows.extend([
        Measure::at_most("list of services: CPU of the first read", "ms", first, 2.0),
        Measure::at_most("list of services: CPU of each further waiter", "µs", each, 50.0),
    ]);
    Ok(rows)
}

/// Changes a check while 100 clients wait for its service and 5,000 for 16 other services of the same node.
fn exact_wake_ups(agent: &Agent) -> Result<Vec<Measure>> {
    const AFFECTED: usize = 100;
    const ALL: usize = 5_100;
    let mut queries = Vec::new();
    for service in 0..=16 {
        let path = format!("/v1/health/service/{}", service_name(service));
        queries.push((succeed(agent.address, "GET", &path, b"")?.index, path));
    }
    let mut pool = Pool::open(agent.address, ALL)?.discarding_bodies();
    for at in 0..ALL {
        let (index, path) = &queries[if at < AFFECTED { 0 } else { 1 + at % (queries.len() - 1) }];
        watch_from(&mut pool, at, path, *index)?;
    }
    agent.settle_briefly()?;
    let instance = Instance::nth(PER_SERVICE - 1);
    let (mut affected, mut others) = (0.0, 0.0);
    let mut count = |pool: &mut Pool, at: usize| {
        *(if at < AFFECTED { &mut affected } else { &mut others }) += 1.0;
        expect_success(&pool.connections[at])
    };
    let ((), cpu) = agent.cpu_during(|| {
        send(agent, |out| instance.register("critical", out))?;
        pool.drain(&mut count)?;
        loop {
            agent.settle_briefly()?;
            if pool.drain(&mut count)? == 0 {
                return Ok(());
            }
        }
    })?;
    drop(pool);
    agent.settle_briefly()?;
    send(agent, |out| instance.register("passing", out))?;
    Ok(vec![
        Measure::at_least("5,100 waiters: woken of the 100 affected", "", affected, 100.0),
        Measure::at_most("5,100 waiters: woken of the 5,000 others", "", others, 0.0),
        Measure::info("5,100 waiters: CPU of the change", "ms", cpu.as_secs_f64() * 1e3),
    ])
}

/// Measures small requests while ten clients read the longest lists of the catalog.
fn beside_lists(agent: &Agent, time: Duration) -> Result<Vec<Measure>> {
    const NAME: &str = "10 clients list the catalog";
    let mut paths = vec!["/v1/health/state/passing", "/v1/health/state/any", "/v1/catalog/nodes"];
    paths.resize(10, SERVICES);
    agent.settle_briefly()?;
    let metrics = LoopMetrics::scrape(agent.address);
    let mut failed = 0;
    let latencies = probe::beside(agent.address, || {
        failed = probe::list(agent.address, &paths, time)?;
        Ok(())
    })?;
    let mut rows = latencies.measures(NAME, SMALL_REQUEST_MAX).to_vec();
    rows.push(Measure::at_most(format!("{NAME}: failed lists"), "", failed as f64, 0.0));
    rows.extend(metrics.measures_since(agent.address, NAME));
    Ok(rows)
}

/// Repeats the loads that can cost the leadership, which a single server never loses.
fn in_cluster(setup: &Setup, first: Agent) -> Result<Vec<Measure>> {
    let cluster = Cluster::around(setup, first)?;
    let elections = |name: &str, before: f64| -> Result<Measure> {
        Ok(Measure::at_most(format!("{name}: elections"), "", cluster.term()? - before, 0.0))
    };
    let term = cluster.term()?;
    // Requests fail when the leader is lost. That misses the targets, but the other rows stay valid.
    let rounds =
        wake_ups(cluster.leading()?, WAITERS).inspect_err(|error| println!("   {error:#}"));
    let mut rows = wake_up_latencies(&rounds.unwrap_or_default());
    rows.push(elections("40 wait for the services", term)?);
    let term = cluster.term()?;
    rows.extend(beside_lists(cluster.leading()?, setup.time)?);
    rows.push(elections("10 clients list the catalog", term)?);
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slope_compares_the_largest_size_with_the_smallest() {
        let sizes = [10.0, 50.0, 20.0].map(|value| vec![Measure::info("write", "µs", value)]);
        let rows = with_slopes(&sizes, Limit::AtMost(1.3));
        assert_eq!(rows[1], Measure::info("1,000 nodes: write", "µs", 50.0));
        assert_eq!(rows[3..], [Measure::at_most("slope: write", "×", 2.0, 1.3)]);
    }
}
