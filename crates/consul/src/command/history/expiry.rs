//! Until when the backups keep a value that a purge has removed from the servers.

use std::time::Duration;

use backup::Retention;
use jiff::Timestamp;

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The settings of a backup that decide how long it keeps a version.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rules {
    /// The time between two snapshots.
    pub(super) interval: Duration,
    pub(super) retention: Retention,
    /// For how long every point can be restored; `None` without continuous backup.
    pub(super) continuous: Option<Duration>,
}

impl Rules {
    /// Returns the defaults of the snapshot agent.
    pub(super) fn defaults(is_continuous: bool) -> Self {
        let retention = Retention { newest: 30, ..Retention::default() };
        Self { interval: HOUR, retention, continuous: is_continuous.then_some(7 * DAY) }
    }

    /// Returns after how long rotation has removed all that exists now, if snapshots go on; `None` if it never does.
    fn kept_for(self) -> Option<Duration> {
        let Self { interval, retention, continuous } = self;
        let Retention { newest, hourly, daily, weekly, monthly, .. } = retention;
        let rules = [
            (newest.max(1), interval),
            (hourly, HOUR),
            (daily, DAY),
            (weekly, 7 * DAY),
            (monthly, 31 * DAY),
        ];
        let by_count = rules.map(|(count, period)| {
            period.max(interval).saturating_mul(u32::try_from(count).unwrap_or(u32::MAX))
        });
        // The oldest point needs a base before it, and only the first base of each day stays.
        let by_age = continuous.map(|retain| retain.saturating_add(DAY.max(interval)));
        // Rotation follows a snapshot.
        let longest = by_count.into_iter().chain(by_age).max()?.saturating_add(interval);
        (!retention.keeps_all()).then_some(longest)
    }

    /// Returns `until 2027-01-20T10:14:00Z`, for a version that was replaced before `now`.
    pub(super) fn until(self, now: Timestamp) -> String {
        match self.kept_for().and_then(|time| now.checked_add(time).ok()) {
            Some(end) => format!("until {end:.0}"),
            None => "for good".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_rule_decides() {
        let (plain, continuous) = (Rules::defaults(false), Rules::defaults(true));
        let keeping = |retention| Rules { retention, ..continuous };
        for (rules, expected) in [
            (plain, "until 2027-01-02T07:00:00Z"),
            (continuous, "until 2027-01-09T01:00:00Z"),
            (Rules { interval: DAY, ..continuous }, "until 2027-02-01T00:00:00Z"),
            (keeping(Retention { weekly: 4, ..plain.retention }), "until 2027-01-29T01:00:00Z"),
            (keeping(Retention::default()), "for good"),
        ] {
            assert_eq!(rules.until("2027-01-01T00:00:00.5Z".parse().unwrap()), expected);
        }
    }
}
