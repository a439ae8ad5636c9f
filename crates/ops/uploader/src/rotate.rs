//! Removes old snapshots after a new one was saved, except for those that are [held](backup::find_holds).

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, TryFutureExt};
use tokio::time::Instant;

use super::leader_lock::LeaderLock;
use super::removal::remove_all;
use super::save::Saver;
use super::standing::{Reach, StoreStanding};
use super::take::{LONG_STORE_TIMEOUT, STORE_TIMEOUT, within};
use super::verify::read_stored;
use super::{Destination, identity, write_only};
use backup::Writer;
use backup::stores::{StoreError, StoredSnapshot};
use backup::{
    Depth, Hold, HoldReason, Listed, Name, Note, NoteState, StoreMetadata, Summary, find_holds,
};
use backup::{OwnObjects, holds_to_record, retain};
use snapshots::SnapshotError;
use snapshots::seal::{DecryptionError, SnapshotReader};
use snapshots::verify_with;

/// The time after which a step of a rotation leaves the rest to the next one.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The result of a rotation.
#[derive(Debug, Default)]
pub(super) struct Rotated {
    /// The held snapshots; `None` if not all snapshots could be examined.
    pub(super) holds: Option<BTreeMap<Name, HoldReason>>,
    /// Why snapshots remain that may have expired.
    pub(super) failures: Vec<StoreError>,
}

/// The snapshots that were examined, newest first.
#[derive(Default)]
struct Examined {
    listed: Vec<Listed>,
    /// The files without a note that are no valid archives, so that nothing can be restored from them.
    damaged: Vec<Name>,
}

/// What a file without a note turns out to be.
enum Content {
    Snapshot(Box<Note>),
    Damaged,
    /// It is encrypted, or has records that this release can't restore.
    Unknown,
}

/// The rotation at one destination.
impl Saver<'_> {
    /// Removes the snapshots that are neither held nor kept by the retention rules, as long as the lock is held.
    ///
    /// `saved` and all newer snapshots are kept in any case, and so are those of another cluster.
    pub(super) async fn remove_expired(&self, saved: Listed, lock: &LeaderLock<'_>) -> Rotated {
        let (settings, store, name) = (self.taker.settings, &self.place.store, saved.stored.name);
        let is_plain_agent = settings.uses_keys() && self.taker.backup.is_none();
        if is_plain_agent
            && self.is_note_refused
            && let Some(rotated) = Box::pin(self.run_by_names(name, lock)).await
        {
            return rotated;
        }
        let read = async {
            let mut metadata = StoreMetadata::read(store, Depth::All).await?;
            metadata.insert(saved);
            let (writer, reach) = (Writer::Saved(name), Reach::Retention(u64::MAX));
            StoreStanding::read(settings, self.place, metadata, writer, reach).await
        };
        let standing = match within(LONG_STORE_TIMEOUT, read).await {
            Ok(read) => read,
            Err(error) => return Rotated { failures: vec![error], ..Rotated::default() },
        };
        // Another instance may have saved a newer snapshot; the next id must be greater.
        self.taker.update_newest(standing.metadata.snapshots.last().map(|it| it.stored.name.id));
        if let Some(conflict) = standing.metadata.unreadable_record() {
            let failures = vec![StoreError::failed("nothing is removed", conflict)];
            return Rotated { holds: None, failures };
        }
        let (scope, retention) = (standing.removal_scope(), standing.rules.retention);
        let (mut all, mut own) = (standing.timelines, standing.metadata.snapshots);
        own.retain(|it| it.stored.name <= name && !scope.foreign.contains(&it.stored.name));
        own.retain(|it| it.stored.name == name || it.is_rotated_by(standing.rotator));
        let Some(saved) = own.pop().filter(|_| !retention.keeps_all()) else {
            return Rotated { holds: Some(BTreeMap::new()), failures: Vec::new() };
        };
        let mut examined = Examined::default();
        let failure = self.examine(own, &mut examined).await.err();
        let Examined { mut listed, damaged } = examined;
        listed.reverse();
        listed.push(saved);
        let holds = find_holds(&listed);
        let (objects, uploads) = (&standing.changes.objects, standing.gets_changes);
        let own_objects = OwnObjects { listed: &listed, damaged: &damaged, objects, uploads };
        let expired = retain(own_objects, standing.rules, &scope).snapshots;
        all.other_snapshots.retain(|it| !expired.contains(it));
        all.all.iter_mut().for_each(|it| it.bases.retain(|it| !expired.contains(&it.name)));
        self.place.listed(&all);
        let is_complete = failure.is_none();
        let mut failures = Vec::from_iter(failure);
        // Until the holds are recorded, the snapshots that show the loss must stay too.
        match self.record(&listed, lock).await {
            Ok(()) => failures.extend(self.remove(expired, lock).await),
            Err(error) => failures.push(error),
        }
        Rotated { holds: is_complete.then_some(holds), failures }
    }

    /// Rotates a bucket that [permits no read](write_only); `None` for any other store.
    async fn run_by_names(&self, saved: Name, lock: &LeaderLock<'_>) -> Option<Rotated> {
        let store = &self.place.store;
        let expired = write_only::expired(store, self.place.retention, saved);
        let expired = within(LONG_STORE_TIMEOUT, expired).await.ok()??;
        Some(Rotated { failures: self.remove(expired, lock).await, ..Rotated::default() })
    }

    /// Reads the snapshots that have no note, from the newest on.
    ///
    /// After an error the older ones are left out. They stay, since any snapshot can be the reason to hold older ones.
    async fn examine(
        &self,
        listed: Vec<Listed>,
        examined: &mut Examined,
    ) -> Result<(), StoreError> {
        let begun = Instant::now();
        for Listed { stored, mut note } in listed.into_iter().rev() {
            match note {
                NoteState::Present(_) => {}
                NoteState::Unreadable(error) => return Err(error),
                NoteState::Missing | NoteState::Invalid(_)
                    if begun.elapsed() > ROTATION_TIMEOUT =>
                {
                    return Err(StoreError::failed("cannot examine all snapshots", "timeout"));
                }
                NoteState::Missing | NoteState::Invalid(_) => match self.read(stored).await? {
                    Content::Snapshot(found) => {
                        // Without the note, the next rotation reads the snapshot again.
                        if let Err(error) = self.write_note(stored.name, &found).await {
                            tracing::debug!("cannot write the note of {}: {error}", stored.name);
                        }
                        note = NoteState::Present(found);
                    }
                    Content::Damaged => {
                        examined.damaged.push(stored.name);
                        continue;
                    }
                    Content::Unknown => {}
                },
            }
            examined.listed.push(Listed { stored, note });
        }
        Ok(())
    }

    /// Downloads and loads a snapshot.
    async fn read(&self, stored: StoredSnapshot) -> Result<Content, StoreError> {
        if stored.name.encrypted {
            return Ok(Content::Unknown);
        }
        let (key, blank) =
            (identity::key(self.taker.settings), Note::unverified(&stored, self.taker.now()));
        let load = move |input: Box<dyn Read + Send>| {
            let input = match SnapshotReader::new(input, None) {
                Ok(input) => input,
                Err(DecryptionError::Truncated) => return Content::Damaged,
                Err(_) => return Content::Unknown,
            };
            let mut cluster = None;
            match verify_with(input, identity::finder(&key, &mut cluster)) {
                Ok(verification) => {
                    let summary = Some(Summary::from_digest(&verification.loaded));
                    Content::Snapshot(Box::new(Note { summary, cluster, failure: None, ..blank }))
                }
                Err(SnapshotError::Archive(_)) => Content::Damaged,
                Err(SnapshotError::State(_) | SnapshotError::RestoreRejected(_)) => {
                    Content::Unknown
                }
            }
        };
        let checking = self.taker.environment.verify_mode;
        let (content, size) = read_stored(&self.place.store, stored.name, checking, load).await?;
        if size != stored.size {
            let why = format!("it has {} bytes, but {size} were received", stored.size);
            return Err(StoreError::failed(format_args!("cannot download {}", stored.name), why));
        }
        Ok(content)
    }

    /// Records the holds that later snapshots wouldn't show any more, once the cluster has grown.
    ///
    /// The notes of a cluster with another identity stay as they are: its own agent may be rotating them.
    /// The oldest come first, since a recorded loss says that the snapshots before it were measured.
    async fn record(&self, listed: &[Listed], lock: &LeaderLock<'_>) -> Result<(), StoreError> {
        let holds = holds_to_record(listed);
        for snapshot in listed {
            let Some(&hold) = holds.get(&snapshot.stored.name) else { continue };
            let is_evident = snapshot.note.present().is_some_and(|note| {
                note.hold == Some(hold)
                    || matches!(note.hold, Some(Hold::Held(_)))
                    || (hold == Hold::Held(HoldReason::OtherCluster) && note.cluster.is_some())
            });
            if !is_evident
                && lock.is_held()
                && let Some(note) = snapshot.note_with(hold, self.taker.now())
            {
                self.write_note(snapshot.stored.name, &note).await?;
            }
        }
        Ok(())
    }

    async fn write_note(&self, name: Name, note: &Note) -> Result<(), StoreError> {
        within(STORE_TIMEOUT, self.place.store.write_note(name, Bytes::from(note.encode()))).await
    }

    /// Removes snapshots, and returns the errors.
    async fn remove(&self, names: Vec<Name>, lock: &LeaderLock<'_>) -> Vec<StoreError> {
        let store = &self.place.store;
        let begun = Instant::now();
        // After the lock is lost, the new leader decides what to remove.
        let may_go_on = || lock.is_held() && begun.elapsed() <= ROTATION_TIMEOUT;
        let remove = |at: usize| {
            let name = names[at];
            let log = move |(): &()| {
                tracing::info!("{}: removed the expired snapshot {name}", store.describe());
            };
            store.remove(name).inspect_ok(log).boxed()
        };
        remove_all(names.len(), 1, &may_go_on, &remove).await
    }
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
