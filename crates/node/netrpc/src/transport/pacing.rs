//! Lets the calls of a busy agent gather, so that they are served in batches.
//!
//! Our own agents write many calls at once. HashiCorp's write each one by itself, and a server that wakes for each spends
//! most of its time on system calls, cold caches and small commits. A pause between two reads costs the agent nothing while
//! its calls queue up anyway. It would slow down one that waits for its responses, so it ends when the rate falls.

use std::time::Duration;

use tokio::time::Instant;

/// The time between two reads of a paced connection.
const PAUSE: Duration = Duration::from_millis(2);

/// The time over which calls are counted.
const PERIOD: Duration = Duration::from_millis(40);

/// The calls in a period from which a connection is busy: 2,000 a second.
const BUSY: u32 = 80;

/// How long a connection is paced before its own rate is measured again.
const PACING_MAX: Duration = Duration::from_secs(1);

/// The least and the most time without pacing, after it has slowed a connection down.
const BACKOFF_MIN: Duration = PERIOD;
const BACKOFF_MAX: Duration = Duration::from_secs(10);

/// Decides when a connection is read.
#[derive(Debug)]
pub(super) struct Pacer {
    period_start: Instant,
    calls: u32,
    /// While it paces: since when, and the calls in a period below which it stops.
    pacing: Option<(Instant, u32)>,
    /// The earliest time at which it starts again.
    not_before: Instant,
    backoff: Duration,
}

impl Pacer {
    pub(super) const fn new(now: Instant) -> Self {
        Self { period_start: now, calls: 0, pacing: None, not_before: now, backoff: BACKOFF_MIN }
    }

    /// Counts the calls of a read. Returns until when the next one waits.
    pub(super) fn record(&mut self, now: Instant, calls: u32) -> Option<Instant> {
        self.calls = self.calls.saturating_add(calls);
        let elapsed = now - self.period_start;
        if elapsed >= PERIOD {
            let scaled = u128::from(self.calls) * PERIOD.as_micros() / elapsed.as_micros();
            (self.period_start, self.calls) = (now, 0);
            self.end_period(now, u32::try_from(scaled).unwrap_or(u32::MAX));
        }
        self.pacing.map(|_| now + PAUSE)
    }

    fn end_period(&mut self, now: Instant, calls: u32) {
        match self.pacing {
            None if calls >= BUSY && now >= self.not_before => {
                self.pacing = Some((now, calls / 4 * 3))
            }
            None => {}
            Some((since, calls_min)) if calls >= calls_min => {
                self.backoff = BACKOFF_MIN;
                self.pacing.take_if(|_| now - since >= PACING_MAX);
            }
            Some(_) => {
                (self.pacing, self.not_before) = (None, now + self.backoff);
                self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs an agent for a minute that makes at most `rate` calls a millisecond, and has at most `waiting` unanswered.
    /// Returns its calls and the server's reads.
    fn run(rate: u32, waiting: u32) -> (u32, u32) {
        let start = Instant::now();
        let (mut pacer, mut now, mut calls, mut reads) = (Pacer::new(start), start, 0, 0);
        let (step, mut arrived) = (Duration::from_millis(1) / rate, 1);
        while now - start < Duration::from_secs(60) {
            (calls, reads) = (calls + arrived, reads + 1);
            let pause = pacer.record(now, arrived).map_or(step, |until| until - now);
            now += pause;
            arrived = u32::try_from(pause.as_nanos() / step.as_nanos()).unwrap().min(waiting);
        }
        (calls, reads)
    }

    #[test]
    fn a_quiet_agent_is_served_at_once() {
        assert_eq!(run(1, 64), (60_000, 60_000));
    }

    #[test]
    fn a_busy_agent_is_served_in_batches_at_its_own_rate() {
        let (calls, reads) = run(10, 64);
        assert!(calls >= 599_000 && calls / reads >= 10, "{calls} calls in {reads} reads");
    }

    #[test]
    fn an_agent_that_waits_for_its_responses_keeps_its_rate() {
        for waiting in [1, 4, 12] {
            let (calls, _) = run(10, waiting);
            assert!(calls >= 590_000, "{calls} calls with {waiting} at a time");
        }
    }
}
