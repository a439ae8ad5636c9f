//! Carries out the [`Rotation`] of a destination after a snapshot.
//!
//! The order is that of the invariants: holds are recorded, then snapshots are removed, and last the changes that only those
//! needed. The changes are handed to the upkeep of the continuous backup, so that their removal never delays a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backup::history::{Changes, Timelines};
use backup::stores::StoreError;
use backup::{Depth, HoldReason, Listed, Name, Note, NoteState, Policy, Reason, Rotation};
use backup::{StoreMetadata, Survey, Writer};
use bytes::Bytes;
use futures::FutureExt as _;
use tokio::time::Instant;

use super::continuous::{ChangesPlan, NewBase, UpkeepOrder};
use super::leader_lock::LeaderLock;
use super::removal::remove_all;
use super::save::Saver;
use super::take::{LONG_STORE_TIMEOUT, STORE_TIMEOUT, within};
use super::{Destination, retired, standing, write_only};

/// The time after which a step of a rotation leaves the rest to the next one.
pub(super) const ROTATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The result of a rotation.
#[derive(Debug, Default)]
struct Rotated {
    /// The held snapshots; `None` if not all snapshots could be judged.
    holds: Option<BTreeMap<Name, HoldReason>>,
    /// Why snapshots remain that may have expired.
    failures: Vec<StoreError>,
    /// What is left to do with the changes.
    changes: Option<ChangesPlan>,
}

impl Rotated {
    fn failed(error: StoreError) -> Self {
        Self { failures: vec![error], ..Self::default() }
    }
}

/// One look at a store, and how this instance rotates it.
struct Listing {
    metadata: StoreMetadata,
    changes: Changes,
    policy: Policy,
}

impl Listing {
    fn plan(&self, saved: Name, damaged: &[Name]) -> Result<Rotation, backup::Conflict> {
        let survey = Survey { metadata: &self.metadata, changes: &self.changes, damaged };
        Rotation::plan(survey, self.policy, saved)
    }
}

impl Saver<'_> {
    /// Removes what has expired before the snapshot `saved`, for as long as the lock is held. Returns why something stays.
    ///
    /// `base` is that snapshot as a base for changes, if it is one.
    pub(super) async fn rotate(
        &mut self,
        saved: Listed,
        base: Option<NewBase>,
        lock: &LeaderLock<'_>,
    ) -> Option<String> {
        let Rotated { holds, failures, changes } = Box::pin(self.run_rotation(saved, lock)).await;
        if let Some(holds) = holds {
            self.set_holds(&holds);
        }
        if let Some(backup) = self.taker.backup
            && let Some(base) = base
        {
            backup.progress.start_upkeep(self.position, UpkeepOrder { base, plan: changes });
        }

        let store = self.place.store.describe();
        match &failures[..] {
            [] => None,
            [error] => Some(format!("{store}: {error}")),
            [error, others @ ..] => Some(format!(
                "{store}: {error}; {} more old snapshots could not be removed",
                others.len()
            )),
        }
    }

    async fn run_rotation(&self, saved: Listed, lock: &LeaderLock<'_>) -> Rotated {
        let name = saved.stored.name;
        let keeps_all = self.place.retention.keeps_all();
        let uploads_changes = self.taker.backup.is_some();
        if keeps_all && !uploads_changes {
            return Rotated::default();
        }
        if self.taker.settings.uses_keys()
            && !uploads_changes
            && self.is_note_refused
            && let Some(rotated) = Box::pin(self.rotate_by_names(name, lock)).await
        {
            return rotated;
        }

        let mut listing = match within(LONG_STORE_TIMEOUT, self.list(saved)).await {
            Ok(listing) => listing,
            // Credentials for a store that keeps everything may permit only uploads.
            Err(StoreError::AccessDenied { .. }) if keeps_all => return Rotated::default(),
            Err(error) => return Rotated::failed(error),
        };
        if let Some(conflict) = listing.metadata.unreadable_record() {
            return Rotated::failed(StoreError::failed("nothing is removed", conflict));
        }
        let mut planned = listing.plan(name, &[]);
        if let Ok(rotation) = &planned
            && !rotation.unexamined.is_empty()
        {
            let damaged = self.examine(&mut listing.metadata, &rotation.unexamined).await;
            planned = listing.plan(name, &damaged);
        }
        let Ok(rotation) = planned else {
            // The conflict has its own alarm, which says that nothing is removed.
            return Rotated { holds: Some(BTreeMap::new()), ..Rotated::default() };
        };
        self.execute(rotation, listing, name, lock).await
    }

    /// Lists the store. The note of `saved` is taken from memory, since the store may have refused it.
    async fn list(&self, saved: Listed) -> Result<Listing, StoreError> {
        let settings = self.taker.settings;
        let store = &self.place.store;
        let name = saved.stored.name;
        let depth = if self.place.retention.keeps_all() { Depth::Recent } else { Depth::All };
        let mut metadata = StoreMetadata::read(store, depth).await?;
        metadata.insert(saved);
        retired::learn(settings, &metadata);
        // Another instance may have saved a newer snapshot, and the next id must be greater.
        self.taker.update_newest(metadata.snapshots.last().map(|newest| newest.stored.name.id));

        let policy = standing::policy(settings, self.place, &metadata, Writer::Saved(name));
        let changes = policy.list_changes(store, &metadata, name).await?;
        Ok(Listing { metadata, changes, policy })
    }

    async fn execute(
        &self,
        mut rotation: Rotation,
        listing: Listing,
        saved: Name,
        lock: &LeaderLock<'_>,
    ) -> Rotated {
        // Only the instance that uploads changes removes them.
        if self.taker.backup.is_none() {
            rotation.expired_changes.clear();
        }
        let mut rotated = Rotated::default();
        match self.record_holds(&rotation, &listing.metadata, lock).await {
            Ok(()) => {
                let remaining = remaining_timelines(&listing, &rotation);
                self.place.listed(&remaining);
                rotated.changes = self.changes_plan(&rotation, &listing, &remaining, saved);
                rotated.failures = self.remove(&rotation.expired_snapshots, lock).await;
            }
            Err(error) => rotated.failures.push(error),
        }
        match into_unreadable_note(listing.metadata, &rotation) {
            Some(error) => rotated.failures.insert(0, error),
            None => rotated.holds = Some(rotation.holds()),
        }
        rotated
    }

    /// Rotates a bucket that [permits no read](write_only); `None` for any other store.
    async fn rotate_by_names(&self, saved: Name, lock: &LeaderLock<'_>) -> Option<Rotated> {
        let listed = write_only::expired(&self.place.store, self.place.retention, saved);
        let Ok(Some(expired)) = within(LONG_STORE_TIMEOUT, listed).await else { return None };
        Some(Rotated { failures: self.remove(&expired, lock).await, ..Rotated::default() })
    }

    /// Writes holds into notes. The oldest come first, since a recorded loss says that the snapshots before it were measured.
    async fn record_holds(
        &self,
        rotation: &Rotation,
        metadata: &StoreMetadata,
        lock: &LeaderLock<'_>,
    ) -> Result<(), StoreError> {
        for (&name, &hold) in &rotation.holds_to_record {
            if lock.is_held()
                && let Some(snapshot) = metadata.get(name)
                && let Some(note) = snapshot.note_with(hold, self.taker.now())
            {
                self.write_note(name, &note).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn write_note(&self, name: Name, note: &Note) -> Result<(), StoreError> {
        within(STORE_TIMEOUT, self.place.store.write_note(name, Bytes::from(note.encode()))).await
    }

    /// Removes snapshots, and returns the errors.
    async fn remove(&self, names: &[Name], lock: &LeaderLock<'_>) -> Vec<StoreError> {
        let store = &self.place.store;
        let began = Instant::now();
        // After the lock is lost, the new leader decides what to remove.
        let may_go_on = || lock.is_held() && began.elapsed() <= ROTATION_TIMEOUT;
        let remove_one = |position: usize| {
            let name = names[position];
            let removal = async move {
                store.remove(name).await?;
                tracing::info!("{}: removed the expired snapshot {name}", store.describe());
                Ok(())
            };
            removal.boxed()
        };
        remove_all(names.len(), 1, &may_go_on, &remove_one).await
    }

    /// Returns what the upkeep needs of a rotation; `None` unless `saved` is a base for changes.
    fn changes_plan(
        &self,
        rotation: &Rotation,
        listing: &Listing,
        remaining: &Timelines,
        saved: Name,
    ) -> Option<ChangesPlan> {
        let Listing { metadata, changes, policy } = listing;
        let id = metadata.get(saved)?.timeline()?;
        let timeline = remaining.get(id)?.clone();
        // Under rules that keep everything, the listing begins at the previous base.
        let skips_points = policy.rules.retention.keeps_all() && changes.partial.contains(&id);

        let keys = standing::texts(&self.place.recipients(self.taker.settings));
        let mut older = metadata.snapshots.iter().filter(|snapshot| snapshot.stored.name < saved);
        let previous = older.rfind(|snapshot| snapshot.timeline() == Some(id));
        Some(ChangesPlan {
            expired: rotation.expired_changes.clone(),
            timeline,
            has_oldest_point: !metadata.is_partial && !skips_points,
            has_same_keys: previous.is_none_or(|previous| has_only_keys(previous, &keys)),
        })
    }
}

/// Returns whether each key that opens a snapshot is one of these.
fn has_only_keys(snapshot: &Listed, keys: &[String]) -> bool {
    let is_encrypted_now = !keys.is_empty();
    let recipients = snapshot.note.present().map_or(&[][..], |note| &note.recipients);
    snapshot.stored.name.encrypted == is_encrypted_now
        && recipients.iter().all(|recipient| keys.contains(recipient))
}

/// Returns the timelines as they are once a rotation is carried out.
fn remaining_timelines(listing: &Listing, rotation: &Rotation) -> Timelines {
    let stays = |name: &Name| rotation.expired_snapshots.binary_search(name).is_err();
    let mut timelines = listing.metadata.timelines(&listing.changes);
    timelines.other_snapshots.retain(stays);
    for timeline in &mut timelines.all {
        timeline.bases.retain(|base| stays(&base.name));
        timeline.failed_bases.retain(|base| stays(&base.name));
        let expired = &rotation.expired_changes;
        timeline.objects.retain(|object| expired.binary_search(&object.name).is_err());
    }
    timelines
}

/// Returns the error of the note that has kept a rotation from judging the older snapshots.
fn into_unreadable_note(metadata: StoreMetadata, rotation: &Rotation) -> Option<StoreError> {
    for Listed { stored, note } in metadata.snapshots.into_iter().rev() {
        if let NoteState::Unreadable(error) = note
            && rotation.kept.get(&stored.name) == Some(&Reason::Unreadable)
        {
            return Some(error);
        }
    }
    None
}

/// Describes the held snapshots of a destination and how to release them; `None` if there are none.
pub(super) fn describe_holds(
    place: &Destination,
    holds: &BTreeMap<Name, HoldReason>,
) -> Option<String> {
    let ((oldest, _), (newest, _)) = (holds.first_key_value()?, holds.last_key_value()?);
    let snapshots = match holds.len() {
        1 => format!("the snapshot {newest} is"),
        count => format!("{count} snapshots, {oldest} to {newest}, are"),
    };
    let reasons: BTreeSet<&HoldReason> = holds.values().collect();
    let reasons: Vec<String> = reasons.into_iter().map(HoldReason::to_string).collect();
    Some(format!(
        "{snapshots} {}, and held from rotation; restore what you need, then run: consul snapshot release {}",
        reasons.join(" or "),
        place.arguments
    ))
}
