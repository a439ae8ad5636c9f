//! The alarms of continuous backup: for its health check, and for the reports to the servers.

use std::time::Duration;

use client::CheckStatus;
use model::backup::{Audit, Delay, Problem, StoreLocation};
use tokio::time::{Instant, timeout};

use super::Backup;
use super::progress::{DestinationProgress, State};
use crate::health::ChangesHealth;
use crate::metrics;
use crate::service::{CheckKind, CheckReports};

/// How long a due change may wait before the check is critical.
const LAG_MAX: Duration = Duration::from_secs(30);

/// How long a gap keeps the check critical. The next snapshot follows within seconds, and monitors would miss the alarm.
pub(super) const GAP_ALARM: Duration = Duration::from_secs(10 * 60);

/// The interval at which the check is computed.
const TICK: Duration = Duration::from_millis(500);

/// Keeps the check and the health up to date while this instance is the leader.
pub(super) async fn run(backup: &Backup<'_>, reports: &CheckReports) -> ! {
    let places = backup.settings.destinations.iter();
    let places = Vec::from_iter(places.map(|place| place.store.describe()));
    let mut reported = None;
    loop {
        let now = Instant::now();
        let known = backup.progress.get(findings);
        reports.health.set_changes(backup.progress.get(|state| health(state, now)));
        metrics::LAG.set(backup.progress.get(|state| longest_lag(state, now)).as_secs_f64());
        let check =
            backup.progress.get(|state| state.is_leading.then(|| judge(state, &places, now)));
        if check != reported {
            match &check {
                Some((status, text)) => reports.set(CheckKind::Continuous, *status, text),
                None => reports.remove(&[CheckKind::Continuous]),
            }
            reported = check;
        }
        // A sync waits for the report of its audit, and that of a snapshot must not overtake the alarms of its store.
        let has_news = |state: &mut State| (findings(state) != known).then_some(());
        let _ = timeout(TICK, backup.progress.until(has_news)).await;
    }
}

/// Returns what the last look at each store has found.
fn findings(state: &State) -> Vec<(bool, Audit, Vec<Problem>)> {
    let found = |destination: &DestinationProgress| {
        (destination.is_audited, destination.audit, destination.alarms.clone())
    };
    state.destinations.iter().map(found).collect()
}

fn health(state: &State, now: Instant) -> Vec<ChangesHealth> {
    let mut all = Vec::new();
    for destination in &state.destinations {
        let mut alarms = alarms(destination, now);
        alarms.extend(disproof(state));
        all.push(ChangesHealth {
            alarms,
            is_catching_up: destination.first.is_none(),
            is_restorable: destination.is_audited && !destination.wants_base,
            audit: destination.audit,
        });
    }
    all
}

fn lag(destination: &DestinationProgress, now: Instant) -> Duration {
    destination.due.map_or(Duration::ZERO, |due| now.saturating_duration_since(due))
}

fn longest_lag(state: &State, now: Instant) -> Duration {
    state.destinations.iter().map(|destination| lag(destination, now)).max().unwrap_or_default()
}

fn disproof(state: &State) -> Option<Problem> {
    let (from, to) = state.disproved?;
    Some(Problem::Disproved { from: from.index, to: to.index })
}

/// Returns what is wrong with a store, and what keeps changes from it.
fn alarms(destination: &DestinationProgress, now: Instant) -> Vec<Problem> {
    let mut alarms = destination.alarms.clone();
    alarms.extend(destination.loss.clone());
    if lag(destination, now) > LAG_MAX {
        let cause = match &destination.failure {
            Some(why) => Delay::Failure(why.clone()),
            None if destination.wants_base => Delay::NoBase,
            None => Delay::SlowUpload,
        };
        alarms.push(Problem::Behind { time: LAG_MAX, cause });
    }
    for (found, problem) in destination.gap.iter().chain(&destination.damage) {
        if now < *found + GAP_ALARM {
            alarms.push(problem.clone());
        }
    }
    alarms
}

/// Returns the status and the output of the check.
fn judge(state: &State, places: &[StoreLocation], now: Instant) -> (CheckStatus, String) {
    let mut texts = Vec::from_iter(disproof(state).map(|problem| problem.to_string()));
    for (destination, place) in state.destinations.iter().zip(places) {
        texts.extend(alarms(destination, now).iter().map(|alarm| format!("{place}: {alarm}")));
    }
    if !texts.is_empty() {
        return (CheckStatus::Critical, crate::status::join(&texts));
    }
    for (destination, place) in state.destinations.iter().zip(places) {
        if destination.first.is_none() {
            return (CheckStatus::Warning, format!("uploads to {place} have not begun"));
        }
        if !destination.is_audited {
            return (CheckStatus::Warning, format!("{place} is not audited yet"));
        }
    }
    (CheckStatus::Passing, "every destination has the changes".to_owned())
}
