//! The metrics of the log that no event records: its indexes, its age, and the load of the state machine.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;

use metrics::{gauge, histogram};
use tokio::time::Instant;

use super::{APPLYING_MICROS, LAST_CONTACT, to_f64};
use crate::{Consensus, State};

/// The most marks in a [`LogAge`]. At the limit, every second one is dropped.
const MARKS_MAX: usize = 1024;

/// Records the metrics that are sampled periodically.
#[derive(Debug, Default)]
pub struct MetricsSampler {
    age: LogAge,
    /// The time of the last sample, and the total time of applying entries until then.
    previous: Option<(Instant, Duration)>,
}

impl MetricsSampler {
    /// Records one value of each metric.
    pub fn sample(&mut self, consensus: &Consensus) {
        let (status, now) = (consensus.status(), Instant::now());
        gauge!("raft.applied_index").set(to_f64(status.applied_index));
        gauge!("raft.last_index").set(to_f64(status.last_log_index));

        let first = consensus.log().bounds().0.map_or(0, |dropped| dropped.index + 1);
        let age = self.age.update(first, status.last_log_index, now);
        gauge!("raft.leader.oldestLogAge").set(age.as_secs_f64() * 1000.0);

        let busy = Duration::from_micros(APPLYING_MICROS.load(Ordering::Relaxed));
        if let Some((then, before)) = self.previous.replace((now, busy)) {
            let share = busy.saturating_sub(before).div_duration_f64(now - then);
            histogram!("raft.thread.fsm.saturation").record(share.min(1.0));
        }

        if status.state == State::Leader {
            let overdue = status.voters.iter().filter_map(|it| consensus.progress(it.id).overdue);
            for overdue in overdue.filter(|overdue| !overdue.is_zero()) {
                LAST_CONTACT.record(overdue.as_secs_f64() * 1000.0);
            }
        }
    }
}

/// When the log first reached some of its indexes. Entries carry no time, so none is older than this process.
#[derive(Debug, Default)]
struct LogAge(VecDeque<(u64, Instant)>);

impl LogAge {
    /// Records the current bounds of the log, and returns a lower bound of the age of its first entry.
    fn update(&mut self, first: u64, last: u64, now: Instant) -> Duration {
        let marks = &mut self.0;
        if marks.len() >= MARKS_MAX {
            *marks = marks.iter().copied().step_by(2).collect();
        }
        if marks.back().is_none_or(|(index, _)| *index < last) {
            marks.push_back((last, now));
        }
        marks.retain(|(index, _)| (first..=last).contains(index));
        marks.front().map_or(Duration::ZERO, |(_, at)| now - *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_grows_until_the_head_is_dropped() {
        let (mut age, start) = (LogAge::default(), Instant::now());
        for (second, first, last, expected) in [
            (0, 0, 5, 0),
            (2, 0, 9, 2),
            (4, 0, 9, 4),
            (6, 7, 20, 4),
            (8, 21, 20, 0),
            (10, 21, 21, 0),
        ] {
            let now = start + Duration::from_secs(second);
            assert_eq!(age.update(first, last, now).as_secs(), expected, "at {second} s");
        }
    }
}
