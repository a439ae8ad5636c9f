//! Executes authorized reads: short ones on the event loop, long ones in the background.
//!
//! Every read starts on the event loop with a row budget, since changing threads costs more than most reads do. A read that
//! exceeds the budget starts over in the background, on the same view. One that exceeds a second budget there waits for its
//! turn, so that the longest reads neither queue in front of other work nor hold rows without a bound.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use locks::Mutex;
use model::{Buffer, Error, Index, MemoryShares, Permissions, ReadRequest, ReadResponse};
use scheduler::{Priority, backlog};
use state::{IndexedResponse, ReadContext, RowBudget, StoreReader, Subscription, View, WatchSet};
use tokio::sync::Semaphore;
use tokio::time::{Duration, Instant, timeout};

use super::change_times::ChangeTimes;
use super::registry;
use super::selection::{self, RecentMatches, Selection};
use crate::metrics;

/// The most reads of more than [`backlog::SHORT_ROWS_MAX`] rows that run at a time.
const LONGEST_READS_MAX: usize = 2;

/// How long such a read waits for the readers of earlier lists to take their rows.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(5);

/// The executor of a server's reads.
pub(crate) struct ReadExecutor {
    state: StoreReader,
    rows_max: usize,
    longest_inline: AtomicUsize,
    /// One filter expression runs at a time, so that other long reads don't queue behind expensive ones.
    filter_permits: Arc<Semaphore>,
    longest_permits: Arc<Semaphore>,
    backlog: Arc<BacklogWait>,
    pub(crate) recent_matches: Arc<RecentMatches>,
}

/// The wait of the longest reads for the backlog.
struct BacklogWait {
    rows_max: usize,
    full_since: Mutex<Option<Instant>>,
}

/// One attempt to answer a read.
pub(crate) struct Attempt {
    pub(crate) view: View,
    /// The times of the view's indexes, if the response needs them.
    pub(crate) times: Option<Arc<ChangeTimes>>,
    pub(crate) permissions: Permissions,
    pub(crate) selection: Option<Selection>,
    /// The index that the result must be newer than; 0 accepts any result.
    pub(crate) after: Index,
    /// Whether the query has waited already.
    pub(crate) has_waited: bool,
    /// The start of the attempt, for metrics.
    pub(crate) started: Instant,
}

/// The result of an [`Attempt`].
#[allow(clippy::large_enum_variant, reason = "it is returned and unpacked at once")]
pub(crate) enum Outcome {
    /// The filtered response.
    Ready { found: IndexedResponse<ReadResponse>, is_filtered: bool },
    /// The result is not new. The subscription fires when that may have changed.
    Unchanged(Subscription),
}

impl ReadExecutor {
    pub(crate) fn new(state: StoreReader, rows_max: usize, memory: MemoryShares) -> Self {
        Self {
            state,
            rows_max,
            longest_inline: AtomicUsize::new(0),
            filter_permits: Arc::new(Semaphore::new(1)),
            longest_permits: Arc::new(Semaphore::new(LONGEST_READS_MAX)),
            backlog: Arc::new(BacklogWait::new(memory)),
            recent_matches: Arc::new(RecentMatches::new(memory)),
        }
    }

    /// Returns the most rows that a read has visited on the event loop.
    pub(crate) fn longest_inline(&self) -> usize {
        self.longest_inline.load(Ordering::Relaxed)
    }

    pub(crate) async fn execute(
        &self,
        request: &ReadRequest,
        attempt: Attempt,
    ) -> Result<Outcome, Error> {
        let subscription = {
            let budget = RowBudget::new(self.rows_max);
            let mut watch =
                if attempt.after > 0 { WatchSet::enabled() } else { WatchSet::disabled() };
            let found = attempt.run(request, &mut watch, &budget);
            self.longest_inline.fetch_max(budget.spent(), Ordering::Relaxed);
            if let Some(found) = found {
                return Ok(found);
            }
            // A long read subscribes before it runs. Afterwards its view is likely outdated, so the subscription would fire
            // at once, and unrelated writes would make it repeat forever.
            let subscription = self.state.subscribe(&attempt.view, &watch);
            if !budget.is_exceeded() {
                return Ok(Outcome::Unchanged(subscription));
            }
            subscription
        };
        // The box keeps this rare state out of the future of every waiting query.
        let found = Box::pin(self.run_in_background(request.clone(), attempt)).await?;
        Ok(found.unwrap_or(Outcome::Unchanged(subscription)))
    }

    async fn run_in_background(
        &self,
        mut request: ReadRequest,
        mut attempt: Attempt,
    ) -> Result<Option<Outcome>, Error> {
        let is_filter =
            attempt.selection.as_ref().is_some_and(|it| !it.criteria.expression.is_empty());
        if !registry::is_table_summary(&request) {
            let work = move || {
                let budget = RowBudget::new(backlog::SHORT_ROWS_MAX);
                let found = attempt.run(&request, &mut WatchSet::disabled(), &budget);
                if budget.is_exceeded() { Err(Box::new((request, attempt))) } else { Ok(found) }
            };
            match scheduler::offload(Priority::Low, work).await {
                Ok(found) => return Ok(found),
                Err(longer) => (request, attempt) = *longer,
            }
        }
        let permits = if is_filter { &self.filter_permits } else { &self.longest_permits };
        let (turn, wait) = (Arc::clone(permits).acquire_owned(), Arc::clone(&self.backlog));
        let in_turn = scheduler::spawned(async move {
            let permit = turn.await;
            wait.until_short().await?;
            let work = move || {
                let (_permit, budget) = (permit, RowBudget::unlimited());
                let found = attempt.run(&request, &mut WatchSet::disabled(), &budget);
                let rows = match &found {
                    Some(Outcome::Ready { found, .. }) => model::Filter::row_count(&found.response),
                    _ => 0,
                };
                // The rows count until the caller, which may be suspended, takes them.
                (found, backlog::hold(rows))
            };
            Ok(scheduler::offload(Priority::Low, work).await)
        });
        in_turn.await.map(|(found, _rows)| found)
    }
}

impl BacklogWait {
    fn new(memory: MemoryShares) -> Self {
        let rows_max = memory.bytes(Buffer::HeldLists) / backlog::ROW_BYTES;
        Self { rows_max, full_since: Mutex::default() }
    }

    /// Waits while too many rows are held. Once that has lasted for the timeout, reads fail at once.
    async fn until_short(&self) -> Result<(), Error> {
        let full_since = || self.full_since.lock();
        let waited = full_since().get_or_insert_with(Instant::now).elapsed();
        let rows = self.rows_max;
        if timeout(BACKLOG_TIMEOUT.saturating_sub(waited), backlog::until_short(rows))
            .await
            .is_err()
        {
            return Err(Error::Busy(format!("{rows} rows of long lists wait for slow clients")));
        }
        *full_since() = None;
        Ok(())
    }
}

impl Attempt {
    /// Returns the filtered response; `None` if it is not new or exceeds the budget.
    fn run(
        &self,
        request: &ReadRequest,
        watch: &mut WatchSet,
        budget: &RowBudget,
    ) -> Option<Outcome> {
        let _scope = scheduler::profile::enter(format_args!("read {}", request.name()));
        let permissions = &self.permissions;
        if self.after > 0 && registry::is_table_summary(request) {
            let cx = ReadContext { watch, permissions, budget: &RowBudget::new(0) };
            if !registry::read(request, &self.view, cx).is_newer_than(self.after) {
                return None;
            }
            watch.clear();
        }
        let cx = ReadContext { watch, permissions, budget };
        let (mut found, remainder) =
            selection::read(request, self.selection.as_ref(), &self.view, cx);
        if budget.is_exceeded() {
            return None;
        }
        let is_concealed = found.conceal_for(request, &self.view, permissions);
        // Hidden writes raise this index too. If it ended a wait, a query would reveal in which folder they happen.
        let has_risen = found.is_missing_folder && !self.has_waited && found.index > self.after;
        if !has_risen && !found.is_newer_than(self.after) {
            return None;
        }
        metrics::record_read(request, &found.response, self.started);
        if let Some(times) = &self.times {
            times.add_times(&mut found.response, self.view.restore_index());
        }
        let is_filtered = found.response.filter_for(request, permissions) || is_concealed;
        let is_filtered = remainder.apply(&mut found.response) || is_filtered;
        Some(Outcome::Ready { found, is_filtered })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_suspended_read_does_not_stall_the_others() {
        let store = state::Store::new();
        let executor = ReadExecutor::new(store.reader(), 1, MemoryShares::default());
        let read = || {
            let expression = "Node == a".into();
            let request = model::MatchingServices { expression, ..Default::default() }.into();
            let attempt = Attempt {
                selection: Selection::of(&request, None, &executor.recent_matches),
                view: store.reader().view(),
                times: None,
                permissions: Permissions::unlimited(),
                after: 0,
                has_waited: false,
                started: Instant::now(),
            };
            Box::pin(executor.run_in_background(request, attempt))
        };
        let (running, mut suspended) = (executor.filter_permits.acquire().await, read());
        assert!((&mut suspended).now_or_never().is_none());
        drop(running);
        for read in [read(), suspended] {
            let outcome = timeout(Duration::from_secs(1), read).await;
            assert!(matches!(outcome, Ok(Ok(Some(Outcome::Ready { .. })))));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_reads_fail_while_slow_clients_hold_too_many_rows() {
        let wait = BacklogWait::new(MemoryShares::default());
        let (held, started) = (backlog::hold(8_388_608), Instant::now());
        // Only the first one waits.
        for _ in 0..2 {
            assert!(matches!(wait.until_short().await, Err(Error::Busy(_))));
            assert_eq!(started.elapsed(), BACKLOG_TIMEOUT);
        }
        drop(held);
        assert_eq!(wait.until_short().await, Ok(()));
    }
}
