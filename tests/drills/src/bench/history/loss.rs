//! What the backup of snapshot agents loses: under constant writes, all servers and the uploading agent are killed, their
//! disks are deleted, and a new cluster is restored from the store.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::backup::Store;
use crate::bench::Setup;
use crate::bench::cluster::{Cluster, get_json};
use crate::bench::connection::succeed;
use crate::bench::kv::load_keys;
use crate::bench::process::Agent;
use crate::bench::random::Rng;

/// The keys that the cluster has before the backup starts.
const BASE_KEYS: u64 = 10_048;

/// The pause between two writes.
const PAUSE: Duration = Duration::from_millis(2);

/// The order of the failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disaster {
    /// The uploading agent and all servers die together.
    AtOnce,
    /// The servers die up to 12 s after the uploading agent, long before its lock is free.
    UploaderFirst,
}

/// Returns the time from the last restored write to the last acknowledged one.
pub(super) fn round(
    setup: &Setup,
    store: &Store,
    disaster: Disaster,
    rng: &mut Rng,
) -> Result<Duration> {
    let acknowledged = write_until_lost(setup, store, disaster, rng)?;
    let cluster = Cluster::start_with(setup, json!({}))?;
    let address = cluster.address(true)?;
    store.restore(address)?;
    succeed(address, "PUT", "/v1/kv/rebuilt", b"")?;

    let count = |prefix: &str| -> Result<Vec<serde_json::Value>> {
        let keys = get_json(address, &format!("/v1/kv/{prefix}?keys"))?;
        keys.as_array().cloned().context("a list of keys")
    };
    ensure!(count("load/")?.len() as u64 == BASE_KEYS, "keys of the base are missing");
    let keys = count("drill/")?;
    let is_without_hole = keys.iter().enumerate().all(|(number, found)| *found == key(number));
    ensure!(is_without_hole, "the restored writes have a hole");
    // The write whose response the disaster has cut off may be restored too.
    let restored = keys.len().min(acknowledged.len());
    let kept = restored.checked_sub(1).context("no write was restored")?;
    Ok(acknowledged[acknowledged.len() - 1] - acknowledged[kept])
}

fn key(number: usize) -> String {
    format!("drill/{number:08}")
}

/// Runs a cluster with two snapshot agents until the disaster. Returns when each write was acknowledged.
fn write_until_lost(
    setup: &Setup,
    store: &Store,
    disaster: Disaster,
    rng: &mut Rng,
) -> Result<Vec<Instant>> {
    let mut cluster = Cluster::start_with(setup, json!({}))?;
    let (leader, follower) = (cluster.address(true)?, cluster.address(false)?);
    load_keys(leader, BASE_KEYS, 100, rng.next())?;
    let uploader = store.start_agent(follower)?;
    store.wait_for(leader)?;
    let standby = store.start_agent(leader)?;
    let writer = std::thread::spawn(move || write(leader));
    std::thread::sleep(Duration::from_millis(3000 + rng.below(4000)));
    drop(uploader);
    if disaster == Disaster::UploaderFirst {
        std::thread::sleep(Duration::from_millis(rng.below(12_000)));
    }
    ensure!(!writer.is_finished(), "a write has failed before the disaster");
    // The standby would upload what it has read once the servers are gone, which would hide the loss.
    drop(standby);
    cluster.servers.iter_mut().for_each(Agent::kill_at_once);
    // This deletes the data directories.
    drop(cluster);
    writer.join().ok().context("the writer has panicked")
}

/// Writes one key after another until a write fails.
fn write(address: SocketAddr) -> Vec<Instant> {
    let mut acknowledged = Vec::new();
    while succeed(address, "PUT", &format!("/v1/kv/{}", key(acknowledged.len())), b"value").is_ok()
    {
        acknowledged.push(Instant::now());
        std::thread::sleep(PAUSE);
    }
    acknowledged
}
