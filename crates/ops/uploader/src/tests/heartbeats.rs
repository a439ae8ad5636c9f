//! The heartbeat in each store: who writes it, when it stops, and what it costs.

use backup::{Fingerprint, Heartbeat, Monitor, Pulse};
use model::backup::{Cloud, StoreLocation};

use super::cluster::FIRST_ROOT;
use super::journal::Journal;
use super::*;

fn bucket(cloud: Cloud) -> MemoryStore {
    MemoryStore::at(StoreLocation::bucket(cloud, "backups", "", None))
}

/// Returns an idle cluster that a rebuild could replace.
fn idle_cluster() -> Fixture {
    let fixture = Fixture::new();
    fixture.cluster.set_history(Some(Journal::finished(1)));
    fixture.cluster.set_generation(1);
    fixture.cluster.create_authority();
    fixture
}

fn start(fixture: &Fixture, node: &str, store: &MemoryStore) -> Instance {
    let settings = Settings { continuous: Some(Continuous::default()), ..settings(&[store]) };
    fixture.start(fixture.cluster.client(node), node.len() as u64, settings)
}

/// Returns all beats in a store, the newest first.
fn beats(store: &MemoryStore) -> Vec<Heartbeat> {
    let objects = store.bucket.objects();
    let beats = objects.iter().filter(|(key, _)| key.starts_with("heartbeats/"));
    beats.map(|(_, object)| Heartbeat::decode(&object.content).unwrap()).collect()
}

async fn liveness(store: &MemoryStore) -> Pulse {
    let watch = Monitor::begin(store).await.unwrap();
    watch.verdict(store, Fingerprint::new(FIRST_ROOT, "dc1"), drop).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn only_a_leader_with_a_quorum_beats_and_the_next_one_continues() {
    for cloud in [Cloud::S3(String::new()), Cloud::Gcs] {
        let (fixture, store) = (idle_cluster(), bucket(cloud));
        let leader = start(&fixture, "a", &store);
        sleep(TAKES).await;
        let standby = start(&fixture, "bb", &store);
        sleep(MINUTE).await;
        assert_eq!(liveness(&store).await, Pulse::Moves(Some("a".to_owned())));
        assert_eq!(beats(&store)[0].counter, 5);

        leader.stop().await;
        sleep(TAKES).await;
        assert_eq!((beats(&store)[0].counter, &*beats(&store)[0].node), (6, "bb"));
        sleep(2 * MINUTE).await;
        assert_eq!(beats(&store).len(), 1);

        fixture.cluster.servers_away(true);
        assert!(matches!(liveness(&store).await, Pulse::Stopped { .. }));
        fixture.cluster.servers_away(false);
        sleep(2 * MINUTE).await;
        assert_eq!(liveness(&store).await, Pulse::Moves(Some("bb".to_owned())));
        standby.kill().await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_makes_at_most_ten_thousand_requests_a_day_for_its_heartbeat() {
    let count_of_a_day = async |store: &MemoryStore| {
        store.take_heartbeat_requests();
        sleep(4 * MINUTE).await;
        store.take_heartbeat_requests() * 360
    };
    let (fixture, store) = (idle_cluster(), bucket(Cloud::S3(String::new())));
    let agent = start(&fixture, "a", &store);
    sleep(TAKES).await;
    assert_eq!(count_of_a_day(&store).await, 4_320);
    agent.kill().await;

    let (fixture, store) = (idle_cluster(), bucket(Cloud::Azure(String::new())));
    let agent = start(&fixture, "a", &store);
    sleep(TAKES).await;
    assert_eq!(count_of_a_day(&store).await, 8_640);
    // An immutable container gets one attempt and then a pause, and the next leader knows where the removal goes on.
    store.fail(Fault::Remove);
    assert_eq!(count_of_a_day(&store).await, 4_320 + 360);
    assert_eq!(beats(&store).len(), 13);
    agent.stop().await;
    store.heal();
    let _agent = start(&fixture, "bb", &store);
    sleep(TAKES).await;
    assert_eq!(count_of_a_day(&store).await, 9_720);
    sleep(16 * MINUTE).await;
    assert_eq!(beats(&store).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_refuses_the_heartbeat_still_has_a_healthy_backup() {
    let (fixture, store) = (idle_cluster(), MemoryStore::new("shelf"));
    store.fail(Fault::HeartbeatDenied);
    let _agent = start(&fixture, "a", &store);
    sleep(10 * MINUTE).await;
    assert_eq!(beats(&store), []);
    assert_eq!(fixture.log.count("Cannot write the heartbeat"), 1);
    for check in ["Saving Snapshots", "Verified Restore", "Continuous Backup"] {
        assert_eq!(fixture.cluster.check("a", check).unwrap().status, "passing", "{check}");
    }
}
