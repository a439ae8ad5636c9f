//! Snapshots that rotation holds.

use bytes::Bytes;

use super::*;
use backup::{Hold, Listed, find_holds};

const IDENTITY: &str = "consul-snapshot/cluster";
const HELD: &str = "Held Snapshots";

/// Returns a cluster with 100 keys, whose snapshots contain its keys.
fn with_keys() -> Fixture {
    let fixture = Fixture::new();
    fixture.cluster.sends(Sent::Keys);
    write(&fixture.cluster, "app", 100);
    fixture
}

fn write(cluster: &Cluster, prefix: &str, count: u32) {
    (0..count).for_each(|number| cluster.set(&format!("{prefix}/{number}"), "x"));
}

fn delete(cluster: &Cluster, numbers: std::ops::Range<u32>) {
    numbers.for_each(|number| cluster.delete(&format!("app/{number}")));
}

/// Saves single snapshots, each by a new process.
async fn save(fixture: &Fixture, settings: &Settings, count: usize) {
    for _ in 0..count {
        let seed = u64::try_from(fixture.began.elapsed().as_millis()).unwrap();
        let (environment, _) = fixture.environment(seed);
        let client = fixture.cluster.client("once");
        once(client, settings.clone(), environment, std::future::pending()).await.unwrap();
    }
}

async fn release(store: &MemoryStore) {
    let listed = Listed::read_all(store, store.list().await.unwrap()).await;
    let holds = find_holds(&listed);
    for snapshot in listed.iter().filter(|it| holds.contains_key(&it.stored.name)) {
        let note = snapshot.note_with(Hold::Released, jiff::Timestamp::UNIX_EPOCH).unwrap();
        store.write_note(snapshot.stored.name, Bytes::from(note.encode())).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuilt_cluster_does_not_rotate_the_old_one_away() {
    let fixture = with_keys();
    let (cluster, store) = (&fixture.cluster, MemoryStore::new("shelf"));
    let first = fixture.start(cluster.client("a"), 1, settings(&[&store]));
    sleep(4 * HOUR + HOUR / 2).await;
    let old = store.names();
    assert_eq!((old.len(), cluster.check("a", HELD)), (3, None));
    // The new cluster has more keys and a higher index, so only the identity tells them apart.
    cluster.rebuild();
    write(cluster, "other", 500);
    let second = fixture.start(cluster.client("b"), 2, settings(&[&store]));
    first.kill().await;
    sleep(MINUTE).await;
    assert_eq!(store.names().len(), 4, "the new cluster is saved at once");
    sleep(5 * HOUR).await;
    assert_eq!((&store.names()[..3], store.names().len()), (&old[..], 6));
    let text = format!(
        "3 snapshots, {} to {}, are from another cluster, and held from rotation; restore what you need, then run: \
         consul snapshot release shelf",
        old[0], old[2]
    );
    assert!(fixture.log.count(&format!("WARN shelf: {text}")) > 0);

    // The next leader reports them before its first snapshot.
    second.stop().await;
    let third = fixture.start(cluster.client("c"), 3, settings(&[&store]));
    sleep(TAKES).await;
    let check = cluster.check("c", HELD).unwrap();
    assert_eq!((check.status.as_str(), check.output), ("warning", text));
    release(&store).await;
    sleep(HOUR).await;
    assert_eq!((store.names().len(), cluster.check("c", HELD)), (3, None));
    third.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_loss_in_steps_is_held_also_after_the_cluster_has_grown() {
    for recipients in [Vec::new(), Identities::generate().recipients()] {
        let (fixture, store) = (with_keys(), MemoryStore::new("shelf"));
        let settings = Settings { recipients, ..settings(&[&store]) };
        save(&fixture, &settings, 4).await;
        let whole = store.names()[2];
        // Each step outlasts the retention.
        for numbers in [0..30, 30..50, 50..65] {
            delete(&fixture.cluster, numbers);
            save(&fixture, &settings, 4).await;
            assert_eq!(store.names()[0], whole);
        }
        write(&fixture.cluster, "new", 500);
        save(&fixture, &settings, 4).await;
        assert_eq!((store.names()[0], store.names().len()), (whole, 4));
        release(&store).await;
        save(&fixture, &settings, 1).await;
        assert_eq!(store.names().len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn keys_that_come_and_go_neither_fill_the_store_nor_push_out_a_disaster() {
    let (fixture, store) = (with_keys(), MemoryStore::new("shelf"));
    let settings = settings(&[&store]);
    save(&fixture, &settings, 3).await;
    let whole = store.names()[2];
    delete(&fixture.cluster, 0..100);
    for _ in 0..12 {
        save(&fixture, &settings, 1).await;
        write(&fixture.cluster, "app", 10);
        save(&fixture, &settings, 1).await;
        delete(&fixture.cluster, 0..10);
    }
    save(&fixture, &settings, 4).await;
    // It stays with those before the last two batches, beside the three of the retention.
    assert_eq!((store.names()[0], store.names().len()), (whole, 6));
    release(&store).await;
    save(&fixture, &settings, 1).await;
    assert_eq!(store.names().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn snapshots_without_an_identity_rotate_only_in_their_own_cluster() {
    for (has_notes, is_rebuilt) in [(true, false), (true, true), (false, false), (false, true)] {
        let (fixture, store) = (with_keys(), MemoryStore::new("shelf"));
        // The agent then saves like one of an earlier release.
        fixture.cluster.deny_writes(&[IDENTITY]);
        save(&fixture, &settings(&[&store]), 5).await;
        let old = store.names();
        assert_eq!((old.len(), store.note(old[0]).unwrap().cluster), (3, None));
        fixture.cluster.deny_writes(&[]);
        if !has_notes {
            store.remove_notes();
        }
        if is_rebuilt {
            fixture.cluster.rebuild();
            write(&fixture.cluster, "other", 500);
        }
        save(&fixture, &settings(&[&store]), 4).await;
        let kept = old.iter().filter(|name| store.names().contains(name)).count();
        assert_eq!(kept, if is_rebuilt { 3 } else { 0 }, "notes: {has_notes}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_that_may_write_no_key_still_holds() {
    let (fixture, store) = (with_keys(), MemoryStore::new("shelf"));
    fixture.cluster.deny_writes(&[IDENTITY, STATUS]);
    save(&fixture, &settings(&[&store]), 4).await;
    let old = store.names();
    fixture.cluster.rebuild();
    save(&fixture, &settings(&[&store]), 1).await;
    write(&fixture.cluster, "other", 500);
    save(&fixture, &settings(&[&store]), 4).await;
    assert_eq!((&store.names()[..3], store.names().len()), (&old[..], 6));
}

#[tokio::test(start_paused = true)]
async fn nothing_is_removed_behind_a_note_that_cannot_be_read() {
    let (fixture, store) = (with_keys(), MemoryStore::new("shelf"));
    store.fail(Fault::NoteRead);
    save(&fixture, &settings(&[&store]), 5).await;
    assert_eq!(store.removed(), []);
    assert_eq!(fixture.log.count("WARN Cannot remove old snapshots: shelf: cannot read"), 4);
    store.heal();
    save(&fixture, &settings(&[&store]), 1).await;
    assert_eq!(store.names().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_truncated_snapshot_takes_no_place_from_an_intact_one() {
    let (fixture, store) = (with_keys(), MemoryStore::new("shelf"));
    save(&fixture, &settings(&[&store]), 3).await;
    let old = store.names();
    store.truncate(old[2]);
    let listed = Listed::read_all(&store, store.list().await.unwrap()).await;
    let failure = listed[2].note.present().unwrap().failure.clone().unwrap();
    assert!(failure.ends_with("but has 100 now"), "{failure}");
    save(&fixture, &settings(&[&store]), 1).await;
    assert_eq!(store.names()[..3], old);
    save(&fixture, &settings(&[&store]), 2).await;
    assert!(store.names().len() == 3 && store.names()[0] > old[2]);
}
