//! The path that applications use: through a client agent, with TLS and a token. Ratios are to one plain server in the same run.
//!
//! The `agent` benchmarks ask a client agent of three servers, with TLS and ACLs. A ratio compares the CPU time of all
//! agents with that of one plain server, as the median of five alternating pairs.

mod churn;
mod costs;
mod large;
mod site;
mod starvation;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Result;

use self::site::Site;
use super::cluster::cost;
use super::connection::{Pool, request, succeed};
use super::load::{Until, run};
use super::process::Agent;
use super::services::{register, registration};
use super::table::{Measure, median};
use super::watchers::{expect_success, watch_from};
use super::{Benchmark, Setup};

/// The benchmarks through a client agent.
pub(super) const BENCHMARKS: &[Benchmark] = &[
    Benchmark {
        name: "agent",
        about: "through a client agent with TLS and ACLs: keys, health, watchers",
        measure: requests,
    },
    Benchmark {
        name: "agent-large",
        about: "the same path with a prefix of 2,000 keys, 10,000 instances and lists of 47 MB",
        measure: large::large,
    },
    Benchmark {
        name: "agent-threads",
        about: "the share of the leader's event loop in the reads of agents",
        measure: costs::threads,
    },
    Benchmark { name: "agent-rest", about: "the CPU time of idle agents", measure: costs::rest },
    Benchmark {
        name: "starvation",
        about: "three minutes of pauses and busy cores: elections with and without the fast failover",
        measure: starvation::starvation,
    },
    Benchmark {
        name: "churn",
        about: "five minutes of 100 changes a second in a service that ten agents watch",
        measure: churn::churn,
    },
];

/// The loads at the agent and at the server alternate this often, so that other load on the machine affects both.
const ROUNDS: usize = 5;

const SMALL: &str = "/v1/health/service/small";
const LARGE: &str = "/v1/health/service/large";

/// Where requests go, and all agents that work for them.
#[derive(Clone, Copy)]
struct Path<'a> {
    entry: SocketAddr,
    agents: &'a [&'a Agent],
}

/// What one change has cost.
struct Wake {
    /// The CPU time of each agent, in milliseconds.
    cpu: Vec<f64>,
    /// The bytes between all members, and those that client agents have received.
    bytes: (f64, f64),
}

fn requests(setup: &Setup) -> Result<Vec<Measure>> {
    let (site, server) = (Site::start(setup, 1)?, setup.agent()?);
    let (all, only) = (site.agents(), [&server]);
    let through = Path { entry: site.clients[0].address, agents: &all };
    let direct = Path { entry: server.address, agents: &only };
    for path in [through, direct] {
        fill(path.entry, "small", 100)?;
    }
    let mut measures = Vec::new();
    for (name, query, target) in
        [("health of 100 instances", "", 2.5), ("with ?cached", "?cached", 1.2)]
    {
        let load = |path: Path<'_>, query: &str| {
            let get = |_, out: &mut Vec<u8>| request(out, "GET", &format!("{SMALL}{query}"), b"");
            Ok(cost(path.agents.iter().copied(), path.entry, Duration::from_secs(1), get)?.0)
        };
        measures.extend(compare(name, "µs", target, || load(through, query), || load(direct, ""))?);
    }
    measures.extend(compare(
        "PUT, one connection",
        "µs",
        5.0,
        || lone_put(through),
        || lone_put(direct),
    )?);

    let mut bytes = Vec::new();
    let herd =
        |path: Path<'_>| wake(&site, path, (SMALL, 2_000), || change_check(path.entry, "small"));
    let at_agent = || {
        let woken = herd(through)?;
        bytes.push(woken.bytes.0 / 1e3);
        Ok(woken.cpu.iter().sum())
    };
    let name = "2,000 watchers, one change";
    measures.extend(compare(name, "ms", 1.3, at_agent, || Ok(herd(direct)?.cpu[0]))?);
    measures.push(Measure::at_most(format!("{name}: between members"), "kB", median(bytes), 50.0));
    Ok(measures.into_iter().map(|row| row.prefixed("agent")).collect())
}

/// Measures the CPU time of some work on both paths in turns.
fn compare(
    name: &str,
    unit: &'static str,
    target: f64,
    mut at_agent: impl FnMut() -> Result<f64>,
    mut at_server: impl FnMut() -> Result<f64>,
) -> Result<[Measure; 3]> {
    let pairs: Vec<_> =
        (0..ROUNDS).map(|_| Ok((at_agent()?, at_server()?))).collect::<Result<_>>()?;
    let of = |value: fn(&(f64, f64)) -> f64| median(pairs.iter().map(value).collect());
    Ok([
        Measure::info(format!("{name}: CPU"), unit, of(|pair| pair.0)),
        Measure::info(format!("{name}: CPU at a server"), unit, of(|pair| pair.1)),
        Measure::at_most(format!("{name}: ratio"), "×", of(|pair| pair.0 / pair.1), target),
    ])
}

/// Registers the instances of a service, each on its own node.
fn fill(address: SocketAddr, service: &str, count: u64) -> Result<()> {
    let each = |number, out: &mut Vec<u8>| {
        let body =
            registration(&format!("{service}-{number}"), service, "HTTP GET /health: 200 OK");
        request(out, "PUT", "/v1/catalog/register", body.as_bytes());
    };
    run(address, 32, Until::Count(count), each).map(drop)
}

fn change_check(address: SocketAddr, service: &str) -> Result<()> {
    register(address, &format!("{service}-7"), service, &format!("changed at {:?}", Instant::now()))
}

fn lone_put(path: Path<'_>) -> Result<f64> {
    const COUNT: u64 = 500;
    let put =
        |number, out: &mut Vec<u8>| request(out, "PUT", &format!("/v1/kv/lone/{number}"), b"value");
    let cpu = cpu_during(path.agents, || run(path.entry, 1, Until::Count(COUNT), put).map(drop))?;
    Ok(cpu.iter().sum::<f64>() * 1e3 / COUNT as f64)
}

/// Returns the CPU time of each agent for some work, in milliseconds.
fn cpu_during(agents: &[&Agent], work: impl FnOnce() -> Result<()>) -> Result<Vec<f64>> {
    let before: Vec<_> = agents.iter().map(|agent| agent.thread_times()).collect::<Result<_>>()?;
    work()?;
    let used = |(agent, before): (&&Agent, _)| Ok(agent.cpu_since(before)?.as_secs_f64() * 1e3);
    agents.iter().zip(&before).map(used).collect()
}

/// Sends blocking queries, makes a change, and reads all responses.
fn wake(
    site: &Site,
    path: Path<'_>,
    (list, count): (&str, usize),
    change: impl FnOnce() -> Result<()>,
) -> Result<Wake> {
    let mut pool = Pool::open(path.entry, count)?.discarding_bodies();
    // A repeated read subscribes, as the watchers of a running application have.
    succeed(path.entry, "GET", list, b"")?;
    let index = succeed(path.entry, "GET", list, b"")?.index;
    path.agents.iter().try_for_each(|agent| agent.settle_briefly())?;
    let before = site.traffic()?;
    let cpu = cpu_during(path.agents, || {
        (0..count).try_for_each(|at| watch_from(&mut pool, at, list, index))?;
        // The last agent is the one that has the connections.
        path.agents.last().map_or(Ok(()), |agent| agent.settle_briefly())?;
        change()?;
        pool.receive(count, |pool, at| expect_success(&pool.connections[at]))
    })?;
    Ok(Wake { cpu, bytes: site.traffic()?.since(&before) })
}
