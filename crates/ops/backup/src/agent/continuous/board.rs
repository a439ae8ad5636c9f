//! What the loops of continuous backup and the leader's schedule tell each other.

use std::time::Duration;

use locks::{Mutex, MutexGuard};
use model::Index;
use model::history::{Cursor, RecordId};
use store::history::RecordedDigest;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::HistoryPlace;

/// The minimum time between two snapshots that are taken ahead of the schedule.
const EXTRA_DELAY: Duration = Duration::from_secs(60);

/// A snapshot that this instance has stored at a destination, with its note.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::agent) struct NewBase {
    pub(in crate::agent) place: HistoryPlace,
    /// The snapshot's index.
    pub(in crate::agent) index: Index,
    pub(in crate::agent) id: u64,
    /// Whether it was read back.
    pub(in crate::agent) is_verified: bool,
}

/// The state of one destination.
#[derive(Debug, Default)]
pub(super) struct Lane {
    /// The newest base of this instance.
    pub(super) base: Option<NewBase>,
    /// Whether the leader has to take a snapshot before changes can be uploaded.
    pub(super) wants_base: bool,
    /// The base after which objects are yet to be merged and removed.
    pub(super) upkeep: Option<NewBase>,
    /// The oldest point from which all later ones can be restored; `None` while there is no position.
    pub(super) first: Option<Cursor>,
    /// The newest record that the destination was seen or reported to have.
    pub(super) stored: Option<Cursor>,
    /// Since when changes should be in the store and are not, or may not be. It can lie ahead.
    pub(super) due: Option<Instant>,
    /// Why the last attempt has failed.
    pub(super) failure: Option<String>,
    /// When the last gap was found, and its description.
    pub(super) gap: Option<(Instant, String)>,
    /// What is wrong with the store, as sentences.
    pub(super) alarms: Vec<String>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) is_leading: bool,
    /// The index up to which a sync waits for the changes.
    pub(super) wanted: Index,
    /// The destinations, in the order of the settings.
    pub(super) lanes: Vec<Lane>,
    /// The newest snapshot, until the proof begins with it.
    pub(super) unproved: Option<(Cursor, RecordedDigest)>,
    /// The records between which the last proof has failed.
    pub(super) disproved: Option<(RecordId, RecordId)>,
    /// When the last snapshot ahead of the schedule began, and how many in a row have left a destination without a base.
    extra: Option<(Instant, u32)>,
}

/// The shared state; every change wakes those that wait.
#[derive(Debug)]
pub(in crate::agent) struct Board {
    state: Mutex<State>,
    changed: Notify,
}

impl Board {
    pub(super) fn new(destinations: usize) -> Self {
        let lanes = std::iter::repeat_with(Lane::default).take(destinations).collect();
        Self { state: Mutex::new(State { lanes, ..State::default() }), changed: Notify::new() }
    }

    pub(super) fn get<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.lock())
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.notify_waiters();
        result
    }

    /// Waits until `take` returns a value.
    pub(super) async fn until<T>(&self, mut take: impl FnMut(&mut State) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(taken) = take(&mut self.lock()) {
                return taken;
            }
            changed.await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Records whether this instance holds the lock.
    pub(in crate::agent) fn set_leading(&self, is_leading: bool) {
        self.update(|state| {
            state.is_leading = is_leading;
            for lane in &mut state.lanes {
                (lane.wants_base, lane.upkeep, lane.due) = (false, None, None);
            }
        });
    }

    /// Makes the changes up to this index due at once.
    pub(in crate::agent) fn set_wanted(&self, index: Index) {
        self.update(|state| state.wanted = index);
    }

    /// Lets the changes at a destination begin at a snapshot.
    pub(in crate::agent) fn add_base(&self, position: usize, base: NewBase) {
        self.update(|state| {
            (state.lanes[position].base, state.lanes[position].wants_base) = (Some(base), false);
            if state.lanes.iter().all(|lane| !lane.wants_base) {
                state.extra = state.extra.map(|(began, _)| (began, 0));
            }
        });
    }

    /// Replaces the alarms of a destination, and logs the new ones.
    pub(in crate::agent) fn set_alarms(&self, position: usize, alarms: Vec<String>) {
        let before = self
            .update(|state| std::mem::replace(&mut state.lanes[position].alarms, alarms.clone()));
        alarms.iter().filter(|it| !before.contains(it)).for_each(|alarm| tracing::warn!("{alarm}"));
    }

    /// Starts the work that follows the rotation after the snapshot with this id.
    pub(in crate::agent) fn start_upkeep(&self, id: u64) {
        self.update(|state| {
            for lane in &mut state.lanes {
                lane.upkeep = lane.base.filter(|base| base.id == id).or(lane.upkeep);
            }
        });
    }

    /// Starts the proof of a snapshot.
    pub(in crate::agent) fn start_proof(&self, cursor: Cursor, digest: RecordedDigest) {
        self.update(|state| state.unproved = Some((cursor, digest)));
    }

    /// Waits until a snapshot is to be taken ahead of the schedule, and returns the positions of its destinations.
    pub(in crate::agent) async fn wanted_bases(&self) -> Vec<usize> {
        if let Some((began, failures)) = self.get(|state| state.extra) {
            // Snapshots that don't help must not rotate the useful ones away.
            sleep_until(began + EXTRA_DELAY * (1 << failures.saturating_sub(1).min(10))).await;
        }
        self.until(|state| {
            let wanted = (0..state.lanes.len()).filter(|at| state.lanes[*at].wants_base);
            let wanted = Some(Vec::from_iter(wanted)).filter(|wanted| !wanted.is_empty())?;
            let failures = state.extra.map_or(0, |(_, failures)| failures);
            state.extra = Some((Instant::now(), failures.saturating_add(1)));
            Some(wanted)
        })
        .await
    }
}
