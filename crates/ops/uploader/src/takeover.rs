//! What a new leader concludes from a destination: its first health reports, and when a snapshot is due.

use std::time::Duration;

use client::CheckStatus;
use model::backup::Problem;

use super::health::{self, SnapshotHealth};
use super::save::timestamp;
use super::schedule::initial_delay;
use super::term::Check;
use backup::Note;

/// What was observed at one destination.
#[derive(Debug)]
pub(super) enum Observation {
    /// Its newest snapshot is of this cluster, as far as the note tells.
    Snapshot { id: u64, note: Option<Box<Note>> },
    /// It has no snapshot, or the newest one is of another cluster.
    Empty,
    /// It can't be listed or written. `is_fault` is false if credentials for uploads only would explain that.
    Unknown { error: String, is_fault: bool },
}

/// The plan of a new leader.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Takeover {
    /// The time until the next snapshot.
    pub(super) delay: Duration,
    /// The report of the check "Saving Snapshots".
    pub(super) saving: Check,
    /// The verification of the newest snapshot.
    pub(super) verified: Option<Check>,
    pub(super) snapshot_health: SnapshotHealth,
}

/// Decides from the description of a destination and what was observed there. `now` is in nanoseconds since 1970.
pub(super) fn plan(
    place: &str,
    observation: &Observation,
    now: u64,
    interval: Duration,
) -> Takeover {
    let (mut delay, mut verified, mut snapshot_health) =
        (Duration::ZERO, None, SnapshotHealth::default());
    let (status, text) = match observation {
        Observation::Snapshot { id, note } => {
            delay = initial_delay(Some(*id), now, interval);
            let unnoted = Some("it has no record of a verification");
            let failure = note.as_ref().map_or(unnoted, |it| it.failure.as_deref());
            snapshot_health.id = Some(Some(*id));
            snapshot_health.alarm = failure.map(|why| Problem::Unverified { why: why.to_owned() });
            snapshot_health.contents = note.as_deref().and_then(health::contents);
            verified = Some(match note.as_ref().map(|note| (&note.failure, note.checked_at)) {
                Some((None, at)) => {
                    (CheckStatus::Passing, format!("snapshot {id} was verified at {at}"))
                }
                Some((Some(failure), _)) => (CheckStatus::Critical, failure.clone()),
                None => (
                    CheckStatus::Critical,
                    format!("{place}: snapshot {id} has no record of a verification"),
                ),
            });
            // A failover delays a snapshot, but by less than an interval.
            if initial_delay(Some(*id), now, interval.saturating_mul(2)).is_zero() {
                (
                    CheckStatus::Warning,
                    format!("{place}: the newest snapshot is from {}", timestamp(*id)),
                )
            } else {
                (
                    CheckStatus::Passing,
                    format!("the newest snapshot is {id} from {}", timestamp(*id)),
                )
            }
        }
        Observation::Empty => {
            snapshot_health.id = Some(None);
            (CheckStatus::Warning, format!("{place}: there is no snapshot of this cluster yet"))
        }
        Observation::Unknown { error, is_fault } => {
            snapshot_health.alarm = is_fault.then(|| Problem::Error { why: error.clone() });
            let status = if *is_fault { CheckStatus::Critical } else { CheckStatus::Warning };
            (status, format!("{place}: {error}"))
        }
    };
    let saving = (status, format!("this instance is now the leader; {text}"));
    Takeover { delay, saving, verified, snapshot_health }
}
