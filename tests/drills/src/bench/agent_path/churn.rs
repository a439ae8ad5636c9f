//! Constant changes of a large service that agents watch, while one of them takes nothing.
//!
//! `churn` measures the growth of memory during five minutes of 100 changes a second, with 100 watchers and one stopped
//! agent.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::Signal;

use super::site::Site;
use super::{LARGE, fill};
use crate::bench::Setup;
use crate::bench::connection::{Pool, request, succeed};
use crate::bench::process::Agent;
use crate::bench::services::registration;
use crate::bench::table::Measure;
use crate::bench::watchers::{expect_success, watch_from};

const INSTANCES: u64 = 10_000;
const AGENTS: usize = 10;
const WATCHERS: usize = 10;
const MINUTE: Duration = Duration::from_secs(60);
const MINUTES: u32 = 5;

/// Changes are sent in bursts of this size, ten times a second.
const BURST: usize = 10;

pub(in crate::bench) fn churn(setup: &Setup) -> Result<Vec<Measure>> {
    let site = Site::start(setup, AGENTS)?;
    let leader = site.cluster.address(true)?;
    fill(leader, "large", INSTANCES)?;
    let mut pools = Vec::new();
    for agent in &site.clients {
        let mut pool = Pool::open(agent.address, WATCHERS)?.discarding_bodies();
        let index = succeed(agent.address, "GET", LARGE, b"")?.index;
        (0..WATCHERS).try_for_each(|at| watch_from(&mut pool, at, LARGE, index))?;
        agent.settle_briefly()?;
        pools.push(pool);
    }
    site.clients[0].signal(Signal::STOP)?;
    let (agents, start) = (site.agents(), Instant::now());
    let (peaks, changes, answers) = std::thread::scope(|scope| {
        let writer = scope.spawn(move || write(leader, start));
        let agents = &agents;
        let minutes =
            move || (1..=MINUTES).map(|it| peaks_until(agents, start + MINUTE * it)).collect();
        let (peaks, answers) = (scope.spawn(minutes), watch(&mut pools[1..], start));
        let peaks: Result<Vec<_>> = peaks.join().ok().context("the sampler has panicked")?;
        anyhow::Ok((peaks?, writer.join().ok().context("the writer has panicked")??, answers?))
    })?;
    let growth = |at: usize| {
        peaks[1..].iter().map(|later| later[at] / peaks[0][at] - 1.0).fold(0.0, f64::max)
    };
    let worst = |range: std::ops::Range<usize>| range.map(growth).fold(0.0, f64::max) * 100.0;
    let (servers, seconds) = (site.cluster.servers.len(), (MINUTE * MINUTES).as_secs_f64());
    let rows = [
        Measure::at_least("changes", "/s", changes / seconds, 95.0),
        Measure::info("responses to watchers", "/s", answers / seconds),
        Measure::at_most("growth of a server after the first minute", "%", worst(0..servers), 10.0),
        Measure::at_most(
            "growth of a client agent after it",
            "%",
            worst(servers..agents.len()),
            10.0,
        ),
    ];
    Ok(rows.into_iter().map(|row| row.prefixed("churn")).collect())
}

/// Returns the peak memory of each agent from now until then.
fn peaks_until(agents: &[&Agent], end: Instant) -> Result<Vec<f64>> {
    agents.iter().try_for_each(|agent| agent.reset_peak())?;
    std::thread::sleep(end.saturating_duration_since(Instant::now()));
    agents.iter().map(|agent| agent.peak()).collect()
}

/// Changes one check after the other, and returns how many.
fn write(leader: std::net::SocketAddr, start: Instant) -> Result<f64> {
    let (mut pool, mut count) = (Pool::open(leader, BURST)?, 0);
    while start.elapsed() < MINUTE * MINUTES {
        for at in 0..BURST {
            let body = registration(
                &format!("large-{}", count % INSTANCES),
                "large",
                &format!("change {count:017}"),
            );
            request(&mut pool.connections[at].out, "PUT", "/v1/catalog/register", body.as_bytes());
            pool.send(at)?;
            count += 1;
        }
        pool.receive(BURST, |pool, at| expect_success(&pool.connections[at]))?;
        std::thread::sleep(Duration::from_millis(count * 10).saturating_sub(start.elapsed()));
    }
    Ok(count as f64)
}

/// Asks again after each response, and returns the number of responses.
fn watch(pools: &mut [Pool], start: Instant) -> Result<f64> {
    let mut count = 0;
    while start.elapsed() < MINUTE * MINUTES {
        for pool in &mut *pools {
            count += pool.poll(Duration::from_millis(1), |pool, at| {
                expect_success(&pool.connections[at])?;
                watch_from(pool, at, LARGE, pool.connections[at].response.index)
            })?;
        }
    }
    Ok(count as f64)
}
