//! The bounds of a journal.

use std::sync::Arc;

use journal::{Journal, Limits};
use model::history::{Configure, HistoryOp, MissingReason};
use model::{Command, KvOp, KvVerb, LogEntry, Text};

use crate::node::{Node, SMALL, settle};

#[tokio::test(start_paused = true)]
async fn an_overwrite_stores_its_value_once() {
    let mut node = Node::start(1, Limits::default()).await;
    node.put_many(1000);
    settle().await;
    assert!((1_000_000..1_250_000).contains(&node.coverage().bytes), "{:?}", node.coverage());
}

#[tokio::test(start_paused = true)]
async fn the_size_is_kept_and_what_has_expired_is_no_gap() {
    let mut node = Node::start(1, SMALL).await;
    for _ in 0..6 {
        node.put_many(400);
        settle().await;
        let bytes: usize = node.files().iter().map(|(_, bytes)| bytes.len()).sum();
        assert!(bytes <= 1 << 20 && node.coverage().bytes == bytes as u64);
    }
    node.checkpoint().await;
    let coverage = node.coverage();
    assert!(coverage.gaps.is_empty() && coverage.bytes > 3 << 18, "{coverage:?}");
    assert!(node.expected.ends_with(&node.changes()));
    node.crash().await;
    assert_eq!(node.coverage(), coverage);
    // The cursor of a consumer that has seen exactly the expired records is still valid.
    let reader = node.reader();
    assert_eq!(reader.record_at(coverage.expired).unwrap().record.index, coverage.first.index - 1);
    assert_eq!(reader.record_at(coverage.expired - 1).unwrap_err().reason, MissingReason::Expired);
}

#[tokio::test(start_paused = true)]
async fn old_records_expire_also_in_a_quiet_cluster() {
    let mut node = Node::start(1, SMALL).await;
    node.put("key", "old-value");
    node.now_ms += 1_800_000;
    let newer = node.put("other", "");
    for (passed_ms, first) in [(0, 1), (1_900_000, newer), (1_900_000, 0)] {
        node.now_ms += passed_ms;
        node.delete_tree("nothing");
        tokio::time::sleep(std::time::Duration::from_secs(11)).await;
        assert_eq!((node.coverage().first.index, node.coverage().gaps), (first, vec![]));
        assert_eq!(node.has_on_disk("old-value"), first == 1);
    }
}

#[tokio::test(start_paused = true)]
async fn segments_make_room_for_the_log() {
    let mut node = Node::start(1, SMALL).await;
    node.put_many(600);
    settle().await;
    for (capacity, checkpoint, bytes) in [
        ((256 << 20) + (500 << 10), 0, 370 << 10..500 << 10),
        (1 << 30, 400 << 20, 1..140 << 10),
        (1 << 20, 0, 0..1),
    ] {
        node.storage.set_capacity(Some(capacity));
        node.journal.set_checkpoint_bytes(checkpoint);
        node.journal.set_limits(SMALL);
        settle().await;
        let coverage = node.coverage();
        assert!(bytes.contains(&coverage.bytes) && coverage.gaps.is_empty(), "{coverage:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn disabling_erases_the_files() {
    for is_enabled_again in [false, true] {
        let mut node = Node::start(1, SMALL).await;
        node.put_many(300);
        settle().await;
        node.enable(false);
        if is_enabled_again {
            node.enable(true);
            node.assert_complete();
        }
        settle().await;
        assert!(!node.has_on_disk("many/"));
        assert_eq!(node.files().is_empty(), !is_enabled_again);
    }
}

#[tokio::test(start_paused = true)]
async fn a_journal_that_size_ends_names_the_heaviest_prefix() {
    for (keys, heaviest) in [(&["a/my ring"][..], "'a/my ring'"), (&["a/b/c", "a/b/d"], "a/b/")] {
        let mut node = Node::start(1, SMALL).await;
        node.put("app/host", "x");
        settle().await;
        assert_eq!(node.reader().cut_short(), None);
        for key in keys.iter().cycle().take(40) {
            node.put(key, [0; 50_000]);
            settle().await;
        }
        let warning = node.reader().cut_short().unwrap();
        assert!(
            warning.message.ends_with(&format!("100% of it are changes of {heaviest}")),
            "{warning:?}"
        );
        assert!(
            warning.remedy.ends_with(&format!("enable -exclude-prefix={heaviest}")),
            "{warning:?}"
        );
        if keys.len() == 1 {
            node.journal.set_limits(Limits::default());
        } else {
            node.now_ms += 7_200_000;
            node.put("app/host", "y");
            settle().await;
        }
        assert_eq!(node.reader().cut_short(), None, "more room, or age, ends the warning");
    }
}

#[tokio::test(start_paused = true)]
async fn a_journal_in_memory_never_writes_a_record_that_exceeds_it() {
    let mut store = state::Store::new();
    let disk = Arc::new(consensus::MemoryDisk::new());
    let (journal, _writer) = Journal::start(disk, store.reader(), Limits::default()).await;
    let enable = Configure { enabled: Some(true), ..Configure::default() };
    let value = Text::from(vec![0; 1 << 20]);
    let set = |key: u32| KvOp {
        verb: KvVerb::Set,
        key: key.to_string().into(),
        value: value.clone(),
        flags: 0,
    };
    let commands = [
        Command::History(Box::new(HistoryOp::Configure(enable))),
        Command::Txn((0..49).map(set).collect()),
        Command::Kv(set(50)),
    ];
    for (index, command) in (1..).zip(commands) {
        journal.append(store.apply(index, 1, LogEntry::new(1, command)).record.unwrap());
        drop(store.publish());
        journal.published();
    }
    settle().await;
    let coverage = journal.coverage().unwrap();
    assert_eq!((coverage.expired, coverage.first.index, coverage.gaps), (2, 3, Vec::new()));
}
