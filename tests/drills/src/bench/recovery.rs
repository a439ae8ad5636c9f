//! The jobs of a recovery, for a cluster with a backup. Each one's CPU time lasts until the servers are idle.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;

use super::Setup;
use super::connection::succeed;
use super::founder::Founder;
use super::kv::{key, load_keys};
use super::million::SIZE;
use super::process::{Agent, free_ports};
use super::table::Measure;

/// The keys in the last snapshot, and those that are written after it.
const KEYS: u64 = 200_000;
const CHANGES: u64 = 96_000;

fn measures(job: &str, took: Duration, agents: &[&Agent]) -> Result<[Measure; 2]> {
    agents.iter().try_for_each(|it| it.settle())?;
    let cpu = agents.iter().map(|it| it.cpu()).sum::<Result<Duration>>()?;
    Ok([
        Measure::info(job, "s", took.as_secs_f64()),
        Measure::info(format!("{job}: CPU"), "s", cpu.as_secs_f64()),
    ])
}

pub(super) fn run(setup: &Setup) -> Result<Vec<Measure>> {
    let folder = tempfile::tempdir_in(&setup.scratch)?;
    let [store, identity] =
        ["store", "recovery.key"].map(|it| folder.path().join(it).display().to_string());
    std::fs::create_dir(&store)?;
    let mut lost = Founder::start(setup, vec![format!("-backup={store}")])?;
    std::fs::rename(lost.agent.data_dir().join("recovery.key"), &identity)?;
    lost.open_keys()?;
    let (address, token) = (lost.agent.address, lost.token.clone());
    let snapshot = |words: &[&str]| {
        let mut command = harness::command(&setup.program);
        command.arg("snapshot").args(words).env("CONSUL_HTTP_ADDR", address.to_string());
        let ended = harness::output(command.env("CONSUL_HTTP_TOKEN", &token))?;
        ensure!(ended.code == 0, "snapshot {words:?}: {}", ended.err);
        Ok(())
    };
    load_keys(address, KEYS, SIZE, 5)?;
    snapshot(&["sync", "-snapshot"])?;
    load_keys(address, CHANGES, SIZE, 6)?;
    snapshot(&["sync"])?;
    let path = format!("/v1/kv/{}?raw", key(CHANGES - 1));
    let last = succeed(address, "GET", &path, b"")?.into_body()?;

    lost.agent.kill();
    lost.agent.restart(setup)?;
    let mut all = Vec::from(measures("restart", lost.agent.ready_after, &[&lost.agent])?);
    drop(lost);

    let (identity, start) = (format!("-identity={identity}"), Instant::now());
    snapshot(&["rehearse", &identity, &store])?;
    all.push(Measure::info("rehearsal", "s", start.elapsed().as_secs_f64()));

    let start = Instant::now();
    let flags = vec![format!("-restore={store}"), identity, "-assume-lost".to_owned()];
    let first = Founder::start(setup, flags)?;
    first.agent.put("/v1/kv/probe", b"")?;
    all.extend(measures("rebuild", start.elapsed(), &[&first.agent])?);
    ensure!(
        succeed(first.agent.address, "GET", &path, b"")?.body() == last,
        "the last write is lost"
    );

    let start = Instant::now();
    let join = |name| {
        let settings =
            json!({"server": true, "join_token": first.join_token()?, "ports": {"https": -1}});
        Agent::launch(setup, name, free_ports(), &settings)
    };
    let others = [join("s2")?, join("s3")?];
    for agent in &others {
        harness::retry(harness::TIMEOUT, "a new server", || {
            succeed(agent.address, "GET", "/v1/agent/ready", b"")
        })?;
    }
    all.extend(measures("two more servers", start.elapsed(), &others.each_ref())?);
    Ok(all)
}
