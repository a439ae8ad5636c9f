//! The state of a watch between queries: what to wait for, whether a value is new, and when to ask again.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::plan::Kind;
use super::{Failure, Plan};
use crate::{Answer, Error};

/// The pause after the first failure. Further ones multiply it by the square of the number of consecutive failures.
const RETRY_BASE: Duration = Duration::from_secs(5);

/// The maximum pause after a failure.
const RETRY_MAX: Duration = Duration::from_secs(180);

/// The pause after a response without an index, which can't be followed by a blocking query.
const NO_INDEX_PAUSE: Duration = Duration::from_secs(1);

/// The minimum time between the starts of two queries, so that an agent that responds at once isn't flooded.
const QUERY_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The state of a watch whose values are compared as `V`.
#[derive(Debug)]
pub(super) struct WatchState<V> {
    /// The index of the next blocking query; 0 to return at once.
    pub(super) index: u64,
    /// The content hash of the next blocking query, for responses without an index.
    pub(super) hash: String,
    last: Option<V>,
    failures: u32,
    /// The earliest time of the next query; `None` for at once.
    not_before: Option<Instant>,
}

impl<V: PartialEq> WatchState<V> {
    pub(super) fn new() -> Self {
        Self { index: 0, hash: String::new(), last: None, failures: 0, not_before: None }
    }

    /// Takes over what `other` has seen, without its failures.
    pub(super) fn take_position(&mut self, other: &mut Self) {
        (self.index, self.last) = (other.index, other.last.take());
    }

    /// Waits until the next query may be sent, and returns that time.
    pub(super) async fn ready(&mut self) -> Instant {
        if let Some(instant) = self.not_before {
            sleep_until(instant).await;
            self.not_before = None;
        }
        Instant::now()
    }

    /// Removes the events up to the last response. If the agent no longer has that event, all are kept.
    pub(super) fn drop_known<E>(&self, events: &mut Vec<E>, index: impl Fn(&E) -> Option<u64>) {
        let known = events.iter().rposition(|event| index(event) == Some(self.index));
        events.drain(..known.map_or(0, |known| known + 1));
    }

    /// Processes the response to the query that was sent at `asked`, and returns its index if its value is new.
    pub(super) fn on_response(
        &mut self,
        plan: &Plan,
        asked: Instant,
        Answer { value, meta }: Answer<V>,
    ) -> Option<u64> {
        self.failures = 0;
        self.not_before = Some(if meta.index == 0 && self.hash.is_empty() {
            Instant::now() + NO_INDEX_PAUSE
        } else {
            asked + QUERY_INTERVAL_MIN
        });
        // With index 0, of a table that was never written, the next query would return at once.
        let index = meta.index.max(1);
        let before = std::mem::replace(&mut self.index, index);
        if meta.index == before && meta.index != 0 && self.last.is_some() {
            return None;
        }
        // The index of events is a hash. Any other went back, as after a restore: query the current state at once.
        if index < before && !matches!(plan.kind, Kind::Event(_)) {
            self.index = 0;
        }
        if self.last.as_ref() == Some(&value) {
            return None;
        }
        self.last = Some(value);
        Some(if matches!(plan.kind, Kind::AgentService(_)) { 0 } else { index })
    }

    /// Records a failure, and returns it with the pause after it.
    pub(super) fn on_failure(&mut self, plan: &Plan, why: Error) -> Failure {
        self.failures = self.failures.saturating_add(1);
        let square = self.failures.saturating_mul(self.failures);
        let retry_in = RETRY_BASE.saturating_mul(square).min(RETRY_MAX);
        self.not_before = Some(Instant::now() + retry_in);
        Failure { kind: plan.name(), why, retry_in }
    }
}
