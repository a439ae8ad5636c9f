//! The start with the longest log, which the checkpoint interval bounds.
//!
//! The file names are those of `docs/internals/data-directory.md`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};

use super::Setup;
use super::connection::request;
use super::kv::key;
use super::load::{Until, run};
use super::million::{KEYS, SIZE};
use super::process::Agent;
use super::random::Rng;
use super::table::Measure;

const CONNECTIONS: usize = 64;

/// Kills the server while it writes a checkpoint, when the log to replay is longest, and starts it again.
pub(super) fn restart(setup: &Setup, agent: &mut Agent) -> Result<Measure> {
    agent.settle()?;
    let mut rng = Rng::new(10);
    let value = rng.value(SIZE);
    write_until_checkpoint(agent, |_, out| {
        request(out, "PUT", &format!("/v1/kv/{}", key(rng.below(KEYS))), &value);
    })?;
    agent.kill();
    let is_longest = agent.raft_folder().join("checkpoint.tmp").exists();
    agent.restart(setup)?;
    let took = if is_longest { agent.ready_after.as_secs_f64() } else { f64::NAN };
    Ok(Measure::at_most("start to first write, longest log", "s", took, 3.0))
}

/// Sends requests until the server begins a checkpoint.
fn write_until_checkpoint(agent: &Agent, build: impl FnMut(u64, &mut Vec<u8>)) -> Result<()> {
    // Consul 0.7.1 has neither segments nor checkpoints.
    let stop = AtomicBool::new(files(agent, "log-")?.is_empty());
    let before = files(agent, "checkpoint")?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed)
                && files(agent, "checkpoint").is_ok_and(|now| now == before)
            {
                std::thread::sleep(Duration::from_millis(10));
            }
            stop.store(true, Ordering::Relaxed);
        });
        let report = run(agent.address, CONNECTIONS, Until::Stopped(&stop), build);
        stop.store(true, Ordering::Relaxed);
        report.map(drop)
    })
}

/// Returns the sorted names in `raft/` that begin with `prefix`.
fn files(agent: &Agent, prefix: &str) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in agent.raft_folder().read_dir().context("listing the Raft directory")? {
        names.extend(entry?.file_name().into_string().ok().filter(|name| name.starts_with(prefix)));
    }
    names.sort();
    Ok(names)
}
