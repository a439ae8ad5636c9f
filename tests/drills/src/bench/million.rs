//! Snapshot save and restore with a million keys.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::Setup;
use super::connection::{request, succeed};
use super::kv::{key, load_keys};
use super::load::{Report, Until, run};
use super::process::Agent;
use super::random::Rng;
use super::table::Measure;

pub(super) const KEYS: u64 = 1_000_000;
pub(super) const SIZE: usize = 256;
pub(super) const MEGABYTE: f64 = 1e6;
/// Enough writers to notice a pause of the server, few enough not to use both cores fully.
const WRITERS: usize = 4;

pub(super) fn loaded(setup: &Setup) -> Result<Agent> {
    let agent = setup.agent()?;
    load_keys(agent.address, KEYS, SIZE, 5)?;
    agent.settle()?;
    Ok(agent)
}

pub(super) fn save(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = loaded(setup)?;
    let (_, alone) = save_once(&agent)?;
    agent.settle()?;

    // Again under write load: first the speed of the writes alone, then during a save.
    let quiet = overwrite(&agent, Until::Time(setup.time))?;
    agent.settle()?;
    let resting = agent.memory()?;
    agent.reset_peak()?;
    let saved = AtomicBool::new(false);
    let busy = std::thread::scope(|scope| {
        let saver = scope.spawn(|| {
            let result = save_once(&agent);
            saved.store(true, Ordering::Relaxed);
            result
        });
        let report = overwrite(&agent, Until::Stopped(&saved));
        saver.join().map_err(|_| anyhow::anyhow!("the saver panicked"))??;
        report
    })?;
    let above = agent.peak()? - resting;
    let limit = 32.0 * MEGABYTE + 600.0 * busy.requests as f64;
    let throughput = busy.per_second() / quiet.per_second() * 100.0;
    Ok(vec![
        Measure::at_most("save, 1 million keys of 256 B", "s", alone.as_secs_f64(), 5.0),
        Measure::at_most(
            "save under writes: memory above resting",
            "MB",
            above / MEGABYTE,
            limit / MEGABYTE,
        ),
        Measure::at_most(
            "save under writes: longest gap between writes",
            "ms",
            busy.gap.as_secs_f64() * 1e3,
            50.0,
        )
        .with_ceiling(quiet.gap.as_secs_f64() * 1e3),
        Measure::at_least(
            "save under writes: speed of the writes, relative to no save",
            "%",
            throughput,
            50.0,
        ),
    ])
}

/// Overwrites random keys.
fn overwrite(agent: &Agent, until: Until) -> Result<Report> {
    let mut rng = Rng::new(8);
    run(agent.address, WRITERS, until, |_, out| {
        request(out, "PUT", &format!("/v1/kv/{}", key(rng.below(KEYS))), &rng.value(SIZE));
    })
}

/// Saves a snapshot and returns it with the time from the request to its last byte.
pub(super) fn save_once(agent: &Agent) -> Result<(Vec<u8>, Duration)> {
    let start = Instant::now();
    let response = succeed(agent.address, "GET", "/v1/snapshot", b"")?;
    let took = start.elapsed();
    Ok((response.into_body()?, took))
}

pub(super) fn restore(setup: &Setup) -> Result<Vec<Measure>> {
    let agent = loaded(setup)?;
    let (archive, _) = save_once(&agent)?;
    agent.put("/v1/kv/after-the-save", b"1")?;
    agent.settle()?;
    let resting = agent.memory()?;
    agent.reset_peak()?;
    let start = Instant::now();
    agent.put("/v1/snapshot", &archive)?;
    let took = start.elapsed();
    let peak = agent.peak()?;
    succeed(agent.address, "GET", &format!("/v1/kv/{}", key(KEYS - 1)), b"")
        .context("a restored key")?;
    if succeed(agent.address, "GET", "/v1/kv/after-the-save", b"").is_ok() {
        anyhow::bail!("the restore changed nothing");
    }
    Ok(vec![
        Measure::at_most("restore, 1 million keys of 256 B", "s", took.as_secs_f64(), 8.0),
        Measure::at_most(
            "restore: peak memory, against twice the state",
            "MB",
            peak / MEGABYTE,
            2.0 * resting / MEGABYTE,
        ),
    ])
}
