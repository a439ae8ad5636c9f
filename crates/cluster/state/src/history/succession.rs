//! Which timelines a state has come from. A backup records that, and so knows whether a cluster has all of its writes.

use std::sync::Arc;

use model::history::TimelineEnd;
use protocol::Feature;

use crate::state::State;
use crate::view::View;

impl State {
    fn end(&self) -> Option<TimelineEnd> {
        let history = self.history.as_ref()?;
        Some(TimelineEnd { timeline: history.timeline.id, index: history.last.index })
    }

    /// Adds ends that the state follows. Of two in one timeline, the further one counts.
    pub(crate) fn follow(&mut self, ends: &[TimelineEnd]) {
        let keeps_stored_ends = self.has(Feature::StoredTimelineEnds);
        // A store may be set back to a copy that ends in any of them, and a rebuilt cluster has no journal to ask instead.
        let keeps_many = self.has(Feature::ManyTimelineEnds);
        let kept_max = if keeps_many { TimelineEnd::KEPT_MAX } else { TimelineEnd::KEPT };
        let all = Arc::make_mut(&mut self.follows);
        for end in ends {
            let known = all.extract_if(.., |it| it.timeline == end.timeline);
            let index = known.map(|it| it.index).fold(end.index, u64::max);
            all.push(TimelineEnd { index, ..*end });
        }
        // A store that is away learns from these ends that the cluster has all of its writes, however many restores it misses.
        let rows = self.backup_rows.iter().filter(|_| keeps_stored_ends);
        let stores = rows.flat_map(|it| it.destinations.values()).filter(|it| !it.is_removed);
        let stored = Vec::from_iter(stores.filter_map(|it| Some(it.position?.0)));
        while all.len() > kept_max {
            let mut earlier = all.iter().take(all.len() - 1);
            let oldest = earlier.position(|it| !stored.contains(&it.timeline));
            all.remove(oldest.unwrap_or(0));
        }
    }

    /// Notes that the current timeline ends here.
    pub(crate) fn leave_timeline(&mut self) {
        if let Some(end) = self.end().filter(|_| self.finished.is_some()) {
            self.follow(&[end]);
        }
    }

    /// Returns the ends that a restore of this state follows; `None` if its cluster doesn't record them.
    pub(crate) fn ends(&self) -> Option<Vec<TimelineEnd>> {
        let is_recorded = self.finished.is_some() || !self.follows.is_empty();
        is_recorded.then(|| self.follows.iter().copied().chain(self.end()).collect())
    }
}

impl View {
    /// Returns the ends of the earlier timelines and of the current one; `None` until an upgrade is finished.
    pub fn timeline_ends(&self) -> Option<Vec<TimelineEnd>> {
        self.state().ends()
    }

    /// Returns this state as one that follows these ends too.
    #[must_use]
    pub fn following(&self, ends: &[TimelineEnd]) -> Self {
        let mut state = self.state().clone();
        state.follow(ends);
        Self::new(self.version(), state)
    }
}

#[cfg(test)]
mod tests {
    use model::Uuid;
    use model::backup::{Destination, Rows};

    use protocol::FeatureLevel;

    use super::*;

    #[test]
    fn the_furthest_end_of_each_recent_timeline_is_kept() {
        let end = |id, index| TimelineEnd { timeline: Uuid::from_u128(id), index };
        let mut state = State::default();
        assert_eq!(state.ends(), None);
        state.follow(&[end(1, 9), end(2, 3), end(1, 5)]);
        assert_eq!(state.ends(), Some(vec![end(2, 3), end(1, 9)]));
        state.follow(&Vec::from_iter((3..=17).map(|id| end(id, 1))));
        assert_eq!((state.follows.len(), state.follows[0]), (TimelineEnd::KEPT, end(1, 9)));
    }

    #[test]
    fn the_end_at_which_a_store_stands_is_kept_after_an_upgrade() {
        let end = |id| TimelineEnd { timeline: Uuid::from_u128(id), index: 1 };
        let store = Destination { position: Some((end(2).timeline, 1)), ..Destination::default() };
        let rows = Rows { destinations: [("/a".into(), store)].into(), ..Rows::default() };
        let levels = [
            (FeatureLevel::Seven, 285, 286),
            (FeatureLevel::Eight, 2, 286),
            (FeatureLevel::Nine, 2, 46),
        ];
        for (level, oldest, next) in levels {
            let backup_rows = Some(Arc::new(rows.clone()));
            let mut state = State { finished: Some(level), backup_rows, ..State::default() };
            (1..=300).for_each(|id| state.follow(&[end(id)]));
            let kept = [oldest].into_iter().chain(next..=300).map(end);
            assert_eq!(*state.follows, Vec::from_iter(kept));
        }
    }
}
