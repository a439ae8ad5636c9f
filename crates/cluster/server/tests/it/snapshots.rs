//! Saving and restoring as a whole: through the archive, the checks and the log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::{
    CatalogNode, CatalogNodes, Command, Error, KvGet, KvList, KvOp, KvVerb, RestoreMode,
    RestorePart, Section, Text,
};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::time::Instant;

use rpc::{Cluster, Consistency, ReadOptions, SaveOptions};

use crate::setup::{SingleServer, config, fixture, generation};

const LONG: Duration = Duration::from_secs(300);

fn all() -> KvList {
    KvList { prefix: Text::default() }
}

fn key(key: &str) -> KvGet {
    KvGet { key: Text::from(key) }
}

#[tokio::test(start_paused = true)]
async fn a_restore_replaces_everything() {
    let server = SingleServer::start(config("snap-server")).await;
    server.put("was-here", "x").await;
    let restored = server.restore(&fixture("full-0.7.1.snap")).await.unwrap().restored.unwrap();
    assert_eq!(server.read(key("was-here")).await.response, None);
    let held = server.read(key("locks/held")).await;
    assert_eq!(held.meta.index, restored.index);
    assert_eq!(held.response.unwrap().value(), b"owner s1");
    assert!(server.read(CatalogNodes).await.response.iter().any(|node| node.name == "ext-db1"));
}

#[tokio::test(start_paused = true)]
async fn a_restore_into_an_empty_cluster_is_exact() {
    let server = SingleServer::start(config("snap-server")).await;
    assert_eq!(server.restore(&fixture("full-0.7.1.snap")).await.unwrap().restored, None);
    let held = server.read(key("locks/held")).await;
    assert_eq!(held.meta.index, 40, "a key keeps the index of the snapshot");
}

#[tokio::test(start_paused = true)]
async fn the_index_never_goes_back() {
    let server = SingleServer::start(config("snap-server")).await;
    for n in 0..100 {
        server.put("was-here", &n.to_string()).await;
    }
    let before = server.read(all()).await.meta.index;
    server.restore(&fixture("full-0.7.1.snap")).await.unwrap();
    let after = server.read(all()).await.meta.index;
    assert!(after > before && after > 68, "{before} {after}");
    server.put("new", "").await;
    assert!(server.read(all()).await.meta.index > after);
}

#[tokio::test(start_paused = true)]
async fn a_restore_wakes_blocking_queries() {
    let server = SingleServer::start(config("snap-server")).await;
    server.put("web/a", "x").await;
    let prefix = || KvList { prefix: Text::from("web/") };
    let index = server.read(prefix()).await.meta.index;
    let archive = fixture("full-0.7.1.snap");
    let started = Instant::now();
    let (woken, restored) =
        tokio::join!(server.wait(prefix(), index, LONG), server.restore(&archive));
    restored.unwrap();
    assert!(woken.response.is_empty(), "answered from the old state");
    assert!(started.elapsed() < LONG);

    // A query that arrives after the restore with an older index.
    let started = Instant::now();
    let late = server.wait(prefix(), index, LONG).await;
    assert!(started.elapsed() < LONG && late.meta.index > index);
}

#[tokio::test(start_paused = true)]
async fn a_query_at_a_restored_index_blocks() {
    let server = SingleServer::start(config("snap-server")).await;
    server.restore(&fixture("full-0.7.1.snap")).await.unwrap();
    let index = server.read(key("locks/held")).await.response.unwrap().modify_index();
    let started = Instant::now();
    server.wait(key("locks/held"), index, Duration::from_secs(9)).await;
    assert!(started.elapsed() >= Duration::from_secs(9), "the key has not changed");
}

#[tokio::test(start_paused = true)]
async fn what_is_saved_can_be_restored_elsewhere() {
    let one = SingleServer::start(config("snap-server")).await;
    one.restore(&fixture("full-0.7.1.snap")).await.unwrap();
    one.put("new", "value").await;
    let (index, archive) = one.save().await;
    assert!(index > 68);
    let other = SingleServer::start(config("snap-server")).await;
    other.restore(&archive).await.unwrap();
    assert_eq!(one.read(all()).await.response, other.read(all()).await.response);
    assert!(other.read(all()).await.meta.index > index);
}

#[tokio::test(start_paused = true)]
async fn a_server_whose_row_was_not_restored_registers_itself_again() {
    let server = SingleServer::start(config("other")).await;
    server.restore(&fixture("full-0.7.1.snap")).await.unwrap();
    let index = server.read(CatalogNodes).await.meta.index;
    let me = || CatalogNode { node: Text::from("other") };
    let mut row = server.read(me()).await.response;
    if row.is_none() {
        row = server.wait(me(), index, LONG).await.response;
    }
    assert_eq!(row.unwrap().services[0].name, "consul");
}

#[tokio::test(start_paused = true)]
async fn a_bad_snapshot_changes_nothing() {
    let server = SingleServer::start(config("one")).await;
    server.put("was-here", "x").await;
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../fixtures/snapshots/edge");
    let mut refused = 0;
    for file in std::fs::read_dir(folder).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let is_bad = name.starts_with("crash-") || name.starts_with("reject-");
        if !is_bad || name == "crash-bad-template.snap" {
            continue;
        }
        let error = server.restore(&fixture(&format!("edge/{name}"))).await.unwrap_err();
        std::assert_matches!(error, Error::Invalid(_), "{name}: {error}");
        refused += 1;
    }
    assert!(refused > 30);
    assert_eq!(server.read(all()).await.response.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_template_is_restored_with_a_warning() {
    let server = SingleServer::start(config("one")).await;
    let summary = server.restore(&fixture("edge/crash-bad-template.snap")).await.unwrap();
    assert!(summary.warnings.concat().contains("can't be executed"), "{summary:?}");
}

#[tokio::test(start_paused = true)]
async fn records_of_later_releases_are_skipped_and_counted() {
    let server = SingleServer::start(config("one")).await;
    server.put("was-here", "x").await;
    let archive = fixture("from-1.4.0.snap");
    let archive = crate::setup::stream(archive);
    let restored = server.cluster.restore(rpc::RestoreOptions::default(), archive).await.unwrap();
    let intentions = ("Intention".to_owned(), 1);
    assert!(restored.skipped.contains(&intentions), "{restored:?}");
    assert!(server.read(key("was-here")).await.response.is_none());
    assert!(server.read(CatalogNodes).await.response.iter().any(|node| node.name == "v14"));
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_breaks_off_changes_nothing() {
    let server = SingleServer::start(config("one")).await;
    server.put("was-here", "x").await;
    let archive = fixture("full-0.7.1.snap");
    let error = server.restore(&archive[..archive.len() - 100]).await.unwrap_err();
    std::assert_matches!(error, Error::Invalid(_), "{error}");
    assert!(server.read(key("was-here")).await.response.is_some());
}

/// The keys in a generation.
fn many() -> usize {
    testkit::size(40_000, 200_000)
}

/// The bytes in each value.
const LENGTH: usize = 20;

#[tokio::test]
async fn no_reader_sees_a_mix_of_two_states() {
    let server = SingleServer::start(config("one")).await;
    server.restore(&generation(0, many(), LENGTH)).await.unwrap();
    let done = Arc::new(AtomicBool::new(false));
    let readers: Vec<_> = [Consistency::Default, Consistency::Stale]
        .map(|consistency| {
            let (cluster, done) = (server.cluster.clone(), Arc::clone(&done));
            // Read from other threads, as the HTTP workers do.
            std::thread::spawn(move || {
                let runtime =
                    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
                runtime.block_on(read_until(&cluster, consistency, &done))
            })
        })
        .into();
    for number in [1, 2] {
        server.restore(&generation(number, many(), LENGTH)).await.unwrap();
    }
    // A partial restore is atomic too.
    let part = RestorePart::new(
        [Section::Kv].into(),
        vec![Text::from("gen/")],
        None,
        RestoreMode::Replace,
    );
    let options =
        rpc::RestoreOptions { part: Some(part.unwrap()), ..rpc::RestoreOptions::default() };
    let archive = crate::setup::stream(generation(3, many(), LENGTH));
    server.cluster.restore(options, archive).await.unwrap();
    done.store(true, Ordering::Relaxed);
    let last = server.read(key("gen/000000")).await;
    assert!(last.response.unwrap().value().starts_with(b"3"));
    // Wake the blocked readers.
    server.put("gen/end", "").await;
    for reader in readers {
        let seen = reader.join().unwrap();
        assert!(seen.len() > 1, "read only {seen:?}: the restores were not seen happening");
    }
}

/// Alternates plain and blocking reads of all keys, and returns the generations seen.
async fn read_until(
    cluster: &Cluster,
    consistency: Consistency,
    done: &AtomicBool,
) -> BTreeSet<u8> {
    let mut seen = BTreeSet::new();
    let mut index = 0;
    while !done.load(Ordering::Relaxed) {
        let options = ReadOptions {
            consistency,
            index,
            wait: Duration::from_secs(60),
            ..ReadOptions::default()
        };
        let found = cluster.read(KvList { prefix: Text::from("gen/") }, options).await.unwrap();
        let values: BTreeSet<&[u8]> = found
            .response
            .iter()
            .map(model::KvEntry::value)
            .filter(|value| !value.is_empty())
            .collect();
        assert_eq!(values.len(), 1, "a mix of generations");
        assert!(found.response.len() >= many());
        seen.extend(values.first().map(|value| value[0]));
        index = if index == 0 { found.meta.index } else { 0 };
    }
    seen
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_blocks_no_other_restore() {
    let server = SingleServer::start(config("one")).await;
    let (_never_ends, archive) = rpc::byte_stream();
    let slow = tokio::spawn({
        let cluster = server.cluster.clone();
        async move { cluster.restore(rpc::RestoreOptions::default(), archive).await }
    });
    tokio::task::yield_now().await;
    server.restore(&fixture("empty.snap")).await.unwrap();
    drop(_never_ends);
    assert!(slow.await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn an_oversized_record_is_reported() {
    let server = SingleServer::start(config("one")).await;
    server.put("was-here", "x").await;
    let error = server.restore(&generation(1, 1, 4 << 20)).await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("record 1, type KVS") && text.contains("3145728"), "{text}");
    assert!(text.contains("for the key \""), "{text}");
    assert!(server.read(key("was-here")).await.response.is_some());
}

#[tokio::test]
async fn concurrent_saves_are_limited() {
    let server = SingleServer::start(config("snap-server")).await;
    let mut rng = StdRng::seed_from_u64(1);
    // Incompressible values fill the buffers, so unread saves stay open.
    for number in 0..8 {
        let mut value = vec![0; 500_000];
        rng.fill_bytes(&mut value);
        let op = KvOp {
            verb: KvVerb::Set,
            key: Text::from(format!("k/{number}")),
            value: Text::from(value),
            flags: 0,
        };
        server.write(Command::Kv(op)).await.unwrap();
    }
    let save = || server.cluster.save(SaveOptions::default());
    let mut unread = Vec::new();
    for _ in 0..8 {
        unread.push(save().await.unwrap());
    }
    let refused = save().await.map(drop);
    std::assert_matches!(refused, Err(Error::Unavailable(_)));
    // Dropping one save frees its permit.
    unread.pop();
    let freed = async {
        while save().await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    let freed = tokio::time::timeout(Duration::from_secs(30), freed).await;
    freed.expect("the permit is released");
}
