//! Retention rules: the newest snapshots, and the newest one of each recent hour, day, week and month.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::{Name, Reason, Rules};

/// Retention rules. A snapshot is kept if any rule keeps it. Hours, days, weeks (from Monday) and months are in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// The number of newest snapshots to keep.
    pub newest: usize,
    /// For how many hours that have snapshots to keep the newest one.
    pub hourly: usize,
    /// For how many days that have snapshots to keep the newest one.
    pub daily: usize,
    /// For how many weeks that have snapshots to keep the newest one.
    pub weekly: usize,
    /// For how many months that have snapshots to keep the newest one.
    pub monthly: usize,
}

impl Retention {
    /// Returns whether everything is kept, which is the case without any rule.
    pub fn keeps_all(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the rules that keep all that these or the `other` ones keep.
    #[must_use]
    pub fn at_least(self, other: Self) -> Self {
        if self.keeps_all() || other.keeps_all() {
            return Self::default();
        }
        Self {
            newest: self.newest.max(other.newest),
            hourly: self.hourly.max(other.hourly),
            daily: self.daily.max(other.daily),
            weekly: self.weekly.max(other.weekly),
            monthly: self.monthly.max(other.monthly),
        }
    }

    /// Returns the names that no rule keeps, oldest first. The newest one is always kept.
    pub fn expired(&self, names: &[Name]) -> Vec<Name> {
        let kept = self.kept(names);
        let expired = names.iter().copied().filter(|it| !kept.contains_key(it));
        Vec::from_iter(BTreeSet::from_iter(expired))
    }

    /// Returns the other names, each with the first rule that keeps it.
    pub(crate) fn kept(&self, names: &[Name]) -> BTreeMap<Name, Reason> {
        if self.keeps_all() {
            return names.iter().map(|it| (*it, Reason::Everything)).collect();
        }
        let sorted: BTreeSet<Name> = names.iter().copied().collect();
        let newest_first = || sorted.iter().rev().copied();
        let newest = newest_first().take(self.newest.max(1));
        let mut kept = BTreeMap::from_iter(newest.map(|it| (it, Reason::Newest)));
        for (count, period, reason) in [
            (self.hourly, hour as fn(DateTime) -> Period, Reason::Hourly),
            (self.daily, day, Reason::Daily),
            (self.weekly, week, Reason::Weekly),
            (self.monthly, month, Reason::Monthly),
        ] {
            let mut seen = BTreeSet::new();
            for name in newest_first() {
                let Some(begun) = started_at(name) else { continue };
                let period = period(begun);
                if seen.contains(&period) {
                    continue;
                }
                if seen.len() == count {
                    break;
                }
                seen.insert(period);
                kept.entry(name).or_insert(reason);
            }
        }
        kept
    }
}

/// The rules that are defaults, since no operator has set them. A store's recorded rules take their place.
///
/// The default value says that every rule is explicit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Defaulted {
    /// Whether [`Retention::newest`] is a default.
    pub newest: bool,
    /// Whether [`Retention::hourly`] is a default.
    pub hourly: bool,
    /// Whether [`Retention::daily`] is a default.
    pub daily: bool,
    /// Whether [`Retention::weekly`] is a default.
    pub weekly: bool,
    /// Whether [`Retention::monthly`] is a default.
    pub monthly: bool,
    /// Whether the time for which every point stays restorable is a default.
    pub continuous: bool,
}

impl Defaulted {
    /// No rule is explicit.
    pub const ALL: Self = Self {
        newest: true,
        hourly: true,
        daily: true,
        weekly: true,
        monthly: true,
        continuous: true,
    };
}

impl Rules {
    /// Returns these rules, with a store's recorded ones in place of defaults and of what a single snapshot doesn't have.
    pub fn over(self, recorded: Option<Self>, defaulted: Defaulted) -> Self {
        let Some(recorded) = recorded else { return self };
        let (own, mut theirs) = (self.retention, recorded.retention);
        // Single snapshots have no interval. One of them may be a one-off to free space, so their rules only lengthen a default.
        if recorded.interval.is_zero() && !theirs.keeps_all() {
            theirs.newest = theirs.newest.max(own.newest);
        }
        let pick = |is_default, own, theirs| if is_default { theirs } else { own };
        let merged = Retention {
            newest: pick(defaulted.newest, own.newest, theirs.newest),
            hourly: pick(defaulted.hourly, own.hourly, theirs.hourly),
            daily: pick(defaulted.daily, own.daily, theirs.daily),
            weekly: pick(defaulted.weekly, own.weekly, theirs.weekly),
            monthly: pick(defaulted.monthly, own.monthly, theirs.monthly),
        };
        // Zeros mean "keep all" only together, so they don't mix with other rules.
        let is_own =
            own.keeps_all() && !defaulted.newest || theirs.keeps_all() && !merged.keeps_all();
        let explicit_retain = self.continuous_retain.filter(|_| !defaulted.continuous);
        Self {
            retention: if is_own { own } else { merged },
            interval: if self.interval.is_zero() { recorded.interval } else { self.interval },
            continuous_retain: explicit_retain
                .or(recorded.continuous_retain)
                .or(self.continuous_retain),
        }
    }

    /// Returns these rules, with each rule of retention at least as long as in `theirs`.
    #[must_use]
    pub fn at_least(self, theirs: Self) -> Self {
        let retention = self.retention.at_least(theirs.retention);
        let continuous_retain = self.continuous_retain.max(theirs.continuous_retain);
        Self { retention, continuous_retain, ..self }
    }
}

type Period = (i16, i16, i8);

fn hour(at: DateTime) -> Period {
    (at.year(), at.day_of_year(), at.hour())
}

fn day(at: DateTime) -> Period {
    (at.year(), at.day_of_year(), 0)
}

fn week(at: DateTime) -> Period {
    let week = at.date().iso_week_date();
    (week.year(), week.week().into(), 0)
}

fn month(at: DateTime) -> Period {
    (at.year(), at.month().into(), 0)
}

fn started_at(name: Name) -> Option<DateTime> {
    let at = Timestamp::from_nanosecond(name.id.into()).ok()?;
    Some(TimeZone::UTC.to_datetime(at))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: u64 = 3_600_000_000_000;

    fn names(ids: impl IntoIterator<Item = u64>) -> Vec<Name> {
        let name = |id| Name { id, encrypted: false };
        ids.into_iter().map(name).collect()
    }

    fn kept(retention: Retention, all: &[Name]) -> Vec<u64> {
        let expired = retention.expired(all);
        let mut kept: Vec<u64> = (all.iter().filter(|name| !expired.contains(name)))
            .map(|name| name.id / HOUR)
            .collect();
        kept.sort_unstable();
        kept
    }

    #[test]
    fn generations() {
        // One snapshot per half hour for ten days, starting on the first Monday of 2024.
        let begin = 1_704_067_200_000_000_000_u64;
        let all = names((0..480).map(|half| begin + half * HOUR / 2));
        let first = begin / HOUR;
        let of = |hours: &[u64]| hours.iter().map(|hour| first + hour).collect::<Vec<_>>();
        let rules = Retention::default();
        assert_eq!(kept(Retention { newest: 3, ..rules }, &all), of(&[238, 239, 239]));
        assert_eq!(kept(Retention { hourly: 3, ..rules }, &all), of(&[237, 238, 239]));
        assert_eq!(kept(Retention { daily: 3, ..rules }, &all), of(&[191, 215, 239]));
        assert_eq!(kept(Retention { weekly: 5, ..rules }, &all), of(&[167, 239]));
        assert_eq!(kept(Retention { monthly: 5, ..rules }, &all), of(&[239]));
        let mixed = Retention { newest: 2, daily: 2, weekly: 2, ..rules };
        assert_eq!(kept(mixed, &all), of(&[167, 215, 239, 239]));
        assert_eq!(kept(rules, &all).len(), all.len());
    }

    #[test]
    fn defaults_give_way_to_recorded_rules() {
        let rules = |(newest, daily)| Rules {
            retention: Retention { newest, daily, ..Retention::default() },
            interval: std::time::Duration::ZERO,
            continuous_retain: None,
        };
        // The explicit `retain` and `retain_daily`, the recorded ones, and those that apply.
        for (newest, daily, recorded, expected) in [
            (None, None, (48, 7), (48, 7)),
            (None, None, (0, 0), (0, 0)),
            (Some(2), None, (48, 7), (2, 7)),
            (None, Some(0), (48, 7), (48, 0)),
            (Some(0), None, (48, 7), (0, 0)),
            (None, Some(7), (0, 0), (30, 7)),
        ] {
            let defaulted =
                Defaulted { newest: newest.is_none(), daily: daily.is_none(), ..Defaulted::ALL };
            let own = rules((newest.unwrap_or(30), daily.unwrap_or(0)));
            assert_eq!(own.over(Some(rules(recorded)), defaulted), rules(expected), "{own:?}");
        }
    }

    proptest! {
        #[test]
        fn rotation_never_removes_the_newest_or_too_many(
            ids in proptest::collection::vec(any::<u64>(), 0..60),
            (newest, hourly, daily, weekly, monthly) in (0_usize..5, 0_usize..5, 0_usize..5, 0_usize..5, 0_usize..5),
        ) {
            let all = names(ids);
            let retention = Retention { newest, hourly, daily, weekly, monthly };
            let expired = retention.expired(&all);
            let distinct: BTreeSet<Name> = all.iter().copied().collect();
            let left = distinct.len() - expired.len();
            if let Some(last) = distinct.last() {
                prop_assert!(!expired.contains(last));
            }
            prop_assert!(retention.keeps_all() || left <= (newest + hourly + daily + weekly + monthly).max(1));
            if hourly + daily + weekly + monthly == 0 && newest > 0 {
                prop_assert_eq!(left, distinct.len().min(newest));
                let oldest_kept = distinct.iter().find(|name| !expired.contains(name));
                prop_assert!(expired.iter().all(|name| Some(name) < oldest_kept));
            }
            // A second rotation removes nothing more.
            let rest: Vec<Name> = distinct.iter().filter(|name| !expired.contains(name)).copied().collect();
            prop_assert_eq!(retention.expired(&rest), Vec::new());
        }
    }
}
