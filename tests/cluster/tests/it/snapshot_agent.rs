//! Three snapshot agents share a directory while one of them, a server or the directory fails.

use std::fs::File;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use cluster::{Cluster, ClusterConfig, consul, program, wait_until};
use harness::Process;
use locks::Mutex;

/// The snapshot interval, and its tolerance: IDs come from the wall clock, but timers use the
/// monotonic clock.
const INTERVAL: Duration = Duration::from_secs(2);
const TOLERANCE: Duration = Duration::from_millis(50);

/// The number of snapshots to retain.
const RETAIN: usize = 5;

/// The timeout for a failover. The session expires within twice its TTL (30 s), the lock-delay is
/// 15 s, and the machine is busy with other tests.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(120);

/// A snapshot agent as a process.
struct SnapshotAgent(Process);

impl SnapshotAgent {
    fn start(cluster: &Cluster, index: usize, root: &Path) -> Self {
        let mut command = harness::command(program());
        command
            .args(["snapshot", "agent", "-interval=2s"])
            .arg(format!("-retain={RETAIN}"))
            .arg(format!("-http-addr={}", cluster.agents[index].spec.http()))
            .arg(format!("-local-path={}", root.join("store").display()))
            .current_dir(root);
        Self(Process::start(&mut command, root.join(format!("snapshot-agent-{index}.log"))))
    }

    fn log(&self) -> String {
        self.0.log()
    }

    /// Whether the agent is the leader, according to its log.
    fn is_leader(&self) -> bool {
        let log = self.log();
        let got = log.rfind("Obtained leadership");
        got.is_some() && got > log.rfind("Waiting to obtain leadership")
    }

    fn kill(&mut self) {
        self.0.kill();
    }
}

/// Polls the directory and records every snapshot ID that appears. Stops when dropped.
struct Watcher {
    seen: Arc<Mutex<Vec<u64>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<(), String>>>,
}

impl Watcher {
    fn start(dir: PathBuf) -> Self {
        let seen = Arc::<Mutex<Vec<u64>>>::default();
        let stop = Arc::<AtomicBool>::default();
        let (thread_seen, thread_stop) = (Arc::clone(&seen), Arc::clone(&stop));
        let thread = std::thread::spawn(move || {
            while !thread_stop.load(Ordering::Relaxed) {
                let present = ids(&dir);
                let mut seen = thread_seen.lock();
                for id in &present {
                    if !seen.contains(id) {
                        seen.push(*id);
                    }
                }
                seen.sort_unstable();
                // Rotation must delete the oldest snapshots first.
                let kept = &seen[seen.len() - present.len()..];
                if kept != present || present.len() < RETAIN.min(seen.len()) {
                    return Err(format!("of {seen:?} only {present:?} are there"));
                }
                drop(seen);
                std::thread::park_timeout(Duration::from_millis(10));
            }
            Ok(())
        });
        Self { seen, stop, thread: Some(thread) }
    }

    fn seen(&self) -> Vec<u64> {
        self.seen.lock().clone()
    }

    /// Waits for `new` more snapshots.
    fn wait_for(&self, new: usize, agents: &[SnapshotAgent]) {
        let before = self.seen().len();
        wait_until(FAILOVER_TIMEOUT, "further snapshots", || {
            let count = self.seen().len();
            if count >= before + new {
                return Ok(());
            }
            let logs: Vec<String> = agents.iter().map(SnapshotAgent::log).collect();
            Err(format!("{} of {new} came\n{}", count - before, logs.join("\n")))
        });
    }

    /// Stops polling, asserts that rotation was correct, and returns all IDs seen.
    fn finish(mut self) -> Vec<u64> {
        self.stop.store(true, Ordering::Relaxed);
        let result = self.thread.take().unwrap().join().unwrap();
        assert_eq!(result, Ok(()));
        self.seen()
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The sorted IDs of the snapshots in a directory.
fn ids(dir: &Path) -> Vec<u64> {
    let names = std::fs::read_dir(dir).unwrap();
    let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut ids: Vec<u64> = names
        .filter_map(|name| {
            let number = name.strip_prefix("consul-")?.strip_suffix(".snap")?;
            number.parse().ok()
        })
        .collect();
    ids.sort_unstable();
    ids
}

/// Waits for a snapshot agent to become leader, and returns its index.
fn leader(agents: &[SnapshotAgent]) -> usize {
    let (index, _) = wait_until(FAILOVER_TIMEOUT, "a leader among the snapshot agents", || {
        let leading = agents.iter().position(SnapshotAgent::is_leader);
        leading.ok_or("no leader")
    });
    index
}

/// Atomically points the `store` symlink at `target`.
fn point_store_at(root: &Path, target: &str) {
    let next = root.join("next");
    symlink(root.join(target), &next).unwrap();
    std::fs::rename(&next, root.join("store")).unwrap();
}

#[test]
fn one_snapshot_per_interval_despite_failures() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    std::fs::create_dir(root.join("kept")).unwrap();
    File::create(root.join("no-folder")).unwrap();
    point_store_at(root, "kept");
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).plain());
    cluster.wait_for_voters(&[0, 1, 2]);
    let watcher = Watcher::start(root.join("kept"));
    let mut agents: Vec<SnapshotAgent> =
        (0..3).map(|index| SnapshotAgent::start(&cluster, index, root)).collect();
    watcher.wait_for(RETAIN + 2, &agents);

    // Kill the leading snapshot agent and restart it later.
    let killed = leader(&agents);
    agents[killed].kill();
    let before = agents.remove(killed);
    let successor = leader(&agents);
    watcher.wait_for(2, &agents);
    assert!(agents[successor].log().contains("Saved snapshot"));
    drop(before);
    agents.insert(killed, SnapshotAgent::start(&cluster, killed, root));

    // Kill the Raft leader, which may be the server that the leading snapshot agent uses.
    let server = cluster.leader();
    cluster.agents[server].kill();
    watcher.wait_for(2, &agents);
    cluster.start(server);
    cluster.wait_until_writable();
    cluster.wait_for_members(3);

    // Restore an earlier state, in which the lock may be free or have another holder.
    let oldest = ids(&root.join("kept"))[RETAIN - 1];
    let archive = root.join("kept").join(format!("consul-{oldest}.snap"));
    let archive = std::fs::read(archive).unwrap();
    cluster.agents[0].request_ok("PUT", "/v1/snapshot", &archive);
    watcher.wait_for(2, &agents);

    // Make the store unavailable for a while.
    point_store_at(root, "no-folder");
    let failures = |agents: &[SnapshotAgent]| {
        let logs = agents.iter().map(SnapshotAgent::log);
        logs.map(|log| log.matches("[ERR").count()).sum::<usize>()
    };
    let failed = failures(&agents);
    wait_until(FAILOVER_TIMEOUT, "a snapshot fails", || {
        if failures(&agents) > failed { Ok(()) } else { Err("no new error in the logs") }
    });
    point_store_at(root, "kept");
    watcher.wait_for(3, &agents);

    // The latest snapshots are valid.
    for id in ids(&root.join("kept")).iter().rev().take(2) {
        let file = root.join("kept").join(format!("consul-{id}.snap"));
        let output = consul(&["snapshot", "verify", &file.to_string_lossy()]);
        // Rotation may have deleted the file meanwhile.
        let is_gone = !file.exists();
        assert!(output.code == 0 || is_gone, "{output:?}");
    }
    let seen = watcher.finish();
    let minimum = INTERVAL - TOLERANCE;
    for pair in seen.windows(2) {
        let apart = Duration::from_nanos(pair[1] - pair[0]);
        assert!(apart >= minimum, "{pair:?} are {apart:?} apart, of {seen:?}");
    }
}
