//! Reaps KV tombstones after their TTL.
//!
//! Tombstones let a blocking query on a prefix see the index advance after a deletion. The TTL
//! exceeds the longest wait, ten minutes.
//!
//! A cluster that is nearly full reaps them early. Blocking queries then return once without a change.
//!
//! Every server tracks their age, and the leader reaps them. If each leader counted from its
//! election, frequent elections would keep them for ever.

use std::collections::VecDeque;
use std::time::Duration;

use locks::watch;
use model::capacity::WARNING_PERCENT;
use model::{Command, Index};
use tokio::time::Instant;

use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::metrics;
use crate::proposer::Proposer;

/// The minimum lifetime of a tombstone, as in Consul 0.7.1.
const TOMBSTONE_TTL: Duration = Duration::from_secs(15 * 60);

/// The interval at which tombstones are grouped and reaped.
const GRANULARITY: Duration = Duration::from_secs(30);

/// The interval while the cluster is nearly full, so that a deletion soon makes room.
const HASTY_GRANULARITY: Duration = Duration::from_secs(5);

/// Reaps expired tombstones. Never returns.
pub(crate) async fn run(
    local: &LocalServer,
    leadership: &LeaderTracker,
    proposer: &Proposer,
    replaced: &watch::Receiver<u64>,
) {
    let mut schedule = ReapSchedule::default();
    let mut replacements = 0;
    // What the last early reaping has left, such as the changes of objects that still exist.
    let mut remaining_bytes = 0;
    loop {
        // The indexes of another state say nothing about the tombstones of this one.
        if std::mem::replace(&mut replacements, *replaced.borrow()) != replacements {
            schedule = ReapSchedule::default();
        }
        let newest = local.state.view().newest_deletion();
        schedule.record(Instant::now(), newest);
        let size = local.state.view().size();
        let capacity = local.capacity.bytes().unwrap_or(u64::MAX);
        let is_nearly_full = size.total() >= capacity / 100 * WARNING_PERCENT;
        remaining_bytes = remaining_bytes.min(size.deletions);
        let is_worth_reaping = is_nearly_full && size.deletions - remaining_bytes > capacity / 50;
        let due = schedule.due(Instant::now());
        if let Some(index) = if is_worth_reaping { Some(newest) } else { due }
            && leadership.leads()
        {
            let started = Instant::now();
            match proposer.propose(Command::TombstoneReap(index)).await {
                Ok(_) => {
                    schedule.mark_reaped(index);
                    if is_worth_reaping {
                        remaining_bytes = local.state.view().size().deletions;
                    }
                }
                Err(error) => tracing::warn!("cannot reap tombstones: {error}; trying again later"),
            }
            metrics::record(&metrics::REAP, started);
        }
        tokio::time::sleep(if is_nearly_full { HASTY_GRANULARITY } else { GRANULARITY }).await;
    }
}

/// Tracks when tombstones may be reaped.
///
/// A server does not know the age of the tombstones that it loads, and counts from then on.
#[derive(Debug, Default)]
struct ReapSchedule {
    /// Observation times in ascending order, each with the newest tombstone index at that time.
    seen: VecDeque<(Instant, Index)>,
}

impl ReapSchedule {
    /// Records the index of the newest tombstone at `now`; 0 if there is none.
    fn record(&mut self, now: Instant, newest: Index) {
        let last = self.seen.back().map_or(0, |(_, index)| *index);
        if newest > last {
            self.seen.push_back((now, newest));
        }
    }

    /// Returns the index up to which tombstones may be reaped, until [`Self::mark_reaped`] is
    /// called.
    fn due(&mut self, now: Instant) -> Option<Index> {
        // Only the newest due entry matters. This bounds the schedule of a follower.
        while self.seen.get(1).is_some_and(|(seen, _)| now >= *seen + TOMBSTONE_TTL) {
            self.seen.pop_front();
        }
        let (seen, index) = *self.seen.front()?;
        (now >= seen + TOMBSTONE_TTL).then_some(index)
    }

    /// Removes the entries up to the reaped index.
    fn mark_reaped(&mut self, reaped: Index) {
        self.seen.retain(|(_, index)| *index > reaped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tombstones_are_kept_for_their_ttl() {
        let start = Instant::now();
        let mut schedule = ReapSchedule::default();
        schedule.record(start, 0);
        assert_eq!(schedule.due(start + TOMBSTONE_TTL * 2), None, "nothing was deleted");
        schedule.record(start, 7);
        schedule.record(start + GRANULARITY, 7);
        schedule.record(start + GRANULARITY * 2, 9);
        assert_eq!(schedule.due(start + TOMBSTONE_TTL - Duration::from_nanos(1)), None);
        assert_eq!(schedule.due(start + TOMBSTONE_TTL), Some(7));
        schedule.mark_reaped(7);
        assert_eq!(schedule.due(start + TOMBSTONE_TTL), None);
        assert_eq!(schedule.due(start + TOMBSTONE_TTL + GRANULARITY * 2), Some(9));
    }

    #[test]
    fn a_follower_keeps_a_bounded_schedule_for_its_election() {
        let (start, mut schedule) = (Instant::now(), ReapSchedule::default());
        for tick in 1..=100 {
            let now = start + GRANULARITY * tick;
            schedule.record(now, tick.into());
            assert_eq!(schedule.due(now), (tick > 30).then(|| Index::from(tick - 30)));
            assert!(schedule.seen.len() <= 31);
        }
    }
}
