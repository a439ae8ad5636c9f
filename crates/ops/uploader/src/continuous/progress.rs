//! What the loops of continuous backup and the leader's schedule tell each other.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Index;
use model::backup::{Audit, Problem, Wanted};
use model::history::{Cursor, RecordId};
use state::history::RecordedDigest;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::links::Questions;
use super::losses::Extent;
use super::upkeep::UpkeepOrder;
use crate::standing::log_new;
use crate::watched::Watched;
use backup::history::ChangeName;
use backup::stores::Store;
use backup::{Checksum, HistoryPlace};

/// The average time between two snapshots that are taken ahead of the schedule, and how many may follow each other at once.
const EXTRA_DELAY: Duration = Duration::from_secs(60);
const EXTRA_BURST: u32 = 4;

/// The most objects whose sizes are remembered: those of five hours, at one upload in 2 s.
const SIZES_MAX: usize = 9_000;

/// A snapshot that this instance has stored at a destination, with its note.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NewBase {
    pub(crate) place: HistoryPlace,
    /// The snapshot's index.
    pub(crate) index: Index,
    pub(crate) id: u64,
    /// Whether it was read back.
    pub(crate) is_verified: bool,
}

/// How far the changes have got at one destination.
#[derive(Debug, Default)]
pub(super) struct DestinationProgress {
    /// The newest base of this instance.
    pub(super) base: Option<NewBase>,
    /// Whether the leader has to take a snapshot before changes can be uploaded.
    pub(super) wants_base: bool,
    /// Whether that would be the first one since a restore.
    pub(super) is_restored: bool,
    /// Whether objects without marks follow that base, so that nothing proves which records they have.
    pub(super) is_unproved: bool,
    /// What the last rotation has left to do with the changes.
    pub(super) upkeep: Option<UpkeepOrder>,
    /// Whether that has begun.
    pub(super) is_in_upkeep: bool,
    /// The oldest point from which all later ones can be restored; `None` while there is no position.
    pub(super) first: Option<Cursor>,
    /// The newest record that the destination was seen or reported to have.
    pub(super) stored: Option<Cursor>,
    /// Since when changes should be in the store and are not, or may not be. It can lie ahead.
    pub(super) due: Option<Instant>,
    /// Why the last attempt has failed.
    pub(super) failure: Option<String>,
    /// When the last gap was found, and which it is.
    pub(super) gap: Option<(Instant, Problem)>,
    /// When a damaged object was last found, and what became of it.
    pub(super) damage: Option<(Instant, Problem)>,
    /// The checksums of the uploads that no list in the store has yet.
    pub(super) checksums: BTreeMap<ChangeName, Checksum>,
    /// What is wrong with the store.
    pub(super) alarms: Vec<Problem>,
    /// Whether an audit has found a gap that the next upkeep has to take into account.
    pub(super) is_broken: bool,
    pub(super) audit: Audit,
    /// Whether an audit has come to a result since this instance got the lock.
    pub(super) is_audited: bool,
    /// The loose ends in the store that the journal doesn't contradict.
    pub(super) own_ends: Vec<Cursor>,
    /// The last questions whose answers have changed nothing.
    pub(super) answered: Questions,
    /// What the last audit has seen.
    pub(super) extent: Option<Extent>,
    /// Whether the store is to be compared with its own records.
    pub(super) wants_comparison: bool,
    /// What the last such comparison has found missing.
    pub(super) loss: Option<Problem>,
    /// The size of each object since the newest base, when it was uploaded or first listed.
    pub(super) sizes: BTreeMap<ChangeName, u64>,
    /// When the last snapshot ahead of the schedule began, and how many in a row have left it without a base.
    extra: Option<(Instant, u32)>,
    /// Until when the snapshots ahead of the schedule would last if each had taken [`EXTRA_DELAY`].
    extras_until: Option<Instant>,
}

impl DestinationProgress {
    /// Records the size of an object, and returns the one that it had before.
    pub(super) fn record_size(&mut self, name: ChangeName, size: u64) -> Option<u64> {
        let before = self.sizes.insert(name, size);
        if self.sizes.len() > SIZES_MAX {
            self.sizes.pop_first();
        }
        before
    }
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(super) is_leading: bool,
    /// What the syncs wait for.
    pub(super) wanted: Wanted,
    /// The destinations, in the order of the settings.
    pub(super) destinations: Vec<DestinationProgress>,
    /// The newest snapshot, until the proof begins with it.
    pub(super) unproved: Option<(Cursor, RecordedDigest)>,
    /// The records between which the last proof has failed.
    pub(super) disproved: Option<(RecordId, RecordId)>,
}

/// The progress of all destinations; every change wakes the loops that wait.
pub(crate) type SharedProgress = Watched<State>;

impl SharedProgress {
    pub(super) fn of(destinations: usize) -> Self {
        let destinations =
            std::iter::repeat_with(DestinationProgress::default).take(destinations).collect();
        Self::new(State { destinations, ..State::default() })
    }

    /// Records whether this instance holds the lock.
    pub(crate) fn set_leading(&self, is_leading: bool) {
        self.update(|state| {
            state.is_leading = is_leading;
            for destination in &mut state.destinations {
                (destination.wants_base, destination.upkeep, destination.due) = (false, None, None);
                // Only the leader compares, and another one may repair the store meanwhile.
                destination.loss = None;
                destination.is_audited = false;
            }
        });
    }

    /// Makes the changes of a sync, and an audit, due at once.
    pub(crate) fn set_wanted(&self, wanted: Wanted) {
        self.update(|state| state.wanted = wanted);
    }

    /// Returns the number of the last sync that waits for a snapshot; 0 if none does.
    pub(crate) fn wish(&self) -> u64 {
        self.get(|state| state.wanted.snapshot)
    }

    /// Waits for another such sync than this.
    pub(crate) async fn next_wish(&self, known: u64) {
        self.until(|state| (![0, known].contains(&state.wanted.snapshot)).then_some(())).await;
    }

    /// Records that a destination has the snapshot for a sync, once its changes are rotated too.
    pub(crate) async fn fulfill(&self, position: usize, wish: u64) {
        let is_done = |destination: &DestinationProgress| {
            destination.upkeep.is_none() && !destination.is_in_upkeep
        };
        self.until(|state| is_done(&state.destinations[position]).then_some(())).await;
        self.update(|state| state.destinations[position].audit.snapshot = wish);
    }

    /// Has a snapshot saved to a destination ahead of the schedule.
    pub(crate) fn want_base(&self, position: usize) {
        self.update(|state| state.destinations[position].wants_base = true);
    }

    /// Lets the changes at a destination begin at a snapshot.
    pub(crate) fn add_base(&self, position: usize, base: NewBase) {
        self.update(|state| {
            let destination = &mut state.destinations[position];
            (destination.base, destination.extra) = (Some(base), None);
            (destination.wants_base, destination.is_unproved, destination.is_restored) =
                (false, false, false);
        });
    }

    /// Replaces the alarms of a destination, and logs the new ones.
    pub(crate) fn set_alarms(&self, position: usize, store: &Store, alarms: Vec<Problem>) {
        let before = self.update(|state| {
            std::mem::replace(&mut state.destinations[position].alarms, alarms.clone())
        });
        log_new(store, &before, &alarms);
    }

    /// Starts the work that follows the rotation after a snapshot.
    pub(crate) fn start_upkeep(&self, position: usize, order: UpkeepOrder) {
        self.update(|state| state.destinations[position].upkeep = Some(order));
    }

    /// Starts the proof of a snapshot.
    pub(crate) fn start_proof(&self, cursor: Cursor, digest: RecordedDigest) {
        self.update(|state| state.unproved = Some((cursor, digest)));
    }

    /// Waits until a destination is to get a snapshot ahead of the schedule.
    pub(crate) async fn wanted_base(&self, position: usize) {
        // Snapshots that don't help, or help only for a moment, must not rotate the useful ones away.
        let (extra, until) = self
            .get(|it| (it.destinations[position].extra, it.destinations[position].extras_until));
        if let Some((began, failures @ 1..)) = extra {
            sleep_until(began + EXTRA_DELAY * (1 << (failures - 1).min(10))).await;
        }
        if let Some(due) = until.and_then(|it| it.checked_sub(EXTRA_DELAY * (EXTRA_BURST - 1))) {
            // Each restore is an operator's decision, and no later write is stored before its base.
            let restored = self.until(|it| it.destinations[position].is_restored.then_some(()));
            let _ = timeout_at(due, restored).await;
        }
        self.until(|state| {
            let (destination, now) = (
                Some(&mut state.destinations[position]).filter(|it| it.wants_base)?,
                Instant::now(),
            );
            if !destination.is_restored {
                destination.extras_until = Some(until.map_or(now, |it| it.max(now)) + EXTRA_DELAY);
            }
            destination.extra = Some((
                now,
                destination.extra.map_or(0, |(_, failures)| failures).saturating_add(1),
            ));
            Some(())
        })
        .await
    }
}
