//! The reads that wait for a change.
//!
//! One task reads the names in new records, and wakes only the reads whose filter has one of them. It moves the cursors of
//! the others, so that they never scan what it has seen.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use journal::{Item, Order, Place, Reader};
use locks::{Mutex, MutexGuard};
use model::history::{ChangeFilter, Cursor, Kind};
use model::{Index, Text};
use scheduler::Priority;
use tokio::sync::{Notify, oneshot};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout_at};

use crate::local::LocalServer;

/// The cost of waking a read, relative to checking its filter.
const WAKE_COST: usize = 32;

/// The cost of one turn of the event loop. Each full turn also delays the next round by a millisecond, so that constant
/// writes and thousands of reads don't occupy the loop.
const TURN_COST: usize = 512;

/// The most bytes that a round scans on the event loop, and in the background. Beyond those it wakes all reads.
const INLINE_SCAN_MAX: u64 = 64 << 10;
const SCAN_MAX: u64 = 8 << 20;

/// The waiting reads.
#[derive(Default)]
pub(super) struct Feed {
    waiters: Mutex<Waiters>,
    /// Notified for the first read, and for one that is behind the newest record.
    needs_round: Notify,
}

#[derive(Default)]
struct Waiters {
    by_id: BTreeMap<u64, Waiter>,
    next_id: u64,
}

struct Waiter {
    filter: ChangeFilter,
    /// The last record that is known not to concern it.
    cursor: Cursor,
    wake: oneshot::Sender<Cursor>,
}

/// Removes a read that is cancelled.
struct Registration<'a>(&'a Feed, u64);

impl Registration<'_> {
    fn remove(&self) -> Option<Waiter> {
        self.0.waiters().by_id.remove(&self.1)
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.remove();
    }
}

impl Feed {
    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock()
    }

    /// Waits until a record after `cursor` may match the filter. Returns the cursor at which the read continues.
    pub(super) async fn wait(
        &self,
        local: &LocalServer,
        filter: ChangeFilter,
        cursor: Cursor,
        deadline: Instant,
    ) -> Cursor {
        let (wake, woken) = oneshot::channel();
        let (registration, is_first) = {
            let mut waiters = self.waiters();
            let id = waiters.next_id;
            waiters.next_id += 1;
            waiters.by_id.insert(id, Waiter { filter, cursor, wake });
            (Registration(self, id), waiters.by_id.len() == 1)
        };
        if is_first || local.state.view().history().is_none_or(|state| state.end() != cursor) {
            self.needs_round.notify_one();
        }
        match timeout_at(deadline, woken).await {
            Ok(Ok(cursor)) => cursor,
            Ok(Err(_)) | Err(_) => registration.remove().map_or(cursor, |waiter| waiter.cursor),
        }
    }

    /// Wakes the reads that new records concern. Never returns.
    pub(super) async fn run(&self, local: &LocalServer) {
        let mut newest = local.journal.subscribe();
        loop {
            let has_waiters = !self.waiters().by_id.is_empty();
            tokio::select! {
                biased;
                () = self.needs_round.notified() => {}
                Ok(()) = newest.changed(), if has_waiters => {}
            }
            newest.mark_unchanged();
            let oldest = self.waiters().by_id.values().map(|it| it.cursor.record.index).min();
            let Some(after) = oldest else { continue };
            let news = match local.journal.reader(&local.state.view()) {
                Some(reader) => Some(News::read(reader, after).await),
                None => None,
            };
            let (mut from, mut turns) = (0, 0);
            while let Some(next) = self.turn(news.as_ref(), from) {
                (from, turns) = (next, turns + 1);
                yield_now().await;
            }
            if turns > 0 {
                sleep(Duration::from_millis(turns)).await;
            }
        }
    }

    /// Handles some of the reads from this id on. Returns the id at which the next turn continues.
    fn turn(&self, news: Option<&News>, from: u64) -> Option<u64> {
        let mut waiters = self.waiters();
        let (mut woken, mut cost, mut next) = (Vec::new(), 0, None);
        for (id, waiter) in waiters.by_id.range_mut(from..) {
            if cost >= TURN_COST {
                next = Some(*id);
                break;
            }
            cost += 1;
            if news.is_none_or(|news| !news.pass(waiter)) {
                cost += WAKE_COST;
                woken.push(*id);
            }
        }
        for waiter in woken.iter().filter_map(|id| waiters.by_id.remove(id)) {
            // An error means that the read has ended.
            let _ = waiter.wake.send(waiter.cursor);
        }
        next
    }
}

type Names = BTreeMap<Kind, BTreeSet<Text>>;

/// The objects that the records in a range have changed.
struct News {
    after: Index,
    end: Cursor,
    /// `None` if they are too many, or a record is missing.
    names: Option<Names>,
}

impl News {
    async fn read(reader: Reader, after: Index) -> Self {
        let end = reader.state().end();
        let inline = reader.is_in_memory(after).then(|| names(&reader, after, INLINE_SCAN_MAX));
        let names = match inline.flatten() {
            Some(names) => Some(names),
            None => {
                scheduler::offload(Priority::Low, move || names(&reader, after, SCAN_MAX)).await
            }
        };
        Self { after, end, names }
    }

    /// Moves the cursor of a read past these records, unless one of them may concern it.
    fn pass(&self, waiter: &mut Waiter) -> bool {
        let Waiter { filter, cursor, .. } = waiter;
        if cursor.record.index >= self.end.record.index {
            return true;
        }
        let matches = |(kind, names): (&Kind, &BTreeSet<Text>)| {
            let start = kind.normalize(filter.name.as_ref().unwrap_or(&filter.prefix));
            let mut candidates =
                names.range::<[u8], _>((Bound::Included(&*start), Bound::Unbounded));
            candidates.next().is_some_and(|name| filter.matches_name(*kind, name))
        };
        let passes = cursor.timeline == self.end.timeline
            && cursor.record.index >= self.after
            && self.names.as_ref().is_some_and(|names| !names.iter().any(matches));
        if passes {
            *cursor = self.end;
        }
        passes
    }
}

fn names(reader: &Reader, after: Index, bytes_max: u64) -> Option<Names> {
    let (all, mut names) = (ChangeFilter::default(), Names::new());
    let mut scan = reader.scan(Place::after(after), Place::END, Order::Ascending, &all);
    while let Some(item) = scan.next() {
        match item {
            _ if scan.bytes_scanned() > bytes_max => return None,
            Item::Hole(_) => return None,
            Item::Passed(_) => {}
            Item::Part(part) => {
                for change in part.changes {
                    names.entry(change.kind).or_default().insert(change.name);
                }
            }
        }
    }
    Some(names)
}
