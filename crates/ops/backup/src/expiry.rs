//! Predicts when snapshots expire, if the agent continues to save at its interval.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use uuid::Uuid;

use crate::{Name, Retention};

/// When a snapshot is expected to be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Expiry {
    /// At about this time, when a new snapshot replaces it.
    At(Timestamp),
    /// After this time, at which the prediction ends.
    After(Timestamp),
    /// Never: all snapshots are kept.
    Never,
}

const HOUR: u64 = 3_600_000_000_000;
const DAY: u64 = 24 * HOUR;

/// The maximum amount of work for a prediction, in snapshots visited: about a second.
const WORK_LIMIT: usize = 2_000_000;

/// Predicts when each snapshot expires under these rules, with a new snapshot every `interval` from now on.
///
/// The result is exact for `newest`, within an hour for `hourly`, and within a day for the other rules.
pub fn predict_expiry(
    retention: &Retention,
    names: &[Name],
    interval: Duration,
    now: Timestamp,
) -> BTreeMap<Name, Expiry> {
    let mut kept: BTreeMap<Name, Expiry> =
        names.iter().map(|name| (*name, Expiry::Never)).collect();
    if retention.keeps_all() {
        return kept;
    }
    let interval = u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX).max(1);
    let now = u64::try_from(now.as_nanosecond()).unwrap_or(0);
    let newest = kept.keys().next_back().map_or(0, |name| name.id);
    let next = newest.saturating_add(interval).max(now);

    // The rules are independent: a snapshot is removed when none keeps it. So each can be simulated by itself.
    let periods = Retention { newest: 0, ..*retention };
    let by_period = simulate_rotation(periods, kept.keys().copied().collect(), interval, next);
    let room = retention.newest.max(1);
    for (rank, (name, kept)) in kept.iter_mut().rev().enumerate() {
        // Each new snapshot displaces the oldest of the newest ones.
        let saves = u64::try_from(room.saturating_sub(rank).max(1) - 1).unwrap_or(u64::MAX);
        let by_count = Expiry::At(at(next.saturating_add(saves.saturating_mul(interval))));
        *kept = by_period.get(name).copied().unwrap_or(by_count).later(by_count);
    }
    kept
}

/// Prolongs the first base of each timeline and day, from which the points of a continuous backup are restored for `period`.
pub fn prolong_bases(
    kept: &mut BTreeMap<Name, Expiry>,
    bases: impl IntoIterator<Item = (Name, Uuid)>,
    period: Duration,
) {
    let (mut seen, period) =
        (BTreeSet::new(), u64::try_from(period.as_nanos()).unwrap_or(u64::MAX));
    for (name, _) in
        bases.into_iter().filter(|(it, timeline)| seen.insert((*timeline, it.id / DAY)))
    {
        let next_day = (name.id / DAY + 1).saturating_mul(DAY);
        let needed = Expiry::At(at(next_day.saturating_add(period)));
        kept.entry(name).and_modify(|it| *it = it.later(needed));
    }
}

impl Expiry {
    /// Returns the later one.
    fn later(self, other: Self) -> Self {
        match (self, other) {
            (Self::Never, _) | (_, Self::Never) => Self::Never,
            (Self::At(one) | Self::After(one), Self::At(another) | Self::After(another)) => {
                if one >= another { self } else { other }
            }
        }
    }
}

/// Simulates future saves and the rotation after each.
fn simulate_rotation(
    rules: Retention,
    mut alive: Vec<Name>,
    interval: u64,
    mut next: u64,
) -> BTreeMap<Name, Expiry> {
    let mut expiries = BTreeMap::new();
    if rules.keeps_all() {
        return expiries;
    }
    let ours = alive.clone();
    let mut left = ours.len();
    let mut work = 0;
    let begin = next;
    // After the hourly snapshots have expired, one save per day gives the same result as all of them.
    let hours = u64::try_from(rules.hourly).unwrap_or(u64::MAX);
    let hourly_until = begin.saturating_add(hours.saturating_mul(HOUR.max(interval)));
    while left > 0 && work < WORK_LIMIT && next < u64::MAX {
        alive.push(Name { id: next, encrypted: false });
        work += alive.len();
        let expired = rules.expired(&alive);
        for name in &expired {
            if ours.binary_search(name).is_ok() {
                left -= 1;
                expiries.insert(*name, Expiry::At(at(next)));
            }
        }
        alive.retain(|name| expired.binary_search(name).is_err());
        let step = if next < hourly_until { HOUR } else { DAY };
        next = next.saturating_add(step.max(interval));
    }
    for name in alive {
        if ours.binary_search(&name).is_ok() {
            expiries.insert(name, Expiry::After(at(next)));
        }
    }
    expiries
}

fn at(nanoseconds: u64) -> Timestamp {
    Timestamp::from_nanosecond(nanoseconds.into()).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The first Monday of 2024.
    const BEGIN: u64 = 1_704_067_200_000_000_000;

    fn name(id: u64) -> Name {
        Name { id, encrypted: false }
    }

    fn hourly(count: u64) -> Vec<Name> {
        (0..count).map(|hour| name(BEGIN + hour * HOUR)).collect()
    }

    /// Returns after how many hours since `BEGIN` each snapshot expires.
    fn hours(retention: Retention, names: &[Name], now: u64) -> Vec<Option<u64>> {
        let kept = predict_expiry(&retention, names, Duration::from_secs(3600), at(now));
        let hour = |kept: &Expiry| match kept {
            Expiry::At(at) => Some((u64::try_from(at.as_nanosecond()).unwrap() - BEGIN) / HOUR),
            Expiry::After(_) | Expiry::Never => None,
        };
        kept.values().map(hour).collect()
    }

    #[test]
    fn by_count() {
        let rules = Retention { newest: 3, ..Retention::default() };
        let names = hourly(4);
        assert_eq!(hours(rules, &names, BEGIN), [Some(4), Some(4), Some(5), Some(6)]);
        // An agent that was stopped continues now.
        assert_eq!(hours(rules, &names, BEGIN + 9 * HOUR), [Some(9), Some(9), Some(10), Some(11)]);
        assert_eq!(hours(Retention::default(), &names, BEGIN), [None; 4]);
        assert!(hours(rules, &[], BEGIN).is_empty());
    }

    #[test]
    fn by_generation() {
        let rules = Retention { newest: 1, daily: 2, ..Retention::default() };
        // Two days of snapshots. The last one of each day is kept until two later days have one.
        let names = hourly(48);
        let kept = hours(rules, &names, BEGIN);
        assert_eq!(kept[0], Some(48));
        assert_eq!(kept[23], Some(48));
        assert_eq!(kept[47], Some(72));
    }

    #[test]
    fn prediction_is_bounded() {
        let rules = Retention { monthly: usize::MAX, hourly: usize::MAX, ..Retention::default() };
        let kept = predict_expiry(&rules, &hourly(3), Duration::ZERO, at(BEGIN));
        assert!(matches!(kept[&name(BEGIN)], Expiry::After(_)), "{kept:?}");
    }

    proptest! {
        #[test]
        fn predictions_match_rotation(
            present in proptest::collection::btree_set(0_u64..60, 1..20),
            (newest, hourly_count, daily) in (0_usize..6, 0_usize..6, 0_usize..4),
        ) {
            let retention = Retention { newest, hourly: hourly_count, daily, ..Retention::default() };
            prop_assume!(!retention.keeps_all());
            let names: Vec<Name> = present.iter().map(|hour| name(BEGIN + hour * HOUR)).collect();
            let last = names.last().map_or(0, |name| name.id);
            let predicted = predict_expiry(&retention, &names, Duration::from_secs(3600), at(last));
            let mut alive = names;
            let mut next = last;
            while next < last + 8 * DAY {
                next += HOUR;
                alive.push(name(next));
                for gone in retention.expired(&alive) {
                    if let Some(Expiry::At(until)) = predicted.get(&gone) {
                        let until = u64::try_from(until.as_nanosecond()).unwrap();
                        prop_assert!(until.abs_diff(next) <= DAY, "{gone} until {next}, not {until}");
                    }
                }
                let expired = retention.expired(&alive);
                alive.retain(|name| !expired.contains(name));
            }
            prop_assert!(predicted.keys().all(|name| !alive.contains(name)));
        }
    }

    #[test]
    fn the_first_base_of_a_day_outlasts_the_period() {
        let names = [0, HOUR, DAY].map(|id| Name { id, encrypted: false });
        let mut kept = BTreeMap::from(names.map(|it| (it, Expiry::At(at(2 * DAY)))));
        prolong_bases(&mut kept, names.map(|it| (it, Uuid::nil())), Duration::from_nanos(7 * DAY));
        let expected = [8, 2, 9].map(|day| Expiry::At(at(day * DAY)));
        assert_eq!(Vec::from_iter(kept.into_values()), expected);
    }
}
