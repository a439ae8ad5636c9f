//! The properties of lanes and budgets, as clients see them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Violation;
use crate::history::overload::{
    CONNECTIONS, Call, DISK_BANDWIDTH, Kind, OPERATIONS, Outcome, Period, VALUE_BYTES,
};

/// A renewal needs no disk.
const RENEWAL_MAX: Duration = Duration::from_millis(20);

/// A lock write may wait for 256 KiB of bulk writes on the leader's disk and on a follower's, and for checkpoints.
const LOCK_WRITE_MAX: Duration = Duration::from_millis(400);

/// The seconds of budget that the sources and the lane may have saved up.
const BURST_SECONDS: u64 = 2;

/// Checks that the markers of acknowledged bulk writes exist, and that those of refused ones don't.
pub(crate) fn check_markers(calls: &[Call], stored: &BTreeSet<u64>) -> Result<(), Violation> {
    for call in calls {
        let Kind::Bulk { marker, .. } = call.kind else { continue };
        let property = match (call.outcome, stored.contains(&marker)) {
            (Outcome::Acknowledged, false) => "acknowledged writes survive",
            (Outcome::OverBudget | Outcome::Failed, true) => "a refused write changes nothing",
            _ => continue,
        };
        return Err(Violation::new(property, format!("{call:?}")));
    }
    Ok(())
}

/// Checks the latencies and the shares in a period without faults.
pub(crate) fn check_period(period: &Period) -> Result<(), Violation> {
    let (renewal, lock) = (p99(period, Kind::Renewal), p99(period, Kind::Lock));
    let mut accepted = [0; CONNECTIONS.len()];
    let (mut refused, mut slowest) = (0, Duration::ZERO);
    for call in &period.calls {
        if let Kind::Bulk { source, .. } = call.kind {
            accepted[source] += u64::from(call.outcome == Outcome::Acknowledged);
            refused += u64::from(call.outcome == Outcome::OverBudget);
            slowest = slowest.max(call.latency());
        }
    }
    let Period { seconds, budget, .. } = *period;
    let total: u64 = accepted.iter().sum();
    let share = total / accepted.len() as u64;
    let rate = budget.map_or(u64::from(DISK_BANDWIDTH / VALUE_BYTES), |it| it / OPERATIONS);
    let properties = [
        ("renewals don't wait for bulk writes", renewal <= RENEWAL_MAX),
        ("lock writes overtake bulk writes", lock <= LOCK_WRITE_MAX),
        ("each source gets its share", accepted.iter().all(|count| 4 * count >= 3 * share)),
        ("bulk writes use the capacity", 2 * total >= rate * seconds),
        ("a budget is kept", total <= rate * (seconds + BURST_SECONDS)),
        ("only a budget refuses writes", budget.is_some() || refused == 0),
        // Otherwise the other properties would hold without lanes.
        ("the cluster is overloaded", refused > 0 || slowest > LOCK_WRITE_MAX),
    ];
    let Some((property, _)) = properties.into_iter().find(|(_, holds)| !holds) else {
        return Ok(());
    };
    let what = format!(
        "{seconds} s with the budget {budget:?}: p99 of renewals {renewal:?}, of lock writes {lock:?}; \
         bulk writes: {accepted:?} accepted, {refused} refused, the slowest {slowest:?}"
    );
    Err(Violation::new(property, what))
}

/// Returns the 99th percentile of the latencies. A failed call counts as endless, and so does the lack of calls.
pub(crate) fn p99(period: &Period, kind: Kind) -> Duration {
    let latency = |call: &Call| {
        if call.outcome == Outcome::Acknowledged { call.latency() } else { Duration::MAX }
    };
    let mut latencies: Vec<_> =
        period.calls.iter().filter(|call| call.kind == kind).map(latency).collect();
    latencies.sort_unstable();
    latencies.get(latencies.len() * 99 / 100).copied().unwrap_or(Duration::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(kind: Kind, millis: u64, outcome: Outcome) -> Call {
        Call { kind, called: 0, returned: millis * 1_000_000, outcome }
    }

    fn violated(result: Result<(), Violation>) -> &'static str {
        result.err().map_or("", |violation| violation.property)
    }

    #[test]
    fn markers_must_match_the_outcomes() {
        for (outcome, stored, expected) in [
            (Outcome::Acknowledged, 7, ""),
            (Outcome::Acknowledged, 8, "acknowledged writes survive"),
            (Outcome::OverBudget, 7, "a refused write changes nothing"),
            (Outcome::OverBudget, 8, ""),
            (Outcome::Unknown, 7, ""),
        ] {
            let calls = [call(Kind::Bulk { source: 0, marker: 7 }, 1, outcome)];
            assert_eq!(violated(check_markers(&calls, &BTreeSet::from([stored]))), expected);
        }
    }

    #[test]
    fn each_property_of_a_period_can_fail() {
        // Budget, milliseconds of a renewal, a lock write and a bulk write, accepted and refused writes.
        for (budget, [renewal, lock, slowest], accepted, refused, expected) in [
            (None, [5, 400, 2000], [50; 3], 0, ""),
            (Some(60), [5, 5, 5], [10; 3], 9, ""),
            (None, [21, 400, 2000], [50; 3], 0, "renewals don't wait for bulk writes"),
            (None, [5, 1100, 2000], [50; 3], 0, "lock writes overtake bulk writes"),
            (None, [5, 400, 2000], [110, 20, 20], 0, "each source gets its share"),
            (None, [5, 400, 2000], [20; 3], 0, "bulk writes use the capacity"),
            (Some(60), [5, 400, 2000], [50; 3], 9, "a budget is kept"),
            (None, [5, 400, 2000], [50; 3], 9, "only a budget refuses writes"),
            (None, [5, 5, 5], [50; 3], 0, "the cluster is overloaded"),
        ] {
            let bulk = |source, outcome| call(Kind::Bulk { source, marker: 0 }, slowest, outcome);
            let mut calls = vec![bulk(0, Outcome::OverBudget); refused];
            calls.push(call(Kind::Renewal, renewal, Outcome::Acknowledged));
            calls.push(call(Kind::Lock, lock, Outcome::Acknowledged));
            for (source, count) in accepted.into_iter().enumerate() {
                calls.extend(vec![bulk(source, Outcome::Acknowledged); count]);
            }
            assert_eq!(violated(check_period(&Period { seconds: 1, budget, calls })), expected);
        }
    }
}
