//! What a new leader concludes from the destinations: its first health reports, and which destinations need a snapshot at once.

use std::time::Duration;

use client::CheckStatus;

use super::findings::{self, SnapshotFinding};
use super::save::timestamp;
use super::schedule::initial_delay;
use crate::Note;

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
    /// The time until the next snapshot for all destinations.
    pub(super) delay: Duration,
    /// The positions of the destinations that have no snapshot of the last interval.
    pub(super) lagging: Vec<usize>,
    /// The report of the check "Saving Snapshots".
    pub(super) saving: (CheckStatus, String),
    /// The verification of the other destinations' snapshots; `None` if there are no others.
    pub(super) verified: Option<(CheckStatus, String)>,
    /// What was found at each destination.
    pub(super) findings: Vec<SnapshotFinding>,
}

/// Decides from the description of each destination and what was observed there. `now` is in nanoseconds since 1970.
pub(super) fn plan(observed: &[(String, Observation)], now: u64, interval: Duration) -> Takeover {
    let (mut lagging, mut delay, mut newest) = (Vec::new(), None::<Duration>, 0);
    let (mut problems, mut status) = (Vec::new(), CheckStatus::Warning);
    let (mut verified, mut unverified) = (None, Vec::new());
    for (position, (place, observation)) in observed.iter().enumerate() {
        match observation {
            Observation::Snapshot { id, note } => {
                newest = newest.max(*id);
                // A failover delays a snapshot, but by less than an interval.
                if initial_delay(Some(*id), now, interval.saturating_mul(2)).is_zero() {
                    problems
                        .push(format!("{place}: the newest snapshot is from {}", timestamp(*id)));
                }
                let left = initial_delay(Some(*id), now, interval);
                if !left.is_zero() {
                    delay = Some(delay.map_or(left, |delay| delay.min(left)));
                    match note.as_ref().map(|note| (&note.failure, note.checked_at)) {
                        Some((None, at)) => {
                            verified = Some(format!("snapshot {id} was verified at {at}"))
                        }
                        Some((Some(failure), _)) => unverified.push(failure.clone()),
                        None => unverified.push(format!(
                            "{place}: snapshot {id} has no record of a verification"
                        )),
                    }
                    continue;
                }
            }
            Observation::Empty => {
                problems.push(format!("{place}: there is no snapshot of this cluster yet"));
            }
            Observation::Unknown { error, is_fault } => {
                problems.push(format!("{place}: {error}"));
                status = if *is_fault { CheckStatus::Critical } else { status };
            }
        }
        lagging.push(position);
    }
    let (status, text) = if problems.is_empty() {
        (
            CheckStatus::Passing,
            format!("the newest snapshot is {newest} from {}", timestamp(newest)),
        )
    } else {
        (status, problems.join("; "))
    };
    Takeover {
        delay: delay.unwrap_or_default(),
        lagging,
        findings: observed.iter().map(|(_, observation)| finding(observation)).collect(),
        saving: (status, format!("this instance is now the leader; {text}")),
        verified: if unverified.is_empty() {
            verified.map(|text| (CheckStatus::Passing, text))
        } else {
            Some((CheckStatus::Critical, unverified.join("; ")))
        },
    }
}

fn finding(observation: &Observation) -> SnapshotFinding {
    match observation {
        Observation::Snapshot { id, note } => {
            let failure = match note {
                Some(note) => note.failure.as_deref(),
                None => Some("it has no record of a verification"),
            };
            SnapshotFinding { id: Some(Some(*id)), alarm: failure.map(findings::unverified) }
        }
        Observation::Empty => SnapshotFinding { id: Some(None), alarm: None },
        Observation::Unknown { error, is_fault } => {
            SnapshotFinding { id: None, alarm: is_fault.then(|| error.clone()) }
        }
    }
}
