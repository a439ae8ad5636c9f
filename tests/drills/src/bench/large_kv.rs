//! One server with a million keys of 256 B, loaded once: listings, a restore, a restart, and a tree deletion.
//!
//! It polls memory until that meets its target, for at most a minute. A start is measured with the longest log and a
//! warm page cache.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::connection::{once, succeed};
use super::event_loop::LoopMetrics;
use super::kv::key;
use super::million::{KEYS, MEGABYTE, loaded, save_once};
use super::probe::{self, SMALL_REQUEST_MAX};
use super::process::Agent;
use super::table::Measure;
use super::{Setup, checkpoints};

const TREE: &str = "/v1/kv/load/?recurse";

/// The time in which a server must return unused memory.
const RELEASE_MAX: Duration = Duration::from_secs(60);

pub(super) fn large_kv(setup: &Setup) -> Result<Vec<Measure>> {
    let empty = setup.agent()?.memory()?;
    let mut agent = loaded(setup)?;
    let resting = agent.memory()?;
    let mut rows = listings(&agent, resting)?;
    // The state that is kept for an undo would hold the keys in memory after their deletion.
    agent.put("/v1/snapshot?no-undo", &save_once(&agent)?.0)?;
    rows.push(memory_after(&agent, "a restore", resting * 1.2)?);
    rows.push(checkpoints::restart(setup, &mut agent)?);
    rows.extend(deletion(&agent)?);
    // The same allowance as after a restore: a fifth of the state that was dropped.
    rows.push(memory_after(&agent, "the deletion", empty + resting * 0.2)?);
    Ok(rows.into_iter().map(|row| row.prefixed("1 million keys")).collect())
}

fn listings(agent: &Agent, resting: f64) -> Result<Vec<Measure>> {
    const FOUR: &str = "4 clients with ?recurse";
    let list = |paths: &[&str]| {
        ensure!(probe::list(agent.address, paths)? == 0, "GET {TREE} failed");
        Ok(())
    };
    agent.reset_peak()?;
    let start = Instant::now();
    list(&[TREE])?;
    let above = (agent.peak()? - resting) / MEGABYTE;
    let mut rows = vec![
        Measure::info("?recurse", "s", start.elapsed().as_secs_f64()),
        Measure::at_most("?recurse: peak memory above resting", "MB", above, 32.0),
    ];
    let metrics = LoopMetrics::scrape(agent.address);
    let latencies = probe::beside(agent.address, || list(&[TREE; 4]))?;
    rows.extend(latencies.measures(FOUR, SMALL_REQUEST_MAX));
    rows.extend(metrics.measures_since(agent.address, FOUR));
    rows.push(memory_after(agent, "the listings", resting * 1.05)?);
    Ok(rows)
}

fn deletion(agent: &Agent) -> Result<Vec<Measure>> {
    const NAME: &str = "tree deletion";
    let metrics = LoopMetrics::scrape(agent.address);
    let latencies = probe::beside(agent.address, || {
        succeed(agent.address, "DELETE", TREE, b"")?;
        // The old rows may be freed after the response.
        std::thread::sleep(Duration::from_secs(1));
        Ok(())
    })?;
    let last = once(agent.address, "GET", &format!("/v1/kv/{}", key(KEYS - 1)), b"")?;
    ensure!(last.status == 404, "unexpected response for a deleted key: {}", last.shown());
    Ok([latencies.measures(NAME, 1000.0), metrics.measures_since(agent.address, NAME)].concat())
}

/// Waits until the memory is at most `limit` bytes, or for [`RELEASE_MAX`].
fn memory_after(agent: &Agent, work: &str, limit: f64) -> Result<Measure> {
    let start = Instant::now();
    let mut memory = agent.memory()?;
    while memory > limit && start.elapsed() < RELEASE_MAX {
        std::thread::sleep(Duration::from_millis(250));
        memory = agent.memory()?;
    }
    Ok(Measure::at_most(format!("memory after {work}"), "MB", memory / MEGABYTE, limit / MEGABYTE))
}
