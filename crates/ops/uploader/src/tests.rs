//! Runs of snapshot agents against a cluster and stores in memory, with paused time.

mod bucket;
mod cluster;
mod continuous;
mod destinations;
mod heartbeats;
mod holds;
mod journal;
mod losses;
mod reread;
mod rotation;
mod stores;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use client::Client;
use testkit::Log;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use self::bucket::{Fault, MemoryStore};
use self::cluster::{Cluster, Sent};
use super::*;
use backup::{Defaulted, Retention};
use snapshots::digest;
use snapshots::fixtures::snapshot;
use snapshots::seal::{Identities, SnapshotReader};

const KEY: &str = "consul-snapshot/lock";
const STATUS: &str = "consul-snapshot/status";
const HOUR: Duration = Duration::from_secs(3600);
const MINUTE: Duration = Duration::from_secs(60);

/// The initial time of all clocks.
const BEGIN: u64 = 1_479_474_972_000_000_000;

/// An upper bound for taking and verifying a snapshot; the transfer takes four seconds.
const TAKES: Duration = Duration::from_secs(10);

/// A simulated cluster and the agents' log.
struct Fixture {
    cluster: Cluster,
    began: Instant,
    log: Log,
}

/// A running agent.
struct Instance {
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<Result<(), AgentError>>,
    /// The error of its clock, in nanoseconds.
    offset: Arc<AtomicI64>,
}

impl Fixture {
    fn new() -> Self {
        Self {
            cluster: Cluster::new(snapshot("full-0.7.1.snap")),
            began: Instant::now(),
            log: Log::begin("uploader"),
        }
    }

    fn environment(&self, seed: u64) -> (Environment, Arc<AtomicI64>) {
        let (began, offset) = (self.began, Arc::<AtomicI64>::default());
        let theirs = Arc::clone(&offset);
        let clock = Clock::new(move || {
            let since = u64::try_from(began.elapsed().as_nanos()).unwrap();
            (BEGIN + since).saturating_add_signed(theirs.load(Ordering::Relaxed))
        });
        let environment = Environment { clock, seed, verify_mode: VerifyMode::Inline };
        (environment, offset)
    }

    fn start(&self, client: Client, seed: u64, settings: Settings) -> Instance {
        let (environment, offset) = self.environment(seed);
        let (stop, stopped) = oneshot::channel::<()>();
        let task = tokio::spawn(run(client, settings, environment, async {
            let _ = stopped.await;
        }));
        Instance { stop: Some(stop), task, offset }
    }

    async fn once(&self, settings: Settings) -> Result<Saved, AgentError> {
        let (environment, _) = self.environment(7);
        let client = self.cluster.client("once");
        once(client, settings, environment, std::future::pending()).await
    }
}

impl Instance {
    async fn stop(mut self) {
        drop(self.stop.take());
        (&mut self.task).await.unwrap().unwrap();
    }

    /// Ends the agent without releasing or deregistering anything, like a crash.
    async fn kill(mut self) {
        self.task.abort();
        (&mut self.task).await.unwrap_err();
    }
}

fn place(store: &MemoryStore) -> Destination {
    let retention = Retention { newest: 3, ..Retention::default() };
    Destination::new(store.open(), retention, Defaulted::default(), store.describe().name())
}

fn settings(stores: &[&MemoryStore]) -> Settings {
    Settings {
        destinations: stores.iter().map(|store| place(store)).collect(),
        ..Settings::default()
    }
}

/// Returns the seconds between the starts of consecutive snapshots.
fn gaps(store: &MemoryStore) -> Vec<u64> {
    let published = store.published();
    let starts: Vec<u64> = published.iter().map(|(name, _)| name.id).collect();
    (starts.windows(2)).map(|pair| (pair[1] - pair[0]) / 1_000_000_000).collect()
}

/// Waits until a condition is met.
async fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + 2 * HOUR;
    while !condition() {
        assert!(Instant::now() < deadline);
        sleep(Duration::from_millis(100)).await;
    }
}

fn json(text: Option<String>) -> serde_json::Value {
    serde_json::from_str(&text.unwrap()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn full_lifecycle() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    sleep(TAKES).await;
    // The first snapshot is taken immediately, verified, and has a note.
    let [(first, _)] = store.published()[..] else {
        panic!("{:?}", store.published());
    };
    assert_eq!(store.content(first), snapshot("full-0.7.1.snap"));
    let note = store.note(first).unwrap();
    assert_eq!((note.id, note.failure), (first.id, None));
    let received = digest(&snapshot("full-0.7.1.snap")[..]).unwrap();
    assert_eq!(note.summary, Some(backup::Summary::from_digest(&received)));
    let lines = [
        "INFO Snapshot agent running".to_owned(),
        "INFO Waiting to obtain leadership...".to_owned(),
        "INFO Obtained leadership".to_owned(),
        format!("INFO Saved snapshot {}", first.id),
    ];
    assert_eq!(fixture.log.lines(), lines);

    // The service and its checks.
    assert_eq!(cluster.services("a"), ["consul-snapshot"]);
    let check = |name| cluster.check("a", name).unwrap();
    let alive = check("Consul Snapshot Agent Alive");
    assert_eq!((alive.status.as_str(), alive.ttl.as_str()), ("passing", "30s"));
    assert_eq!(alive.deregister_after, "72h0m0s");
    let saving = check("Consul Snapshot Agent Saving Snapshots");
    assert_eq!((saving.status.as_str(), saving.ttl.as_str()), ("passing", "2h0m0s"));
    assert_eq!(saving.deregister_after, serde_json::Value::Null);
    assert_eq!(saving.output, format!("saved snapshot {}, 3997 bytes", first.id));
    let verified = check("Consul Snapshot Agent Verified Restore");
    assert_eq!((verified.status.as_str(), verified.ttl.as_str()), ("passing", "2h0m0s"));
    let status = json(cluster.value(STATUS));
    assert_eq!(status["LastSaved"]["ID"], first.id.to_string());
    assert_eq!(status["LastVerified"]["ID"], first.id.to_string());
    assert_eq!(status["LastSaved"]["Places"][0]["State"], "verified");
    assert_eq!((&status["Node"], &status["Interval"]), (&"a".into(), &"1h0m0s".into()));
    assert_eq!(status["NextAt"], "2016-11-18T14:16:12.007Z");

    // One snapshot per hour, measured from start to start; three are kept.
    sleep(5 * HOUR).await;
    assert_eq!(gaps(&store), [3600; 5]);
    assert_eq!(store.names().len(), 3);
    let removed: Vec<_> = store.published()[..3].iter().map(|(name, _)| *name).collect();
    assert_eq!(store.removed(), removed);

    agent.stop().await;
    assert_eq!(cluster.holder(KEY), "");
    assert_eq!(cluster.sessions(), 0);
    assert_eq!(cluster.services("a"), [""; 0]);
    assert_eq!(cluster.check("a", "Alive"), None);
}

#[tokio::test(start_paused = true)]
async fn one_of_several_saves() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let first = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    sleep(Duration::from_secs(1)).await;
    let second = fixture.start(cluster.client("b"), 2, settings(&[&store]));
    // Several instances may share a local agent.
    let third = fixture.start(cluster.client("c"), 3, settings(&[&store]));
    sleep(HOUR / 2).await;
    assert_eq!(store.published().len(), 1);
    assert!(cluster.check("a", "Saving Snapshots").is_some());
    for node in ["b", "c"] {
        assert!(cluster.check(node, "Alive").is_some());
        assert_eq!(cluster.check(node, "Saving Snapshots"), None);
        assert_eq!(cluster.check(node, "Verified Restore"), None);
    }
    // After a clean stop another instance takes over immediately and waits for the rest of the interval.
    first.stop().await;
    sleep(TAKES).await;
    let holder = cluster.holder(KEY);
    assert!(!holder.is_empty());
    assert_eq!(store.published().len(), 1);
    // The new leader reports the last verification.
    let verified = ["b", "c"].map(|node| cluster.check(node, "Verified Restore"));
    let ([Some(verified), None] | [None, Some(verified)]) = verified else {
        panic!("{verified:?}");
    };
    assert_eq!(verified.status, "passing");
    assert!(verified.output.contains(" was verified at 2016-11-18T13:16:"));
    sleep(HOUR).await;
    assert_eq!(gaps(&store), [3600]);
    // After a crash late in the interval, another instance takes over when the session has expired and the lock-delay has passed.
    sleep(Duration::from_secs(1770)).await;
    let (leader, standby) = if cluster.check("b", "Saving Snapshots").is_some() {
        (second, third)
    } else {
        (third, second)
    };
    leader.kill().await;
    sleep(HOUR).await;
    let gaps = gaps(&store);
    assert!(gaps.len() == 2 && (3600..3600 + 50).contains(&gaps[1]), "{gaps:?}");
    standby.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_lost_in_the_middle_of_a_save() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    for (count, lose) in [
        (1, &(|| cluster.invalidate_holder(KEY)) as &dyn Fn()),
        (2, &|| cluster.delete(KEY)),
        (3, &|| cluster.restore()),
    ] {
        until(|| store.unfinished() > 0).await;
        lose();
        sleep(Duration::from_millis(500)).await;
        assert_eq!((store.unfinished(), store.published().len()), (0, count - 1));
        // It saves immediately once it has the lock again.
        sleep(MINUTE).await;
        assert_eq!(store.published().len(), count);
        assert!(cluster.check("a", "Saving Snapshots").is_some());
        sleep(HOUR - 2 * MINUTE).await;
    }
    assert_eq!(fixture.log.count("WARN Lost leadership"), 3);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_lock_is_confirmed_before_publishing() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    sleep(HOUR).await;
    // The local agent is unreachable during a snapshot, and returns before the session expires.
    sleep(Duration::from_secs(2)).await;
    assert_eq!(store.unfinished(), 1);
    cluster.agent_away("a", true);
    sleep(Duration::from_secs(4)).await;
    cluster.agent_away("a", false);
    sleep(MINUTE).await;
    // Whether or not the lock was lost, nothing is incomplete or duplicated.
    assert_eq!(store.unfinished(), 0);
    sleep(MINUTE).await;
    assert_eq!(store.published().len(), 2);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn hours_without_servers() {
    let outage = testkit::size(4, 24) * HOUR;
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    sleep(HOUR / 2).await;
    cluster.servers_away(true);
    sleep(outage).await;
    assert_eq!(store.published().len(), 1);
    assert!(fixture.log.lines().len() < 12, "{:#?}", fixture.log.lines());
    cluster.servers_away(false);
    sleep(2 * MINUTE).await;
    assert_eq!(store.published().len(), 2);
    // The same with an unreachable local agent, which loses its state in the meantime.
    cluster.agent_away("a", true);
    sleep(outage).await;
    cluster.restart_agent("a");
    sleep(2 * MINUTE).await;
    assert_eq!(store.published().len(), 3);
    assert_eq!(cluster.check("a", "Alive").unwrap().status, "passing");
    assert_eq!(cluster.check("a", "Saving Snapshots").unwrap().status, "passing");
    assert_eq!(cluster.check("a", "Verified Restore").unwrap().status, "passing");
    // The local agent loses its state while nothing else happens.
    cluster.restart_agent("a");
    sleep(MINUTE).await;
    assert_eq!(cluster.check("a", "Saving Snapshots").unwrap().status, "passing");
    assert!(fixture.log.lines().len() < 30, "{:#?}", fixture.log.lines());
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_is_survived() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let agents = [("a", 1), ("b", 2), ("c", 3)]
        .map(|(node, seed)| fixture.start(cluster.client(node), seed, settings(&[&store])));
    sleep(HOUR / 2).await;
    for _ in 0..3 {
        cluster.restore();
        sleep(MINUTE).await;
        assert!(!cluster.holder(KEY).is_empty());
    }
    let hours: u32 = testkit::size(2, 6);
    sleep(hours * HOUR).await;
    // The restore removed the status entry with the lock, but the store still lists the snapshots.
    assert_eq!(gaps(&store), vec![3600; hours as usize]);
    for agent in agents {
        agent.stop().await;
    }
    assert_eq!(cluster.sessions(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_leader_steps_down_after_too_many_failures() {
    let fixture = Fixture::new();
    let cluster = &fixture.cluster;
    let (full, free) = (MemoryStore::new("full"), MemoryStore::new("free"));
    full.fail(Fault::Write);
    let first = fixture.start(cluster.client("a"), 1, settings(&[&full]));
    sleep(Duration::from_secs(1)).await;
    let second = fixture.start(cluster.client("b"), 2, settings(&[&free]));
    sleep(10 * MINUTE).await;
    assert_eq!((full.published().len(), full.unfinished()), (0, 0));
    assert_eq!(fixture.log.count("ERROR Snapshot failed: full: cannot write: injected failure"), 3);
    assert_eq!(fixture.log.count("WARN Gave up leadership after 3 consecutive failures"), 1);
    assert_eq!(free.published().len(), 1);
    assert_eq!(cluster.check("a", "Saving Snapshots"), None);
    second.stop().await;
    // As the only instance it gets the lock again, and logs only some of its failures.
    sleep(HOUR).await;
    let failed = fixture.log.count("ERROR Snapshot failed");
    assert!((4..10).contains(&failed), "{failed}");
    let check = cluster.check("a", "Saving Snapshots");
    assert!(check.is_none_or(|check| check.status != "passing"));
    full.heal();
    sleep(2 * MINUTE).await;
    assert_eq!(full.published().len(), 1);
    assert_eq!(cluster.check("a", "Saving Snapshots").unwrap().status, "passing");
    assert_eq!(json(cluster.value(STATUS))["Failures"], 0);
    first.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_consecutive_failures_count() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    sleep(TAKES).await;
    for _ in 0..4 {
        // No snapshot is due in this time, so it needs no polling.
        sleep(55 * MINUTE).await;
        store.fail(Fault::Publish);
        let check = || cluster.check("a", "Saving Snapshots").unwrap();
        until(|| check().status == "critical").await;
        let check = check();
        assert_eq!(check.status, "critical");
        assert_eq!(check.output, "shelf: cannot publish: injected failure");
        store.heal();
        sleep(2 * MINUTE).await;
        let check = cluster.check("a", "Saving Snapshots").unwrap();
        assert_eq!(check.status, "passing");
    }
    assert_eq!(fixture.log.count("Gave up leadership"), 0);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_destination_gets_a_download_of_its_own() {
    let fixture = Fixture::new();
    fixture.cluster.stop_throttling();
    fixture.cluster.sends(Sent::Crumbs(snapshot("full-0.7.1.snap")));
    let (slow, fast) = (MemoryStore::new("slow"), MemoryStore::new("fast"));
    slow.fail(Fault::SlowWrite);
    let agent = fixture.start(fixture.cluster.client("a"), 1, settings(&[&slow, &fast]));
    sleep(Duration::from_secs(3)).await;
    assert!(fast.note(fast.names()[0]).is_some());
    sleep(21 * MINUTE).await;
    assert_eq!((slow.names().len(), fixture.log.count("ERROR")), (1, 0));
    assert!(slow.names() > fast.names());
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_full_store_is_rotated_before_the_retry() {
    let (fixture, store) = (Fixture::new(), MemoryStore::new("shelf"));
    fixture.cluster.sends(Sent::Keys);
    let mut rules = Settings { interval: MINUTE, max_failures: 0, ..settings(&[&store]) };
    let agent = fixture.start(fixture.cluster.client("a"), 1, rules.clone());
    sleep(3 * MINUTE - TAKES).await;
    agent.stop().await;
    store.fail(Fault::Write);
    rules.destinations[0].retention.newest = 1;
    let _agent = fixture.start(fixture.cluster.client("a"), 2, rules);
    sleep(MINUTE + TAKES).await;
    assert_eq!(store.names(), [store.published()[2].0]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_destination_does_not_affect_the_others() {
    for fault in [Fault::Begin, Fault::Write, Fault::Hang, Fault::Publish, Fault::Panic] {
        let fixture = Fixture::new();
        let cluster = &fixture.cluster;
        let (good, bad) = (MemoryStore::new("good"), MemoryStore::new("bad"));
        bad.fail(fault);
        let agent = fixture.start(cluster.client("a"), 1, settings(&[&bad, &good]));
        sleep(20 * MINUTE).await;
        // There isn't a second one at the place where it is.
        assert_eq!((good.published().len(), bad.published().len()), (1, 0), "{fault:?}");
        assert!(good.unfinished() == 0 && bad.unfinished() <= 1);
        let check = cluster.check("a", "Saving Snapshots").unwrap();
        assert_eq!(check.status, "critical");
        assert!(check.output.starts_with("bad: "), "{}", check.output);
        assert_eq!(cluster.check("a", "Verified Restore").unwrap().status, "critical");
        let status = json(cluster.value(STATUS));
        let places = &status["LastSaved"]["Places"];
        assert_eq!(
            (&places[0]["State"], &places[1]["State"]),
            (&"failed".into(), &"verified".into())
        );
        assert_eq!(
            (status["Failures"] != 0, &status["LastVerified"]),
            (true, &serde_json::Value::Null)
        );
        bad.heal();
        sleep(if fault == Fault::Hang { 11 * MINUTE } else { MINUTE * 3 / 4 }).await;
        assert_eq!((good.published().len(), bad.published().len()), (1, 1), "{fault:?}");
        assert_eq!(cluster.check("a", "Verified Restore").unwrap().status, "passing");
        // The next one is saved to both.
        sleep(HOUR - 19 * MINUTE).await;
        assert_eq!((gaps(&good), bad.published()[1].0), (vec![3600], good.published()[1].0));
        assert_eq!(cluster.check("a", "Saving Snapshots").unwrap().status, "passing");
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_mismatching_stored_snapshot_is_detected() {
    for (fault, text) in [
        (Fault::Corrupt, "can't be restored: "),
        (Fault::Short, "can't be restored: "),
        (Fault::Another, "is a different snapshot: it has index "),
    ] {
        let fixture = Fixture::new();
        let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
        store.has_another(snapshot("three-servers.snap"));
        let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
        sleep(2 * HOUR + TAKES).await;
        store.fail(fault);
        sleep(2 * HOUR).await;
        let last = store.published()[4].0;
        let check = cluster.check("a", "Verified Restore").unwrap();
        assert_eq!(check.status, "critical");
        assert!(check.output.contains(text), "{}", check.output);
        assert_eq!(cluster.check("a", "Saving Snapshots").unwrap().status, "critical");
        assert!(store.note(last).unwrap().failure.unwrap().contains(text));
        // Valid snapshots aren't removed in favor of an invalid one.
        assert_eq!(store.removed(), []);
        store.heal();
        sleep(HOUR).await;
        assert_eq!(cluster.check("a", "Verified Restore").unwrap().status, "passing");
        assert_eq!(store.names().len(), 3);
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_read_back_does_not_fail_the_save() {
    for fault in [Fault::Read, Fault::BreakOff] {
        let fixture = Fixture::new();
        let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
        store.fail(fault);
        let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
        // The fourth snapshot is the first that removes one.
        sleep(3 * HOUR + TAKES).await;
        assert_eq!(gaps(&store), [3600; 3]);
        assert_eq!(store.names().len(), 3);
        assert_eq!(cluster.check("a", "Saving Snapshots").unwrap().status, "passing");
        assert_eq!(cluster.check("a", "Verified Restore").unwrap().status, "critical");
        assert_eq!(fixture.log.count("ERROR"), 0);
        agent.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn list_remove_and_note_errors_do_not_fail_a_save() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    // With these faults, most of the time goes into checksums of the snapshot.
    cluster.sends(Sent::Whole(snapshot("three-servers.snap")));
    for fault in [Fault::List, Fault::Remove, Fault::Note] {
        store.fail(fault);
    }
    let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    sleep(5 * HOUR + TAKES).await;
    assert_eq!(gaps(&store), [3600; 5]);
    for name in ["Saving Snapshots", "Verified Restore"] {
        assert_eq!(cluster.check("a", name).unwrap().status, "passing");
    }
    assert_eq!(fixture.log.count("ERROR"), 0);
    assert_eq!(fixture.log.count("WARN Cannot remove old snapshots"), 6);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_undeletable_snapshot_does_not_block_rotation() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    store.put(BEGIN - 1);
    store.fail(Fault::Hold);
    let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    sleep(5 * HOUR + TAKES).await;
    // The held snapshot and the three newest ones.
    let ids: Vec<u64> = store.names().iter().map(|name| name.id).collect();
    assert_eq!((ids[0], ids.len()), (BEGIN - 1, 4));
    let warned = (fixture.log).count("WARN Cannot remove old snapshots");
    assert!(warned > 0);
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn clocks_that_are_wrong() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    sleep(HOUR + TAKES).await;
    // The clock is set back by a day. Intervals don't depend on it.
    agent.offset.store(-86_400_000_000_000, Ordering::Relaxed);
    sleep(2 * HOUR).await;
    let ids = |count| {
        let ids: Vec<u64> = store.published().iter().map(|(name, _)| name.id).collect();
        assert!(ids.is_sorted_by(|one, other| one < other), "{ids:?}");
        assert_eq!(ids.len(), count);
        ids
    };
    let before = ids(4);
    let steps = before[3] - before[1];
    assert!((2..=2 * schedule::ID_STEP_MAX).contains(&steps), "{steps}");
    assert_eq!(fixture.log.count("ahead of this machine's clock"), 1);
    agent.stop().await;
    // Another instance with the same wrong clock can't tell when the last snapshot was taken, and takes one immediately.
    let agent = fixture.start(cluster.client("b"), 2, settings(&[&store]));
    agent.offset.store(-86_400_000_000_000, Ordering::Relaxed);
    sleep(TAKES).await;
    let step = ids(5)[4] - before[3];
    assert!((1..=schedule::ID_STEP_MAX).contains(&step), "{step}");
    agent.stop().await;
    // A small clock difference has no effect.
    let agent = fixture.start(cluster.client("c"), 3, settings(&[&store]));
    agent.offset.store(86_400_000_000_000, Ordering::Relaxed);
    sleep(TAKES).await;
    agent.stop().await;
    ids(6);
    let agent = fixture.start(cluster.client("d"), 4, settings(&[&store]));
    agent.offset.store(86_400_000_000_000 - 30_000_000_000, Ordering::Relaxed);
    sleep(HOUR - TAKES).await;
    ids(6);
    sleep(2 * TAKES).await;
    ids(7);
    // An id far in the future in the status entry is ignored, since any client can write it.
    agent.stop().await;
    cluster.set(STATUS, r#"{"LastSaved":{"ID":"18446744073709551615","Name":"","Size":0,"Index":0,"Term":0,"StateSize":0,"Digest":"","Counts":{},"Places":[]}}"#);
    let agent = fixture.start(cluster.client("f"), 6, settings(&[&store]));
    agent.offset.store(2 * 86_400_000_000_000, Ordering::Relaxed);
    sleep(TAKES).await;
    ids(8);
    // There is no id after the greatest possible one.
    store.put(u64::MAX);
    store.write_note(Name { id: u64::MAX, encrypted: false }, "{}".into()).await.unwrap();
    agent.stop().await;
    let agent = fixture.start(cluster.client("e"), 5, settings(&[&store]));
    sleep(TAKES).await;
    assert_eq!(
        fixture
            .log
            .count("ERROR Snapshot failed: there is a snapshot with the id 18446744073709551615"),
        1
    );
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_publish_response_is_handled() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    store.fail(Fault::LostAnswer);
    let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    sleep(3 * HOUR + MINUTE).await;
    // The retry finds and verifies it, and takes no second one.
    assert_eq!(gaps(&store), [3600; 3]);
    assert_eq!(fixture.log.count("was saved in spite of the error"), 4);
    assert_eq!(fixture.cluster.check("a", "Verified Restore").unwrap().status, "passing");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn stopped_in_the_middle() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let agent = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    until(|| store.unfinished() > 0).await;
    let began = Instant::now();
    agent.stop().await;
    assert!(began.elapsed() < Duration::from_secs(1));
    assert_eq!((store.unfinished(), store.published().len()), (0, 0));
    assert_eq!((cluster.holder(KEY).as_str(), cluster.sessions()), ("", 0));
    assert_eq!(cluster.services("a"), [""; 0]);
    // While the local agent is unreachable.
    let agent = fixture.start(cluster.client("a"), 2, settings(&[&store]));
    sleep(Duration::from_secs(2)).await;
    cluster.agent_away("a", true);
    agent.stop().await;
    // While a store is slow to publish.
    cluster.agent_away("a", false);
    sleep(MINUTE).await;
    store.fail(Fault::SlowPublish);
    let agent = fixture.start(cluster.client("a"), 5, settings(&[&store]));
    sleep(Duration::from_secs(6)).await;
    let began = Instant::now();
    agent.stop().await;
    assert!(began.elapsed() < Duration::from_secs(6));
    assert_eq!((store.unfinished(), store.published().len()), (0, 0));
    store.heal();
    // While it waits for the lock.
    let holder = fixture.start(cluster.client("b"), 3, settings(&[&store]));
    sleep(2 * MINUTE).await;
    let waiting = fixture.start(cluster.client("c"), 4, settings(&[&store]));
    sleep(MINUTE).await;
    waiting.stop().await;
    assert_eq!(cluster.sessions(), 1);
    holder.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_invalid_download_is_rejected() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let sound = snapshot("full-0.7.1.snap");
    let mut damaged = sound.clone();
    damaged[2000] ^= 1;
    for (sent, text) in [
        (
            Sent::Broken(sound.clone()),
            "the download of the snapshot was interrupted: connection reset by peer",
        ),
        (Sent::Whole(damaged), "the servers sent an invalid snapshot: "),
        (Sent::Whole(sound[..3000].to_vec()), "the servers sent an invalid snapshot: "),
        (Sent::Stuck(sound.clone()), "the download of the snapshot was interrupted: i/o timeout"),
    ] {
        cluster.sends(sent);
        let reason = fixture.once(settings(&[&store])).await.unwrap_err().to_string();
        assert!(reason.starts_with(&format!("snapshot failed: {text}")), "{reason}");
        assert_eq!((store.unfinished(), store.published().len()), (0, 0));
    }
    cluster.sends(Sent::Whole(sound));
    fixture.once(settings(&[&store])).await.unwrap();
    assert_eq!(store.published().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn one_shot_mode() {
    let fixture = Fixture::new();
    let cluster = &fixture.cluster;
    let (one, other) = (MemoryStore::new("one"), MemoryStore::new("other"));
    for _ in 0..5 {
        let saved = fixture.once(settings(&[&one, &other])).await.unwrap();
        assert!(saved.is_verified());
    }
    assert_eq!((one.names().len(), other.names().len()), (3, 3));
    assert_eq!(one.names(), other.names());
    // It uses no lock and registers no service.
    assert_eq!(cluster.asked("PUT /v1/session/"), 0);
    assert_eq!(cluster.asked("PUT /v1/agent/"), 0);
    assert_eq!(json(cluster.value(STATUS))["Failures"], 0);

    other.fail(Fault::Write);
    let why = fixture.once(settings(&[&one, &other])).await.unwrap_err();
    assert_eq!(why.to_string(), "other: cannot write: injected failure");
    assert_eq!(one.published().len(), 6);
    assert_eq!(json(cluster.value(STATUS))["Failures"], 1);
    let why = fixture.once(Settings::default()).await.unwrap_err();
    assert_eq!(why.to_string(), "no destination for snapshots; specify at least one");
    cluster.servers_away(true);
    let why = fixture.once(settings(&[&one])).await.unwrap_err().to_string();
    let text = "snapshot failed: cannot get a snapshot from the servers: Unexpected response code: 500 (No cluster leader)";
    assert_eq!(why, text);
}

#[tokio::test(start_paused = true)]
async fn encrypted_snapshots_are_verified() {
    let fixture = Fixture::new();
    let store = MemoryStore::new("shelf");
    let owner = Identities::generate();
    let encrypted = Settings { recipients: owner.recipients(), ..settings(&[&store]) };
    let saved = fixture.once(encrypted.clone()).await.unwrap();
    assert!(saved.is_verified() && saved.name.encrypted);
    let content = store.content(saved.name);
    assert_eq!(saved.size, content.len() as u64);
    let opened = SnapshotReader::new(&content[..], Some(&owner)).unwrap();
    assert_eq!(digest(opened).unwrap(), saved.received);
    assert!(digest(&content[..]).is_err());
    store.fail(Fault::Corrupt);
    let reason = fixture.once(encrypted).await.unwrap_err().to_string();
    assert!(reason.contains(".snap.age can't be restored: "), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn registration_is_tried_again() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let client = cluster.client("a");
    cluster.refuse_registrations("a", 4);
    let agent = fixture.start(client, 1, settings(&[&store]));
    sleep(TAKES).await;
    // The snapshot doesn't depend on the registration.
    assert_eq!(store.published().len(), 1);
    assert_eq!(fixture.log.count("WARN Cannot update the service \"consul-snapshot\""), 1);
    sleep(TAKES).await;
    assert_eq!(cluster.check("a", "Alive").unwrap().status, "passing");
    assert_eq!(cluster.check("a", "Saving Snapshots").unwrap().status, "passing");
    agent.stop().await;
}

#[tokio::test(start_paused = true)]
async fn another_datacenter_requires_one_shot_mode() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let of =
        |datacenter: &str| Settings { datacenter: datacenter.to_owned(), ..settings(&[&store]) };
    let agent = fixture.start(cluster.client("a"), 1, of("dc2"));
    let reason = agent.task.await.unwrap().unwrap_err().to_string();
    assert!(reason.starts_with("cannot save datacenter \"dc2\" at intervals"), "{reason}");
    assert_eq!(store.published().len(), 0);
    let agent = fixture.start(cluster.client("a"), 1, of("DC1"));
    sleep(TAKES).await;
    assert_eq!(store.published().len(), 1);
    agent.stop().await;
    fixture.once(of("dc2")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_slow_to_publish_is_the_race_that_remains() {
    let fixture = Fixture::new();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    store.fail(Fault::SlowPublish);
    let first = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    let second = fixture.start(cluster.client("b"), 2, settings(&[&store]));
    // The lock is lost after it was confirmed, while the store takes a minute to publish.
    sleep(Duration::from_secs(6)).await;
    assert_eq!((store.unfinished(), store.published().len()), (1, 0));
    cluster.invalidate_holder(KEY);
    sleep(5 * MINUTE).await;
    // There are two snapshots in one interval, both complete and with different names.
    assert_eq!(store.published().len(), 2);
    for (name, _) in store.published() {
        assert_eq!(store.content(name), snapshot("full-0.7.1.snap"));
    }
    first.stop().await;
    second.stop().await;
}

// This test needs real time, since paused time doesn't advance while a thread works.
#[tokio::test]
async fn verification_works_on_threads() {
    let fixture = Fixture::new();
    fixture.cluster.stop_throttling();
    let store = MemoryStore::new("shelf");
    let environment = Environment { verify_mode: VerifyMode::Thread, ..Environment::system(3) };
    let client = fixture.cluster.client("a");
    let saved = once(client, settings(&[&store]), environment, std::future::pending()).await;
    assert!(saved.unwrap().is_verified());
}
