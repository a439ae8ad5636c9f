//! Executes authorized reads: short ones on the event loop, long ones in the background.
//!
//! Every read starts on the event loop with a row budget, since changing threads costs more than most reads do. A read that
//! exceeds the budget starts over in the background, on the same view.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use model::{Index, Permissions, ReadRequest, ReadResponse};
use scheduler::Priority;
use store::{IndexedResponse, ReadContext, RowBudget, StoreReader, Subscription, View, WatchSet};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::change_times::ChangeTimes;
use crate::{metrics, registry};

/// The executor of a server's reads.
pub(crate) struct ReadExecutor {
    state: StoreReader,
    rows_max: usize,
    longest_inline: AtomicUsize,
    /// One filter expression runs at a time, so that other long reads don't queue behind expensive ones.
    filter_permits: Arc<Semaphore>,
}

/// One attempt to answer a read.
pub(crate) struct Attempt {
    pub(crate) view: View,
    /// The times of the view's indexes, if the response needs them.
    pub(crate) times: Option<Arc<ChangeTimes>>,
    pub(crate) permissions: Permissions,
    /// The index that the result must be newer than; 0 accepts any result.
    pub(crate) after: Index,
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
    pub(crate) fn new(state: StoreReader, rows_max: usize) -> Self {
        Self {
            state,
            rows_max,
            longest_inline: AtomicUsize::new(0),
            filter_permits: Arc::new(Semaphore::new(1)),
        }
    }

    /// Returns the most rows that a read has visited on the event loop.
    pub(crate) fn longest_inline(&self) -> usize {
        self.longest_inline.load(Ordering::Relaxed)
    }

    pub(crate) async fn execute(&self, request: &ReadRequest, attempt: Attempt) -> Outcome {
        let subscription = {
            let budget = RowBudget::new(self.rows_max);
            let mut watch =
                if attempt.after > 0 { WatchSet::enabled() } else { WatchSet::disabled() };
            let found = attempt.run(request, &mut watch, &budget);
            self.longest_inline.fetch_max(budget.spent(), Ordering::Relaxed);
            if let Some(found) = found {
                return found;
            }
            // A long read subscribes before it runs. Afterwards its view is likely outdated, so the subscription would fire
            // at once, and unrelated writes would make it repeat forever.
            let subscription = self.state.subscribe(&attempt.view, &watch);
            if !budget.is_exceeded() {
                return Outcome::Unchanged(subscription);
            }
            subscription
        };
        // The box keeps this rare state out of the future of every waiting query.
        let found =
            Box::pin(attempt.run_in_background(request.clone(), &self.filter_permits)).await;
        found.unwrap_or(Outcome::Unchanged(subscription))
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
        let mut found =
            registry::read(request, &self.view, ReadContext { watch, permissions, budget });
        if budget.is_exceeded() {
            return None;
        }
        let is_concealed = found.conceal_for(request, &self.view, permissions);
        if !found.is_newer_than(self.after) {
            return None;
        }
        metrics::record_read(request, &found.response, self.started);
        if let Some(times) = &self.times {
            times.add_times(&mut found.response, self.view.restore_index());
        }
        let is_filtered = found.response.filter_for(request, permissions) || is_concealed;
        Some(Outcome::Ready { found, is_filtered })
    }

    async fn run_in_background(
        self,
        request: ReadRequest,
        filter_permits: &Arc<Semaphore>,
    ) -> Option<Outcome> {
        let permit = match request {
            ReadRequest::MatchingServices(_) => {
                Arc::clone(filter_permits).acquire_owned().await.ok()
            }
            _ => None,
        };
        let work = move || {
            let _permit = permit;
            self.run(&request, &mut WatchSet::disabled(), &RowBudget::unlimited())
        };
        scheduler::offload(Priority::Low, work).await
    }
}
