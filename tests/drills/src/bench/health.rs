//! `consul health` and the scrapes of `/v1/health/metrics`, on the largest catalog of `large`.
//!
//! `health-report` takes the median of five runs of `consul health` on the largest catalog, with every 37th instance
//! critical.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::Setup;
use super::cluster::Cluster;
use super::datacenter::{Instance, instances};
use super::load::{Until, run};
use super::probe::{self, SMALL_REQUEST_MAX};
use super::process::Agent;
use super::table::{Measure, median};

const NODES: u64 = 10_000;
const METRICS: &str = "/v1/health/metrics";

/// The distance between failing instances. Every service has some.
const FAILING_STRIDE: u64 = 37;

pub(super) fn health(setup: &Setup) -> Result<Vec<Measure>> {
    let first = Agent::start(setup, serde_json::json!({"performance": {"raft_multiplier": 1}}))?;
    run(first.address, 64, Until::Count(instances(NODES)), |at, out| {
        let status = if at.is_multiple_of(FAILING_STRIDE) { "critical" } else { "passing" };
        Instance::nth(at).register(status, out);
    })?;
    // Each node of a real datacenter has a check of its own.
    run(first.address, 64, Until::Count(NODES), Instance::register_node_check)?;
    first.settle()?;
    let mut rows = Vec::from_iter(measure(setup, &first)?.map(|row| row.prefixed("server")));
    let cluster = Cluster::around(setup, first)?;
    let client = cluster.client_agent(setup)?;
    rows.extend(measure(setup, &client)?.map(|row| row.prefixed("client agent")));
    Ok(rows)
}

fn measure(setup: &Setup, agent: &Agent) -> Result<impl Iterator<Item = Measure> + use<>> {
    let scrape = |path: &str| -> Result<()> {
        ensure!(probe::list(agent.address, &[path], Duration::ZERO)? == 0, "{path} has failed");
        Ok(())
    };
    let (mut commands, mut scrapes) = (Vec::new(), Vec::new());
    for _ in 0..5 {
        let start = Instant::now();
        let mut command = Command::new(&setup.program);
        command.args(["health", &format!("-http-addr={}", agent.address)]).stdout(Stdio::null());
        ensure!(command.status()?.success(), "consul health has failed");
        commands.push(start.elapsed().as_secs_f64() * 1e3);
        let ((), cpu) = agent.cpu_during(|| scrape(&format!("{METRICS}?instances=false")))?;
        scrapes.push(cpu.as_secs_f64() * 1e3);
    }
    agent.settle_briefly()?;
    agent.reset_peak()?;
    let (before, start) = (agent.peak()?, Instant::now());
    let latencies = probe::beside(agent.address, || scrape(METRICS))?;
    let rows = [
        Measure::at_most("consul health", "ms", median(commands), 300.0),
        Measure::at_most("scrape without instances: CPU", "ms", median(scrapes), 50.0),
        Measure::info("scrape with instances", "s", start.elapsed().as_secs_f64()),
        Measure::at_most(
            "scrape with instances: more memory",
            "MB",
            (agent.peak()? - before) / 1e6,
            32.0,
        ),
    ];
    Ok(rows.into_iter().chain(latencies.measures("scrape with instances", SMALL_REQUEST_MAX)))
}
