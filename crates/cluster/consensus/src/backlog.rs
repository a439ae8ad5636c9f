//! How long a leader's entries have waited for its disk.
//!
//! The log only knows how long its current write takes. A disk that finishes each write in time can still fall behind for
//! good, if entries arrive faster than it stores them.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The entries that wait, as they were seen at intervals.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// When each index was first seen as the last one, in ascending order.
    marks: VecDeque<(Instant, u64)>,
}

impl Backlog {
    /// Records that the entries from `first` to `last` wait. None does if `first` is the greater one.
    pub(crate) fn observe(&mut self, first: u64, last: u64, now: Instant) {
        self.marks.retain(|(_, index)| (first..=last).contains(index));
        if first <= last && self.marks.back().is_none_or(|(_, index)| *index < last) {
            self.marks.push_back((now, last));
        }
    }

    pub(crate) fn clear(&mut self) {
        self.marks.clear();
    }

    /// Returns how long the first entry has waited.
    pub(crate) fn age(&self, now: Instant) -> Duration {
        self.marks.front().map_or(Duration::ZERO, |(seen, _)| now - *seen)
    }

    /// Returns the last entry that has waited for this time.
    pub(crate) fn last_older_than(&self, age: Duration, now: Instant) -> Option<u64> {
        self.marks.iter().rfind(|(seen, _)| now - *seen >= age).map(|(_, index)| *index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_is_that_of_the_first_entry_that_still_waits() {
        let (start, seconds) = (Instant::now(), Duration::from_secs);
        let at = |second| start + seconds(second);
        let mut backlog = Backlog::default();
        backlog.observe(1, 10, at(0));
        backlog.observe(5, 20, at(3));
        backlog.observe(10, 20, at(8));
        assert_eq!(backlog.age(at(8)), seconds(8));
        let older = [5, 6, 9].map(|age| backlog.last_older_than(seconds(age), at(8)));
        assert_eq!(older, [Some(20), Some(10), None]);
        backlog.observe(11, 20, at(9));
        assert_eq!(backlog.age(at(9)), seconds(6));
        backlog.observe(21, 20, at(10));
        assert_eq!(backlog.age(at(11)), Duration::ZERO);
    }
}
