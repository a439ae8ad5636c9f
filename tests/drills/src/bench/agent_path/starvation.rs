//! The elections that a busy machine causes.
//!
//! `starvation` counts the elections with the fast failover and with `raft_multiplier` 5, under the same pauses and
//! busy cores.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::process::{Signal, setpriority_process};
use serde_json::json;

use crate::bench::Setup;
use crate::bench::cluster::Cluster;
use crate::bench::random::Rng;
use crate::bench::table::Measure;

/// The duration of each kind of disturbance.
const PHASE: Duration = Duration::from_secs(60);

/// Disturbs a cluster with the fast failover and one without it at the same time, and counts their elections.
pub(in crate::bench) fn starvation(setup: &Setup) -> Result<Vec<Measure>> {
    let start = |performance| Cluster::start_with(setup, json!({"performance": performance}));
    let mut clusters = [start(json!({}))?, start(json!({"raft_multiplier": 5}))?];
    let mut rng = Rng::new(30);
    let pauses = || {
        let pause = Duration::from_millis(200 + rng.below(1_290));
        let leaders = [clusters[0].leading()?, clusters[1].leading()?];
        leaders.iter().try_for_each(|it| it.signal(Signal::STOP))?;
        sleep(pause);
        leaders.iter().try_for_each(|it| it.signal(Signal::CONT))?;
        sleep(Duration::from_millis(rng.below(3_000)));
        Ok(())
    };
    let mut rows = Vec::from(count_elections("pauses below 1.5 s", &clusters, 0, pauses)?);
    let rest = || {
        sleep(Duration::from_secs(1));
        Ok(())
    };
    rows.extend(count_elections("64 busy threads a core", &clusters, 64, rest)?);
    for server in clusters.iter().flat_map(|cluster| &cluster.servers) {
        // On Linux this is the priority of the main thread, which runs Raft.
        setpriority_process(Some(server.pid()?), 15)?;
    }
    rows.extend(count_elections(
        "16 busy threads a core, servers at nice 15",
        &clusters,
        16,
        rest,
    )?);
    // The delays of starved event loops are no result.
    clusters.iter_mut().flat_map(|it| &mut it.servers).for_each(|it| it.kill_at_once());
    Ok(rows)
}

/// Repeats `step` for a phase, while each cluster takes a few writes and so many threads for each core spin.
fn count_elections(
    name: &str,
    clusters: &[Cluster; 2],
    spinners: usize,
    mut step: impl FnMut() -> Result<()>,
) -> Result<[Measure; 2]> {
    let before = [clusters[0].term()?, clusters[1].term()?];
    let (start, ends) = (Instant::now(), AtomicBool::new(false));
    scope(|scope| {
        for _ in 0..spinners * std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while !ends.load(Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let write = |cluster: &Cluster| {
            let mut written = 0;
            while !ends.load(Relaxed) {
                written += u32::from(cluster.servers[0].put("/v1/kv/probe", b"").is_ok());
                sleep(Duration::from_millis(700));
            }
            written
        };
        let writers = clusters.each_ref().map(|cluster| scope.spawn(move || write(cluster)));
        let steps = std::iter::repeat_with(&mut step);
        let outcome: Result<()> =
            steps.take_while(|it| it.is_err() || start.elapsed() < PHASE).collect();
        ends.store(true, Relaxed);
        ensure!(writers.into_iter().all(|it| it.join().is_ok_and(|n| n > 0)), "no write succeeded");
        outcome
    })?;
    let [fast, slow] = [clusters[0].term()? - before[0], clusters[1].term()? - before[1]];
    Ok([
        Measure::info(format!("{name}: elections with raft_multiplier 5"), "", slow),
        Measure::at_most(format!("{name}: elections by default"), "", fast, slow),
    ])
}
