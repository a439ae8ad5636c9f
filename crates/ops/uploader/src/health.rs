//! What this instance knows about each destination, for its reports to the servers and for a monitor.

use std::collections::BTreeMap;
use std::time::Duration;

use model::backup::{Audit, Contents, Newest, Problem, Role};
use tokio::sync::Notify;

use super::watched::Watched;

/// The newest snapshot at a destination, as a new leader has found it or this instance has saved it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SnapshotHealth {
    /// Its id; `Some(None)` if there is none, and `None` if that is unknown.
    #[expect(clippy::option_option, reason = "unknown is not absent")]
    pub(super) id: Option<Option<u64>>,
    /// Why it can't be relied on, or the last attempt has failed.
    pub(super) alarm: Option<Problem>,
    pub(super) contents: Option<Contents>,
}

pub(super) fn contents(note: &backup::Note) -> Option<Contents> {
    let summary = note.summary.as_ref()?;
    Some(Contents { size: note.size, index: summary.index, counts: summary.counts.clone() })
}

/// The state of continuous backup at a destination.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ChangesHealth {
    pub(super) alarms: Vec<Problem>,
    /// Whether it has not begun to get changes.
    pub(super) is_catching_up: bool,
    /// Whether an audit of this leader has seen that a snapshot leads to its last upload, and nothing has broken that since.
    pub(super) is_restorable: bool,
    pub(super) audit: Audit,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Health {
    pub(super) role: Role,
    /// By the position of the destination.
    snapshots: BTreeMap<usize, SnapshotHealth>,
    /// By the position of the destination; empty without continuous backup.
    pub(super) changes: Vec<ChangesHealth>,
    /// The number of destinations that have to be examined before the role is that of saving.
    destinations: usize,
    /// The id of the last snapshot after which this instance had saved to every destination.
    pub(super) saved: u64,
}

impl Health {
    /// Returns the newest snapshot of a destination. `now` is in nanoseconds since 1970.
    pub(super) fn newest(&self, position: usize, now: u64) -> Newest {
        match self.snapshots.get(&position).and_then(|snapshot| snapshot.id) {
            None => Newest::Unknown,
            Some(None) => Newest::Absent,
            Some(Some(id)) => {
                Newest::Snapshot { id, age: Duration::from_nanos(now.saturating_sub(id)) }
            }
        }
    }

    pub(super) fn contents(&self, position: usize) -> Option<Contents> {
        self.snapshots.get(&position)?.contents.clone()
    }

    pub(super) fn alarms(&self, position: usize) -> Vec<Problem> {
        let of_snapshot =
            self.snapshots.get(&position).and_then(|snapshot| snapshot.alarm.as_ref());
        let of_changes = self.changes.get(position).into_iter().flat_map(|changes| &changes.alarms);
        of_snapshot.into_iter().chain(of_changes).cloned().map(Problem::bounded).collect()
    }

    /// Returns whether this instance is in charge, and every destination is up to date.
    pub(super) fn is_healthy(&self) -> bool {
        let is_sound =
            |snapshot: &SnapshotHealth| snapshot.alarm.is_none() && snapshot.id.flatten().is_some();
        self.role == Role::Saving
            && self.snapshots.values().all(is_sound)
            && self.changes.iter().all(|changes| {
                changes.alarms.is_empty() && !changes.is_catching_up && changes.is_restorable
            })
    }
}

/// The health of all destinations; every change wakes those that wait.
#[derive(Debug, Default)]
pub(super) struct SharedHealth {
    known: Watched<Health>,
    /// Notified when the servers answer again, or a lock that stood in the way is gone.
    pub(super) recovered: Notify,
}

impl SharedHealth {
    /// Returns what is known, and a future that completes once that has changed.
    pub(super) fn watch(&self) -> (Health, impl Future<Output = ()>) {
        let known = self.known.get(Health::clone);
        (known.clone(), self.known.until(move |now| (*now != known).then_some(())))
    }

    /// Begins a role, in which nothing is known about the snapshots of these destinations yet.
    pub(super) fn begin(&self, role: Role, destinations: usize) {
        self.known.update(|known| {
            (known.role, known.snapshots, known.destinations) =
                (role, BTreeMap::new(), destinations)
        });
    }

    /// Records what was found or saved at a destination.
    pub(super) fn found(&self, position: usize, mut snapshot_health: SnapshotHealth) {
        self.known.update(|known| {
            let before = known.snapshots.remove(&position).and_then(|health| health.alarm);
            if let (Some(before), Some(alarm)) = (before, &mut snapshot_health.alarm)
                && is_repeated(&before, alarm)
            {
                *alarm = before;
            }
            known.snapshots.insert(position, snapshot_health);
            if known.snapshots.len() == known.destinations {
                known.role = Role::Saving;
            }
        });
    }

    /// Records that every destination has this snapshot or a recent one, and returns whether that is new.
    pub(super) fn complete(&self, id: u64) -> bool {
        self.known.update(|known| std::mem::replace(&mut known.saved, id)) != id
    }

    /// Records the state of continuous backup.
    pub(super) fn set_changes(&self, changes: Vec<ChangesHealth>) {
        self.known.update(|known| known.changes = changes);
    }
}

/// Returns whether two alarms differ only in numbers. Errors name objects, and each new alarm is a write to the cluster.
fn is_repeated(before: &Problem, alarm: &Problem) -> bool {
    let without_numbers =
        |alarm: &Problem| alarm.to_string().replace(|letter: char| letter.is_ascii_hexdigit(), "");
    without_numbers(before) == without_numbers(alarm)
}
