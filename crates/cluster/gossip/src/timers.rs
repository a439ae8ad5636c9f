//! Timers on two clocks: the wall clock, and a run clock that stops while the process is stalled.
//!
//! A process that was starved of CPU time finds all its deadlines overdue when it wakes up, with the responses
//! still unread. If it fired those timers, it would suspect members that responded in time. So every timer that
//! may end in a suspicion uses the run clock.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// Identifies a timer on the run clock.
pub(crate) type TimerKey = (Instant, u64);

#[derive(Debug)]
pub(crate) struct Timers<T> {
    wall: BTreeMap<(Instant, u64), T>,
    /// Keyed by time on the run clock.
    running: BTreeMap<TimerKey, T>,
    /// Total time that the process was stalled.
    stalled: Duration,
    /// Time of the last wakeup.
    last_seen: Instant,
    /// Lateness up to this is normal.
    tolerance: Duration,
    sequence: u64,
}

impl<T> Timers<T> {
    pub(crate) const fn new(now: Instant, tolerance: Duration) -> Self {
        Self {
            wall: BTreeMap::new(),
            running: BTreeMap::new(),
            stalled: Duration::ZERO,
            last_seen: now,
            tolerance,
            sequence: 0,
        }
    }

    /// Records a wakeup. If the process was stalled, returns how late it is.
    pub(crate) fn detect_stall(&mut self, now: Instant) -> Option<Duration> {
        let expected = self.next_deadline().map_or(now, |next| next.max(self.last_seen));
        let seen = std::mem::replace(&mut self.last_seen, now);
        let late = now.saturating_duration_since(expected);
        if late <= self.tolerance {
            return None;
        }
        // The whole time since the last wakeup counts, ordinary sleep included. Otherwise a process that runs
        // only for moments would still raise suspicions.
        self.stalled += now.saturating_duration_since(seen);
        Some(late)
    }

    /// Returns the time on the run clock.
    pub(crate) fn run_time(&self, now: Instant) -> Instant {
        now.checked_sub(self.stalled).unwrap_or(now)
    }

    pub(crate) fn schedule_wall(&mut self, at: Instant, due: T) {
        self.sequence += 1;
        self.wall.insert((at, self.sequence), due);
    }

    /// Schedules a timer on the run clock.
    pub(crate) fn schedule_run(&mut self, at: Instant, due: T) -> TimerKey {
        self.sequence += 1;
        let key = (at, self.sequence);
        self.running.insert(key, due);
        key
    }

    /// Cancels a timer on the run clock.
    pub(crate) fn cancel(&mut self, key: TimerKey) {
        self.running.remove(&key);
    }

    /// Returns the time of the next timer.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let wall = self.wall.keys().next().map(|(at, _)| *at);
        let running = self.running.keys().next().map(|(at, _)| *at + self.stalled);
        match (wall, running) {
            (Some(wall), Some(running)) => Some(wall.min(running)),
            (one, other) => one.or(other),
        }
    }

    /// Removes and returns a timer that is due.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<T> {
        let run_time = self.run_time(now);
        let queues = [(&mut self.running, run_time), (&mut self.wall, now)];
        for (queue, now) in queues {
            if let Some(first) = queue.first_entry()
                && first.key().0 <= now
            {
                return Some(first.remove());
            }
        }
        None
    }
}
