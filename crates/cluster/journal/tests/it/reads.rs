//! Scans and lookups against a list of all changes.

use journal::{Item, Limits, Order, Place, TimeError};
use model::Uuid;
use model::history::{ChangeFilter, Kind, MissingReason};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::node::{Node, Row, SMALL, collect, settle};

fn place((id, position, _): &Row) -> Place {
    Place { index: id.index, position: *position }
}

/// Returns a server with large and small records in closed segments, in the open one and in the queue.
async fn mixed(rng: &mut StdRng) -> Node {
    let mut node = Node::start(1, Limits { max_bytes: 3 << 20, ..SMALL }).await;
    for round in 0..3 {
        settle().await;
        for _ in 0..500 {
            let key =
                format!("{}/{}", ["a", "B"][rng.random_range(0..2)], rng.random_range(0..600));
            node.put(&key, vec![b'0' + round; rng.random_range(0..1500)]);
            node.delete_tree("nothing");
        }
        node.delete_tree(["a/", "B/1", ""][usize::from(round)]);
    }
    node
}

#[tokio::test(start_paused = true)]
async fn scans_return_what_range_and_filter_select() {
    let mut rng = StdRng::seed_from_u64(1);
    let node = mixed(&mut rng).await;
    let (reader, all) = (node.reader(), &node.expected);
    assert!(node.files().len() > 3 && !reader.is_in_memory(1));
    node.assert_complete();
    for _ in 0..80 {
        let mut row = || &all[rng.random_range(0..all.len())];
        let (one, other, name) = (place(row()), place(row()), row().2.name.clone());
        let (after, before) = (one.min(other), one.max(other));
        let filter = match rng.random_range(0..5) {
            0 => ChangeFilter { name: Some(name), ..ChangeFilter::default() },
            1 => ChangeFilter { prefix: name[..3].into(), ..ChangeFilter::default() },
            2 => ChangeFilter { kinds: vec![Kind::History], ..ChangeFilter::default() },
            3 => ChangeFilter { prefix: "b/".into(), ..ChangeFilter::default() },
            _ => ChangeFilter::default(),
        };
        let order = [Order::Ascending, Order::Descending][rng.random_range(0..2)];
        let select = |after: Place, before: Place| {
            let is_selected = |row: &&Row| {
                (after..before).contains(&place(row))
                    && filter.matches_name(row.2.kind, &row.2.name)
            };
            let rows = all.iter().filter(is_selected).cloned();
            if order == Order::Ascending { rows.collect::<Vec<_>>() } else { rows.rev().collect() }
        };
        let items: Vec<Item> = reader.scan(after, before, order, &filter).collect();
        assert!(collect(items.iter().cloned(), order) == select(after, before), "{filter:?}");
        // A cursor divides what was returned from what follows.
        let middle = items.len() / 2;
        for (number, item) in items.iter().enumerate().skip(middle).take(3) {
            let Item::Passed(cursor) = *item else { continue };
            let rest = match order {
                Order::Ascending => select(cursor.into(), before),
                Order::Descending => select(after, cursor.into()),
            };
            assert!(collect(items[number..].iter().cloned(), order) == rest, "{cursor}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn indexes_and_times_name_the_last_record_that_is_not_after_them() {
    let node = mixed(&mut StdRng::seed_from_u64(2)).await;
    let reader = node.reader();
    for index in (1..node.log.len() as u64 + 20).step_by(37) {
        let (expected, ..) = node.expected.iter().rfind(|(id, ..)| id.index <= index).unwrap();
        assert_eq!(reader.record_at(index).unwrap().record, *expected);
        assert_eq!(reader.record_at_time(expected.time_ms + 9).unwrap().record, *expected);
    }
    let Err(TimeError::Missing(hole)) = reader.record_at_time(5) else { panic!() };
    assert_eq!(hole.reason, MissingReason::Expired);
}

#[tokio::test(start_paused = true)]
async fn a_time_across_which_a_clock_went_backwards_is_ambiguous() {
    let mut node = Node::start(1, SMALL).await;
    for time_ms in [2000, 3000, 2500, 4000] {
        node.now_ms = time_ms - 10;
        node.put("key", time_ms.to_string());
    }
    for _ in ["queue", "files"] {
        let at = |time_ms| node.reader().record_at_time(time_ms).map(|it| it.record.index);
        let expected = [Ok(2), Err(TimeError::Ambiguous(2, 4)), Ok(4), Ok(5)];
        assert_eq!([2499, 2700, 3000, 9000].map(at), expected);
        settle().await;
    }
}

/// The two checks share their journal, which takes seconds to write.
#[tokio::test(start_paused = true)]
async fn a_large_journal_is_read_in_small_parts() {
    let mut node = Node::start(1, Limits::default()).await;
    for number in 0..45_000 {
        node.put(&format!("key/{number}"), "");
    }
    node.delete_tree("key/");
    settle().await;
    a_name_is_found_among_many_without_reading_them(&node);
    a_page_of_a_large_record_reads_only_its_own_blocks(&node);
}

fn a_name_is_found_among_many_without_reading_them(node: &Node) {
    assert!(node.coverage().bytes > 8 << 20);
    for (name, versions) in [("key/0", 2), ("key/31234", 2), ("key/9999", 2), ("key/", 0), ("z", 0)]
    {
        let filter = ChangeFilter { name: Some(name.into()), ..ChangeFilter::default() };
        let reader = node.reader();
        let mut scan = reader.scan(Place::START, Place::END, Order::Descending, &filter);
        assert_eq!(collect(&mut scan, Order::Descending).len(), versions, "{name}");
        assert!(scan.bytes_scanned() < 400 << 10, "{name}: {scan:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_author_is_found_without_reading_the_blocks_of_others() {
    let mut node = Node::start(1, Limits { max_bytes: 2 << 20, ..SMALL }).await;
    let [busy, rare, idle] = [1, 2, 3].map(Uuid::from_u128);
    let mut of_rare = Vec::new();
    for round in 0..6 {
        node.accessor = Some(busy);
        node.put_many(130);
        node.accessor = Some(rare);
        of_rare.push(node.put("rare", round.to_string()));
        node.accessor = None;
        node.put_many(130);
        // The open segment is resumed, and must get its authors again.
        if round == 2 {
            node.checkpoint().await;
            node.crash().await;
        }
    }
    settle().await;
    node.assert_complete();
    let reader = node.reader();
    let scan_of = |accessor: Uuid| {
        let filter = ChangeFilter { accessor: Some(accessor), ..ChangeFilter::default() };
        let mut scan = reader.scan(Place::START, Place::END, Order::Ascending, &filter);
        let rows = collect(&mut scan, Order::Ascending);
        (Vec::from_iter(rows.iter().map(|(id, ..)| id.index)), scan.bytes_scanned())
    };
    assert_eq!(scan_of(rare).0, of_rare);
    assert_eq!(scan_of(busy).0.len(), 6 * 130);
    // Only the open segment, of at most 256 KiB, has no index.
    let (found, bytes) = scan_of(idle);
    assert!(found.is_empty() && bytes < 400 << 10, "{bytes}");
    assert!(node.coverage().bytes > 1500 << 10);
}

#[tokio::test(start_paused = true)]
async fn a_reader_keeps_its_version_while_segments_are_removed() {
    let mut node = Node::start(1, SMALL).await;
    node.put_many(400);
    settle().await;
    let (reader, expected, mut newest) =
        (node.reader(), node.expected.clone(), node.journal.subscribe());
    node.put_many(1500);
    assert_eq!(*newest.borrow_and_update(), 1901);
    settle().await;
    assert!(node.coverage().expired > 400);
    let scan = reader.scan(Place::START, Place::END, Order::Ascending, &ChangeFilter::default());
    assert!(collect(scan, Order::Ascending) == expected);
}

fn a_page_of_a_large_record_reads_only_its_own_blocks(node: &Node) {
    let (reader, index) = (node.reader(), node.expected.last().unwrap().0.index);
    let filter = ChangeFilter { prefix: "key/".into(), ..ChangeFilter::default() };
    let middle = Place { index, position: 20_000 };
    for (after, before, order) in
        [(Place::START, middle, Order::Descending), (middle, Place::END, Order::Ascending)]
    {
        let (mut scan, mut count) = (reader.scan(after, before, order, &filter), 0);
        while count < 1000 {
            if let Item::Part(part) = scan.next().unwrap() {
                count += part.changes.len();
            }
        }
        // The index alone has more than 600 kB of these names.
        assert!(scan.bytes_scanned() < 400 << 10, "{order:?}: {scan:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_record_reads_the_same_from_the_queue_and_from_the_files() {
    let mut node = Node::start(1, Limits::default()).await;
    for number in 0..3000 {
        node.put(&format!("key/{number}"), "");
    }
    settle().await;
    let index = node.delete_tree("key/");
    let deleted = node.expected[node.expected.len() - 3000..].to_vec();
    node.put("key/1", "later");
    for is_queued in [true, false] {
        let reader = node.reader();
        assert_eq!(reader.is_in_memory(index - 1), is_queued);
        for order in [Order::Ascending, Order::Descending] {
            let [after, before] = [700, 2900].map(|position| Place { index, position });
            let scan = reader.scan(after, before, order, &ChangeFilter::default());
            let mut found = collect(scan, order);
            found.sort_by_key(place);
            assert!(found == deleted[700..2900], "{is_queued} {order:?}");
        }
        node.assert_complete();
        settle().await;
    }
}
