//! The health check of continuous backup.

use std::convert::Infallible;
use std::time::Duration;

use client::CheckStatus;
use tokio::time::{Instant, sleep};

use super::Backup;
use super::board::{Lane, State};
use crate::agent::metrics;
use crate::agent::service::{CheckKind, CheckReports};

/// How long a due change may wait before the check is critical.
const LAG_MAX: Duration = Duration::from_secs(30);

/// How long a gap keeps the check critical. The next snapshot follows within seconds, and monitors would miss the alarm.
const GAP_ALARM: Duration = Duration::from_secs(10 * 60);

/// The interval at which the check is computed.
const TICK: Duration = Duration::from_millis(500);

/// Keeps the check up to date while this instance is the leader.
pub(super) async fn run(backup: &Backup<'_>, reports: &CheckReports) -> Infallible {
    let places = backup.settings.destinations.iter();
    let places: Vec<String> = places.map(|place| place.store.describe()).collect();
    let mut reported = None;
    loop {
        let now = Instant::now();
        let (lag, report) = backup.board.get(|state| {
            let lag = state.lanes.iter().map(|lane| lag(lane, now)).max();
            (lag.unwrap_or_default(), state.is_leading.then(|| judge(state, &places, now)))
        });
        metrics::LAG.set(lag.as_secs_f64());
        if report != reported {
            match &report {
                Some((status, text)) => reports.set(CheckKind::Continuous, *status, text),
                None => reports.remove(&[CheckKind::Continuous]),
            }
            reported = report;
        }
        sleep(TICK).await;
    }
}

fn lag(lane: &Lane, now: Instant) -> Duration {
    lane.due.map_or(Duration::ZERO, |due| now.saturating_duration_since(due))
}

/// The text has no position or age, since each new output would be a write to the cluster.
fn judge(state: &State, places: &[String], now: Instant) -> (CheckStatus, String) {
    let mut alarms = Vec::new();
    if let Some((from, to)) = state.disproved {
        alarms.push(format!(
            "the changes after index {} don't lead to the snapshot of index {}",
            from.index, to.index
        ));
    }
    for (lane, place) in state.lanes.iter().zip(places) {
        if lag(lane, now) > LAG_MAX {
            let cause = match &lane.failure {
                Some(failure) => failure,
                None if lane.wants_base => "it has no snapshot to continue from",
                None => "the upload is slow",
            };
            alarms.push(format!("{place} is more than {LAG_MAX:?} behind: {cause}"));
        }
        let gap = lane.gap.as_ref().filter(|(found, _)| now < *found + GAP_ALARM);
        alarms.extend(gap.map(|(_, gap)| format!("{place} has a gap: {gap}")));
        alarms.extend(lane.alarms.iter().cloned());
    }
    if !alarms.is_empty() {
        return (CheckStatus::Critical, alarms.join("; "));
    }
    match state.lanes.iter().zip(places).find(|(lane, _)| lane.first.is_none()) {
        Some((_, place)) => (CheckStatus::Warning, format!("uploads to {place} have not begun")),
        None => (CheckStatus::Passing, "every destination has the changes".to_owned()),
    }
}
