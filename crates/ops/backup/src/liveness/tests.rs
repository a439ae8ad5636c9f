use std::sync::Arc;
use std::time::SystemTime;

use futures::future::BoxFuture;
use model::backup::{Cloud, StoreLocation};
use storage::sim::{Connection, Fault, MemoryBucket, Operation, Request, Response};

use super::*;
use crate::heartbeat::Series;
use crate::{Branch, Rotator};

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

fn stopped(age: u64, quiet: u64) -> Pulse {
    Pulse::Stopped { age: seconds(age), quiet: seconds(quiet) }
}

fn series(cluster: &str, generation: u32) -> Series {
    let cluster = Fingerprint::new(cluster, "dc1");
    Series { cluster, generation: Branch::Generation(generation), writer: Rotator::Servers }
}

fn beat(series: Series, counter: u64) -> Heartbeat {
    Heartbeat { counter, generation: series.generation, node: "s1".to_owned(), oldest: 0 }
}

/// Returns a sighting of a generation's beat, with its age in seconds.
fn seen(generation: u32, counter: u64, age: u64) -> Sighting {
    let series = series("own", generation);
    let modified_at = SystemTime::UNIX_EPOCH + seconds(20 * counter);
    let content = (age < 30).then(|| beat(series, counter).encode().into());
    let stored = StoredHeartbeat { series, counter: None, modified_at };
    Sighting { stored, age: seconds(age), content }
}

#[test]
fn a_cluster_lives_if_a_beat_changes_and_has_stopped_if_the_next_is_overdue() {
    let alive = || (Pulse::Moves(Some("s1".to_owned())), Duration::ZERO);
    let unnamed = || (Pulse::Moves(None), Duration::ZERO);
    let missing = || (Pulse::Missing, Duration::ZERO);
    let due = |left| (Pulse::Due, seconds(left));
    let stopped = |age, quiet| (stopped(age, quiet), Duration::ZERO);
    let damaged = |text: &'static str| Sighting { content: Some(text.into()), ..seen(1, 7, 0) };
    let copied_again = Sighting { stored: seen(1, 8, 0).stored, ..seen(1, 7, 0) };
    for (case, first, last, watched, expected) in [
        ("no heartbeat", vec![], vec![], 0, missing()),
        ("long lost", vec![seen(1, 7, 61)], vec![seen(1, 7, 61)], 0, stopped(61, 41)),
        ("just overdue", vec![seen(1, 7, 20)], vec![seen(1, 7, 30)], 10, stopped(30, 10)),
        ("soon overdue", vec![seen(1, 7, 20)], vec![seen(1, 7, 22)], 2, due(8)),
        ("fresh", vec![seen(1, 7, 0)], vec![seen(1, 7, 0)], 0, due(25)),
        ("no clock", vec![seen(1, 7, 0)], vec![seen(1, 7, 0)], 24, due(1)),
        ("no clock, watched", vec![seen(1, 7, 0)], vec![seen(1, 7, 0)], 25, stopped(25, 25)),
        ("next beat", vec![seen(1, 7, 19)], vec![seen(1, 8, 0)], 1, alive()),
        ("returned", vec![seen(1, 7, 900)], vec![seen(1, 8, 0)], 1, alive()),
        ("first beat", vec![], vec![seen(1, 1, 0)], 1, alive()),
        ("lost during the build", vec![seen(1, 7, 5)], vec![seen(1, 9, 40)], 75, unnamed()),
        ("rebuilt", vec![seen(1, 7, 90)], vec![seen(1, 7, 91), seen(2, 1, 0)], 1, alive()),
        (
            "one of two generations is recent",
            vec![seen(1, 7, 90), seen(2, 1, 15)],
            vec![seen(1, 7, 91), seen(2, 1, 16)],
            1,
            due(14),
        ),
        ("damaged", vec![damaged("a")], vec![damaged("a")], 5, due(20)),
        ("damaged anew", vec![damaged("a")], vec![damaged("b")], 5, unnamed()),
        ("copied again", vec![seen(1, 7, 9)], vec![copied_again], 25, stopped(25, 25)),
        ("vanished", vec![seen(1, 7, 9)], vec![], 5, due(20)),
        ("expired", vec![seen(1, 7, 900)], vec![], 5, missing()),
    ] {
        let judged = match find_new_beat(&first, &last) {
            Some(moves) => (moves, Duration::ZERO),
            None => judge_unchanged(&first, &last, seconds(watched)),
        };
        assert_eq!(judged, expected, "{case}");
    }
}

/// Returns a bucket whose clock is decades behind this machine's.
fn bucket(cloud: Cloud) -> Arc<MemoryBucket> {
    let began = Instant::now();
    let location = StoreLocation::bucket(cloud, "backups", "", None);
    MemoryBucket::new(location, move || SystemTime::UNIX_EPOCH + began.elapsed())
}

/// Returns the verdict on the cluster `own`, and the seconds that it has taken.
async fn watch(store: &Store) -> Result<(Pulse, u64), StoreError> {
    let began = Instant::now();
    let watch = Monitor::begin(store).await?;
    let liveness = watch.verdict(store, series("own", 1).cluster, drop).await?;
    Ok((liveness, began.elapsed().as_secs()))
}

#[tokio::test(start_paused = true)]
async fn a_watch_lasts_only_as_long_as_its_own_clusters_heartbeat_requires() {
    for cloud in [Cloud::S3(String::new()), Cloud::Gcs] {
        let store = Store::new(bucket(cloud).open());
        let own = series("own", 1);
        let others = ["clone", "staging", "test"].map(|name| series(name, 2));
        // An immutable bucket has more old beats than one listing shows.
        for counter in 0..250 {
            for other in others {
                store.write_heartbeat(other, &beat(other, counter)).await.unwrap();
            }
        }
        assert_eq!(watch(&store).await.unwrap(), (Pulse::Foreign, 0));

        store.write_heartbeat(own, &beat(own, 1)).await.unwrap();
        let next_beat = async {
            sleep(HEARTBEAT_INTERVAL - POLL / 2).await;
            store.write_heartbeat(own, &beat(own, 2)).await.unwrap();
        };
        let (verdict, ()) = tokio::join!(watch(&store), next_beat);
        assert_eq!(verdict.unwrap(), (Pulse::Moves(Some("s1".to_owned())), 20));

        let clone_beats = async {
            sleep(POLL).await;
            store.write_heartbeat(others[0], &beat(others[0], 250)).await.unwrap();
        };
        let (verdict, ()) = tokio::join!(watch(&store), clone_beats);
        assert!(
            matches!(verdict.unwrap(), (Pulse::Stopped { quiet, .. }, 25) if quiet == seconds(25))
        );

        sleep(seconds(5)).await;
        assert!(matches!(watch(&store).await.unwrap(), (Pulse::Stopped { .. }, 0)));
    }
}

/// Credentials that lack one permission.
#[derive(Debug)]
struct Denying(fn(&Operation) -> bool);

impl Connection for Denying {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        let fault = self.0(&request.operation).then_some(Fault::Denied);
        Box::pin(async move { request.execute(fault) })
    }
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_that_cannot_be_read_is_not_an_absent_one() {
    let bucket = bucket(Cloud::S3(String::new()));
    let own = series("own", 1);
    Store::new(bucket.open()).write_heartbeat(own, &beat(own, 1)).await.unwrap();
    for denying in [
        Denying(|operation| matches!(operation, Operation::Get)),
        Denying(|operation| matches!(operation, Operation::List(_))),
    ] {
        let store = Store::new(bucket.connect(Arc::new(denying)));
        assert!(matches!(watch(&store).await, Err(StoreError::AccessDenied { .. })));
    }
}

#[tokio::test]
async fn a_heartbeat_brings_back_no_directory() {
    let parent = tempfile::tempdir().unwrap();
    let own = series("own", 1);
    // A mount point is empty without its share, and a folder in the share is missing.
    for folder in [parent.path().to_owned(), parent.path().join("backups")] {
        let written = Store::local(&folder).write_heartbeat(own, &beat(own, 1)).await;
        assert!(matches!(written, Err(StoreError::Vanished { .. })), "{written:?}");
        assert_eq!(std::fs::read_dir(&parent).unwrap().count(), 0);
    }
}
