//! The results of recent filters over the whole catalog, so that the next read looks only at what has changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use locks::Mutex;
use model::{Buffer, Criteria, MemoryShares, Permissions};
use state::{MatchedTable, Matches, RowBudget, View};
use tokio::time::{Duration, Instant, sleep};

/// The most results that are kept.
const RESULTS_MAX: usize = 1024;

/// The most matching rows in all of them.
const ROWS_MAX: usize = 250_000;

/// What a result with its expression, and each of its rows, is taken to need. A server with little memory keeps fewer.
const RESULT_BYTES: usize = 32 << 10;
const ROW_BYTES: usize = 128;

/// How long an unused result is kept. It holds on to the rows that have been replaced since.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The time between two searches for unused results.
const SWEEP_INTERVAL: Duration = Duration::from_secs(15);

type Question = (MatchedTable, Arc<Criteria>);

pub(crate) struct RecentMatches(Mutex<Table>);

#[derive(Default)]
struct Table {
    slots: BTreeMap<Question, Vec<Slot>>,
    /// The numbers of slots, and of their rows.
    count: usize,
    rows: usize,
    count_max: usize,
    rows_max: usize,
}

struct Slot {
    permissions: Permissions,
    matches: Matches,
    used: Instant,
}

impl RecentMatches {
    pub(crate) fn new(memory: MemoryShares) -> Self {
        let half = memory.bytes(Buffer::HeldLists) / 2;
        let count_max = RESULTS_MAX.min(half / RESULT_BYTES);
        let rows_max = ROWS_MAX.min(half / ROW_BYTES);
        Self(Mutex::new(Table { count_max, rows_max, ..Table::default() }))
    }

    /// Returns the matches in a view, and keeps them if there is room. `None` as for [`Matches::new`].
    pub(super) fn find(
        &self,
        view: &View,
        table: MatchedTable,
        criteria: &Arc<Criteria>,
        permissions: &Permissions,
        budget: &RowBudget,
    ) -> Option<Matches> {
        let question = (table, Arc::clone(criteria));
        let earlier = self.0.lock().get(&question, permissions);
        let matches =
            Matches::new(view, (&question.0, criteria), earlier.as_ref(), permissions, budget)?;
        let slot = Slot {
            permissions: permissions.clone(),
            matches: matches.clone(),
            used: Instant::now(),
        };
        // The replaced result is freed after the lock.
        let _replaced = self.0.lock().put(question, slot);
        Some(matches)
    }

    /// Removes the unused results. Never returns.
    pub(crate) async fn run(&self) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            let unused = self.0.lock().take_unused();
            if !unused.is_empty() {
                scheduler::drop_in_background(unused);
            }
        }
    }
}

impl Table {
    fn get(&self, question: &Question, permissions: &Permissions) -> Option<Matches> {
        let slot = self.slots.get(question)?.iter().find(|it| it.permissions == *permissions)?;
        Some(slot.matches.clone())
    }

    /// Returns the slot that this one replaces.
    fn put(&mut self, question: Question, slot: Slot) -> Option<Slot> {
        let replaced = self.slots.get_mut(&question).and_then(|slots| {
            let at = slots.iter().position(|it| it.permissions == slot.permissions)?;
            Some(slots.swap_remove(at))
        });
        self.subtract(replaced.as_slice());
        if self.count < self.count_max && self.rows + slot.matches.count() <= self.rows_max {
            (self.count, self.rows) = (self.count + 1, self.rows + slot.matches.count());
            self.slots.entry(question).or_default().push(slot);
        }
        replaced
    }

    fn take_unused(&mut self) -> Vec<Slot> {
        let mut unused = Vec::new();
        self.slots.retain(|_, slots| {
            unused.extend(slots.extract_if(.., |slot| slot.used.elapsed() > IDLE_MAX));
            !slots.is_empty()
        });
        self.subtract(&unused);
        unused
    }

    fn subtract(&mut self, slots: &[Slot]) {
        self.count -= slots.len();
        self.rows -= slots.iter().map(|it| it.matches.count()).sum::<usize>();
    }
}
