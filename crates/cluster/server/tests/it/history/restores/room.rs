//! The memory of restores and of kept states, and the states that stay because they guard a loss.

use std::sync::atomic::{AtomicU64, Ordering};

use model::capacity::{Capacity, PROCESS_BYTES};
use model::{PartParams, RestorePart};

use super::*;

const MIB: u64 = 1 << 20;

impl Client {
    /// Writes enough keys for their removal to be a loss. Each has a value of `length` times `letter`.
    async fn fill(&self, letter: &str, length: usize) {
        let value = Text::from(letter.repeat(length));
        for batch in 0..2 {
            let set = |number| KvOp {
                value: value.clone(),
                ..kv(KvVerb::Set, &format!("orders/{batch}/{number}"))
            };
            self.apply(Command::Txn((0..50).map(set).collect())).await;
        }
    }

    async fn has_orders(&self) -> bool {
        self.entry("orders/0/0").await.is_some()
    }

    /// Fills the cluster and restores a snapshot from before. Returns that snapshot, and the index of the loss.
    async fn lose(&self, length: usize) -> (Vec<u8>, Index) {
        self.put("first", "key").await;
        let empty = self.save().await;
        self.fill("x", length).await;
        let index = self.restore(&empty).await;
        (empty, index)
    }

    async fn acknowledge(&self) {
        self.write(history(HistoryOp::Acknowledge(None))).await.unwrap();
    }

    async fn kept(&self) -> Vec<Index> {
        self.status().await.restores.iter().map(|kept| kept.index).collect()
    }

    async fn capacity(&self) -> Capacity {
        let options = OperateOptions { token: self.options.token.clone(), ..Default::default() };
        *self.cluster.operate(operation::Capacity, options).await.unwrap()
    }
}

/// Starts a server with this capacity, or with 0 for that of its memory. Also returns that memory, which may be changed.
async fn start_small(max_state_bytes: u64) -> (SingleServer, Client, Arc<AtomicU64>) {
    let memory = Arc::new(AtomicU64::new(1024 * MIB));
    let probed = Arc::clone(&memory);
    let mut config = with_history(Config { acl: acl(), ..config("one") });
    config.capacity.memory = Some(Arc::new(move || Some(probed.load(Ordering::Relaxed))));
    config.capacity.max_state_bytes.set(max_state_bytes);
    let clock = Arc::new(PausedClock(Instant::now()));
    let server = Box::pin(SingleServer::start_with_clock(config, clock)).await;
    let root = Client::new(server.cluster.clone());
    (server, root, memory)
}

#[track_caller]
fn assert_spares(refused: &Error, loss: Index, way_on: &str) {
    let Error::Conflict(text) = refused.kind() else { panic!("{refused}") };
    let (condition, _) = model::NeededOption::of_refusal(text);
    assert!(condition.ends_with(&format!("consul history undo {loss}")), "{text}");
    assert!(text.contains("consul status -acknowledge") && text.contains(way_on), "{text}");
}

#[tokio::test(start_paused = true)]
async fn later_states_make_room_for_the_one_before_a_loss() {
    let (_server, root) = start(acl()).await;
    let (empty, loss) = root.lose(1).await;
    let second = root.restore(&empty).await;
    for _ in 0..14 {
        root.restore(&empty).await;
    }
    let warnings = root.try_restore(&empty, false).await.unwrap().warnings;
    let dropped = format!("the restore at index {second} can no longer be undone");
    assert!(warnings.len() == 1 && warnings[0].ends_with(&dropped), "{warnings:?}");
    let kept = root.kept().await;
    assert!(kept.len() == 16 && kept[0] == loss && !kept.contains(&second), "{kept:?}");
    root.undo_restore(loss).await;
    assert!(root.has_orders().await && root.status().await.losses.is_empty());
}

#[tokio::test(start_paused = true)]
async fn what_would_give_up_the_undo_of_a_loss_is_refused_until_that_is_acknowledged() {
    let (server, root) = start(acl()).await;
    let limits = server.server.journal().configured_limits();
    server.server.journal().set_limits(journal::Limits { max_bytes: 150_000, ..limits });
    let (empty, loss) = root.lose(1000).await;
    root.put("large", &"x".repeat(60_000)).await;
    assert_spares(&root.try_restore(&empty, false).await.unwrap_err(), loss, ": no-undo");
    assert_spares(&root.write(configure(Some(false), None)).await.unwrap_err(), loss, "history");
    assert_eq!(root.kept().await, [loss]);

    root.acknowledge().await;
    let later = root.restore(&empty).await;
    assert_eq!(root.kept().await, [later]);
}

#[tokio::test(start_paused = true)]
async fn until_the_upgrade_is_finished_no_state_goes_before_an_older_one() {
    let (_env, root) = start_unfinished().await;
    let (empty, loss) = root.lose(1).await;
    for _ in 0..15 {
        root.restore(&empty).await;
    }
    assert_spares(&root.try_restore(&empty, false).await.unwrap_err(), loss, "finish the upgrade");
    root.try_restore(&empty, true).await.unwrap();
    root.undo_restore(loss).await;
    assert!(root.has_orders().await);
    assert_eq!(root.kept().await.len(), 16);
}

#[tokio::test(start_paused = true)]
async fn the_state_before_a_loss_expires_only_once_that_is_acknowledged() {
    let (server, root) = start(acl()).await;
    let limits = server.server.journal().configured_limits();
    server.server.journal().set_limits(journal::Limits { max_age: 10 * SECOND, ..limits });
    let (empty, loss) = root.lose(1).await;
    root.restore(&empty).await;
    tokio::time::sleep(15 * SECOND).await;
    assert_eq!(root.kept().await, [loss]);
    root.acknowledge().await;
    tokio::time::sleep(2 * SECOND).await;
    assert!(root.kept().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_loss_outlasts_an_undo_that_lacks_its_objects_too() {
    let (_server, root) = start(acl()).await;
    root.put("first", "key").await;
    let before_orders = root.restore(&root.save().await).await;
    root.fill("x", 1).await;
    let with_orders = root.restore(&root.save().await).await;
    root.apply(delete_tree("orders/")).await;
    let (_, loss) = root.lose(1).await;
    root.undo_restore(before_orders).await;
    assert_eq!(root.status().await.losses[0].index, loss);
    root.undo_restore(with_orders).await;
    assert_eq!(root.status().await.losses, []);
}

#[tokio::test(start_paused = true)]
async fn a_whole_restore_waits_for_the_undo_of_a_lossy_part() {
    let (_server, root) = start(acl()).await;
    root.put("first", "key").await;
    let empty = root.save().await;
    root.fill("x", 1).await;
    let part = RestorePart::parse(PartParams { only: Some(b"kv"), ..PartParams::default() });
    let token = root.options.token.clone();
    let options = RestoreOptions { token, part: Some(part.unwrap()), ..RestoreOptions::default() };
    let summary = root.cluster.restore(options, stream(empty.clone())).await.unwrap();
    let loss = summary.restored.unwrap().index;
    assert_spares(&root.try_restore(&empty, true).await.unwrap_err(), loss, "");
    root.undo(loss, false).await.unwrap().unwrap();
    assert!(root.has_orders().await);
    root.restore(&empty).await;
}

#[tokio::test(start_paused = true)]
async fn a_flood_in_a_kept_state_counts_until_its_loss_is_acknowledged() {
    let (_server, root, _) = start_small(MIB).await;
    let (_, loss) = root.lose(7000).await;
    root.put("large", &"x".repeat(50_000)).await;
    tokio::time::sleep(5 * SECOND).await;
    assert_eq!(root.kept().await, [loss]);
    assert!(root.capacity().await.is_warning());
    root.acknowledge().await;
    assert!(!root.capacity().await.is_warning());
    tokio::time::sleep(2 * SECOND).await;
    assert_eq!(root.capacity().await.size.kept, 0);
}

#[tokio::test(start_paused = true)]
async fn other_kept_states_refuse_no_writer_and_only_the_newest_stays_in_a_full_cluster() {
    let (_server, root, _) = start_small(MIB).await;
    root.fill("a", 4500).await;
    let old = root.save().await;
    root.fill("b", 4500).await;
    let first = root.restore(&old).await;
    tokio::time::sleep(5 * SECOND).await;
    let capacity = root.capacity().await;
    assert!(capacity.size.total() > MIB * 3 / 4 && !capacity.is_warning(), "{capacity:?}");
    root.put("large", &"x".repeat(100_000)).await;

    let undone = root.undo_restore(first).await;
    let warnings = undone.restore.unwrap().warnings;
    assert!(warnings.concat().contains("to free the servers' memory"), "{warnings:?}");
    assert_eq!(root.kept().await, [undone.index]);
}

#[tokio::test(start_paused = true)]
async fn a_restore_is_refused_only_if_a_server_would_run_out() {
    let (_server, root, memory) = start_small(0).await;
    let resize = async |bytes| {
        memory.store(bytes, Ordering::Relaxed);
        tokio::time::sleep(15 * SECOND).await;
    };
    root.fill("a", 10_000).await;
    let old = root.save().await;
    root.fill("b", 10_000).await;
    let first = root.restore(&old).await;

    // Half of so little memory is for data.
    resize(4 * MIB).await;
    let token = root.options.token.clone();
    let dry_run = RestoreOptions { token, dry_run: true, ..RestoreOptions::default() };
    for refused in [
        root.try_restore(&old, false).await.unwrap_err(),
        root.cluster.restore(dry_run, stream(old.clone())).await.unwrap_err(),
        root.undo_with(first, RestoreChoices::default()).await.unwrap_err(),
    ] {
        let Error::Full(text) = refused.kind() else { panic!("{refused}") };
        assert!(text.starts_with("the server one has 4 MiB of memory, and needs "), "{text}");
    }
    assert_eq!(root.kept().await, [first]);

    resize(6 * MIB).await;
    let summary = root.try_restore(&old, false).await.unwrap();
    assert!(
        summary.warnings.concat().contains(&format!("index {first} can no longer")),
        "{summary:?}"
    );
    resize(PROCESS_BYTES).await;
    root.undo_restore(summary.restored.unwrap().index).await;
}
