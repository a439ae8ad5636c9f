//! Crashes, damage, and disks that are full or hang.

use std::time::Duration;

use consensus::sim::{Crash, DiskFault};
use journal::{Item, Limits, Order, Place};
use model::history::{ChangeFilter, Gap};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

use crate::node::{Node, SMALL, rows, settle};

#[tokio::test(start_paused = true)]
async fn a_crash_at_any_moment_loses_and_repeats_nothing() {
    for seed in 0..10 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut node = Node::start(seed, Limits { max_bytes: 2 << 20, ..SMALL }).await;
        for _ in 0..8 {
            node.put_many(rng.random_range(0..70));
            if rng.random() {
                node.checkpoint().await;
            }
            node.storage.crash_after(rng.random_range(0..6), Crash::PowerLost { may_tear: true });
            node.put_many(rng.random_range(0..120));
            sleep(Duration::from_millis(rng.random_range(0..100))).await;
            node.crash().await;
            node.assert_complete();
        }
        settle().await;
        node.assert_complete();
    }
}

#[tokio::test(start_paused = true)]
async fn records_that_the_log_has_lost_are_replaced() {
    for kept in [1, 150, 299] {
        let mut node = Node::start(1, SMALL).await;
        node.put_many(300);
        node.journal.sync().await;
        node.log.truncate(kept);
        node.crash().await;
        settle().await;
        node.assert_complete();
        node.put("new", "");
        node.assert_complete();
        node.checkpoint().await;
        node.crash().await;
        node.assert_complete();
    }
}

#[tokio::test(start_paused = true)]
async fn damage_is_named_and_never_returned() {
    for seed in 0..30 {
        let mut node = Node::start(seed, SMALL).await;
        node.put_many(300);
        node.checkpoint().await;
        let (name, bytes) = node.files().swap_remove(usize::try_from(seed % 3).unwrap());
        let offset = StdRng::seed_from_u64(seed).random_range(0..bytes.len() >> (seed % 5 * 3));
        assert!(node.storage.damage(&name, bytes.len() - 1 - offset, 4));
        if seed % 2 == 0 {
            node.crash().await;
        }
        for is_repaired in [false, true] {
            let (reader, mut missing) = (node.reader(), node.expected.clone());
            for item in
                reader.scan(Place::START, Place::END, Order::Ascending, &ChangeFilter::default())
            {
                match item {
                    Item::Part(part) => {
                        let rows = rows(&part);
                        assert!(node.expected.contains(&rows[0]), "seed {seed}");
                        missing.retain(|(id, ..)| *id != part.id());
                    }
                    Item::Hole(hole) => {
                        assert!(
                            !is_repaired || reader.coverage().gaps == [hole.range],
                            "seed {seed}"
                        );
                        missing.retain(|(id, ..)| {
                            !(hole.range.from..=hole.range.to).contains(&id.index)
                        });
                    }
                    Item::Passed(_) => {}
                }
            }
            assert!(missing.is_empty(), "seed {seed}");
            settle().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_leaves_a_gap() {
    let mut node = Node::start(1, SMALL).await;
    for fault in [DiskFault::None, DiskFault::Full, DiskFault::None] {
        node.storage.set_fault(fault);
        node.put_many(10);
        settle().await;
    }
    assert_eq!(node.coverage().gaps, [Gap { from: 12, to: 21 }]);
    assert_eq!(node.reader().record_at(21).unwrap().record, node.expected[20].0);
}

#[tokio::test(start_paused = true)]
async fn a_sync_after_a_failed_one_makes_all_records_durable() {
    let mut node = Node::start(1, Limits::default()).await;
    for fault in [DiskFault::None, DiskFault::SyncFails, DiskFault::None] {
        node.storage.set_fault(fault);
        node.put_many(100);
        node.checkpoint().await;
    }
    node.crash().await;
    node.assert_complete();
}

#[tokio::test(start_paused = true)]
async fn large_deletions_in_a_row_leave_no_gap() {
    let mut node = Node::start(1, Limits::default()).await;
    node.journal.set_memory(model::MemoryShares::of_server(Some(256 << 20)));
    let folders = ["a/", "b/", "c/"];
    for folder in folders {
        for number in 0..1100 {
            node.put(&format!("{folder}{number}"), [1; 5000]);
        }
        settle().await;
    }
    node.storage.stall();
    for folder in folders {
        node.delete_tree(folder);
    }
    node.put("after", "1");
    node.storage.unstall();
    settle().await;
    assert_eq!(node.coverage().gaps, []);
}

#[tokio::test(start_paused = true)]
async fn a_hanging_disk_bounds_the_queue_and_the_wait_of_a_checkpoint() {
    let mut node = Node::start(1, Limits::default()).await;
    settle().await;
    node.storage.stall();
    let value = vec![1; 512 << 10];
    let newest = (0..140).map(|number| node.put(&number.to_string(), &value)).last().unwrap();
    let began = Instant::now();
    node.journal.sync().await;
    assert_eq!(began.elapsed(), Duration::from_secs(5));
    let [Gap { from: 2, to }] = node.coverage().gaps[..] else { panic!("{:?}", node.coverage()) };
    assert!((125..=130).contains(&(newest - to)), "{to}");
}

#[test]
fn a_segment_of_the_first_format_is_read() {
    let recorded = include_bytes!("../../../../../fuzz/corpus/journal/closed");
    assert_eq!(journal::decode_segment(recorded).unwrap(), 4);
    // Without its summary it is read as a torn segment.
    assert_eq!(journal::decode_segment(&recorded[..recorded.len() - 1]).unwrap(), 4);
}
