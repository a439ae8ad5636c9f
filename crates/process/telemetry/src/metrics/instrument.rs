//! The storage of a single counter, gauge or histogram.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::{SystemTime, UNIX_EPOCH};

use locks::{Mutex, MutexGuard};
use metrics::{CounterFn, GaugeFn, HistogramFn, Key};

use super::aggregate::Aggregate;
use super::export::ExportQueue;
use super::quantiles::Window;

pub(super) const INTERVAL_SECONDS: i64 = readings::METRICS_INTERVAL_SECONDS as i64;

/// The number of intervals kept, including the current one.
pub(super) const INTERVALS_MAX: usize = 7;

/// The type of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Keeps the last value. NaN says that there is none, and only Prometheus gets it.
    Gauge,
    /// Sums its values.
    Counter,
    /// A histogram, whose values are exported individually.
    Sample,
}

/// One metric with its recent intervals and its total.
#[derive(Debug)]
pub(super) struct Instrument {
    pub(super) kind: Kind,
    pub(super) key: Key,
    state: Mutex<State>,
    /// `None` if no sink is configured.
    queue: Option<Arc<ExportQueue>>,
    this: Weak<Self>,
}

#[derive(Debug, Default)]
struct State {
    /// The aggregates by interval number, oldest first.
    recent: VecDeque<(i64, Aggregate)>,
    /// The number of values ever recorded.
    count: u64,
    /// The sum of all values; for a gauge, the last value.
    sum: f64,
    /// The value that awaits export. Increments accumulate here, so a full queue loses none.
    pending: f64,
    /// Whether this instrument is in the export queue.
    is_queued: bool,
    /// Whether Prometheus gets it before its first value.
    is_predefined: bool,
    /// The recent values of a sample.
    window: Option<Box<Window>>,
}

/// Returns the Unix time in milliseconds.
pub(super) fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

/// Returns the number of the interval that contains `now_ms`.
pub(super) fn interval(now_ms: i64) -> i64 {
    now_ms.div_euclid(INTERVAL_SECONDS * 1000)
}

impl Instrument {
    pub(super) fn new(kind: Kind, key: Key, queue: Option<Arc<ExportQueue>>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            kind,
            key,
            state: Mutex::default(),
            queue,
            this: Weak::clone(this),
        })
    }

    pub(super) fn record_at(&self, value: f64, now_ms: i64) {
        self.record_locked(self.state(), value, now_ms);
    }

    fn record_locked(&self, mut state: MutexGuard<'_, State>, value: f64, now_ms: i64) {
        if value.is_nan() {
            if self.kind == Kind::Gauge {
                state.sum = value;
            }
            return;
        }
        if self.kind == Kind::Sample {
            state.window.get_or_insert_default().add(value, interval(now_ms));
        }
        let current = state.current(interval(now_ms));
        match self.kind {
            Kind::Gauge => {
                current.set(value, now_ms);
                state.sum = value;
            }
            Kind::Counter | Kind::Sample => {
                current.add(value, now_ms);
                state.sum += value;
            }
        }
        state.count += 1;
        let Some(queue) = &self.queue else {
            return;
        };
        match self.kind {
            Kind::Sample => {
                drop(state);
                if let Some(this) = self.this.upgrade() {
                    queue.push_sample(this, value);
                }
            }
            Kind::Gauge | Kind::Counter => {
                if self.kind == Kind::Counter {
                    state.pending += value;
                } else {
                    state.pending = value;
                }
                if std::mem::replace(&mut state.is_queued, true) {
                    return;
                }
                drop(state);
                if let Some(this) = self.this.upgrade()
                    && !queue.push_changed(this)
                {
                    // The queue is full: retry with the next value.
                    self.state().is_queued = false;
                }
            }
        }
    }

    /// Takes the value that has accumulated since the last export.
    pub(super) fn take_pending(&self) -> f64 {
        let mut state = self.state();
        state.is_queued = false;
        std::mem::take(&mut state.pending)
    }

    /// Returns the retained intervals before `current`.
    pub(super) fn completed(&self, current: i64) -> Vec<(i64, Aggregate)> {
        let state = self.state();
        let oldest = current - INTERVALS_MAX as i64;
        let is_complete = |(number, _): &&(i64, Aggregate)| (oldest + 1..current).contains(number);
        state.recent.iter().filter(is_complete).copied().collect()
    }

    /// Returns the count and the sum of all values. For a gauge, the sum is the last value.
    pub(super) fn total(&self) -> (u64, f64) {
        let state = self.state();
        (state.count, state.sum)
    }

    /// Returns the quantiles of a sample in the interval `current` and the one before it. Other kinds have none.
    pub(super) fn quantiles(&self, current: i64) -> Vec<(f64, f64)> {
        match (self.kind, &self.state().window) {
            (Kind::Gauge | Kind::Counter, _) => Vec::new(),
            (Kind::Sample, Some(window)) => window.quantiles(current),
            (Kind::Sample, None) => Window::default().quantiles(current),
        }
    }

    /// Shows `value` as the total until the first value is recorded.
    pub(super) fn predefine(&self, value: f64) {
        let mut state = self.state();
        state.is_predefined = true;
        if state.count == 0 {
            state.sum = value;
        }
    }

    /// Whether it is predefined or has recorded a value.
    pub(super) fn is_shown(&self) -> bool {
        let state = self.state();
        state.is_predefined || state.count > 0
    }

    /// Whether no retained interval has a value.
    pub(super) fn is_idle(&self, current: i64) -> bool {
        let newest = self.state().recent.back().map(|(number, _)| *number);
        newest.is_none_or(|newest| newest + (INTERVALS_MAX as i64) <= current)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Returns the aggregate of the current interval, and drops expired ones.
    fn current(&mut self, number: i64) -> &mut Aggregate {
        if self.recent.back().is_none_or(|(last, _)| *last < number) {
            let oldest = number - INTERVALS_MAX as i64;
            while self.recent.front().is_some_and(|(n, _)| *n <= oldest) {
                self.recent.pop_front();
            }
            self.recent.push_back((number, Aggregate::default()));
        }
        // If the wall clock went backwards, values go to the newest interval.
        let (_, newest) = self.recent.back_mut().expect("one was just added");
        newest
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts stay below 2^53")]
fn to_f64(count: u64) -> f64 {
    count as f64
}

impl CounterFn for Instrument {
    fn increment(&self, value: u64) {
        self.record_at(to_f64(value), now_ms());
    }

    fn absolute(&self, value: u64) {
        let (_, before) = self.total();
        if to_f64(value) > before {
            self.record_at(to_f64(value) - before, now_ms());
        }
    }
}

impl GaugeFn for Instrument {
    fn increment(&self, value: f64) {
        let state = self.state();
        let sum = state.sum + value;
        self.record_locked(state, sum, now_ms());
    }

    fn decrement(&self, value: f64) {
        GaugeFn::increment(self, -value);
    }

    fn set(&self, value: f64) {
        self.record_at(value, now_ms());
    }
}

impl HistogramFn for Instrument {
    fn record(&self, value: f64) {
        self.record_at(value, now_ms());
    }
}
