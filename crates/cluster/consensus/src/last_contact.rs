//! When this server last heard from its leader, and how old its state is. Both are read for every stale read.

use std::collections::VecDeque;
use std::time::Duration;

use locks::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Maximum number of commit indexes that are remembered until they are applied.
const PENDING_MAX: usize = 256;

/// The times at which messages of the leader arrived.
#[derive(Debug, Default)]
pub(crate) struct LastContact {
    times: Mutex<Times>,
}

#[derive(Debug, Default)]
struct Times {
    heard: Option<Instant>,
    /// The last message whose commit index this server has applied.
    applied: Option<Instant>,
    /// The later messages, by ascending commit index.
    pending: VecDeque<(u64, Instant)>,
}

impl Times {
    fn advance(&mut self, applied: u64) {
        while let Some((_, arrived)) = self.pending.pop_front_if(|(index, _)| *index <= applied) {
            self.applied = self.applied.max(Some(arrived));
        }
    }
}

impl LastContact {
    fn times(&self) -> MutexGuard<'_, Times> {
        self.times.lock()
    }

    /// Records a message by the time of its arrival, not of its completion. `committed` is the leader's commit index, if the
    /// message has one, and `applied` this server's last applied index.
    pub(crate) fn record(&self, arrived: Instant, committed: Option<u64>, applied: u64) {
        let mut times = self.times();
        // Messages may be completed in another order than they arrived.
        times.heard = times.heard.max(Some(arrived));
        let Some(committed) = committed else { return };
        times.advance(applied);
        let is_full = times.pending.len() >= PENDING_MAX;
        match times.pending.back_mut() {
            // Merging two messages can only make the state seem older than it is.
            Some(last) if is_full || last.0 >= committed => {
                *last = (last.0.max(committed), last.1.max(arrived));
            }
            Some(_) | None => times.pending.push_back((committed, arrived)),
        }
    }

    /// Returns the time since the last message; `None` if there was none.
    pub(crate) fn age(&self) -> Option<Duration> {
        self.times().heard.map(|heard| heard.elapsed())
    }

    /// Returns the time since the leader had committed no more than the index `applied`; `None` if that is unknown.
    pub(crate) fn age_of(&self, applied: u64) -> Option<Duration> {
        let mut times = self.times();
        times.advance(applied);
        times.applied.map(|arrived| arrived.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_state_is_as_old_as_the_last_message_that_it_has_caught_up_with() {
        let contact = LastContact::default();
        for committed in [10, 20, 20, 30] {
            contact.record(Instant::now(), Some(committed), 0);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(contact.age(), Some(Duration::from_secs(1)));
        for (applied, seconds) in [(9, None), (19, Some(4)), (20, Some(2)), (30, Some(1))] {
            assert_eq!(contact.age_of(applied), seconds.map(Duration::from_secs), "{applied}");
        }
    }
}
