//! Removes old snapshots after a new one was saved, except for those that are [held](crate::find_holds).

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use tokio::time::{Instant, timeout};

use super::continuous::kept_bases;
use super::leader_lock::LeaderLock;
use super::take::{DestinationError, LONG_STORE_TIMEOUT, STORE_TIMEOUT, with_timeout};
use super::verify::read_stored;
use super::{Destination, VerifyMode, identity};
use crate::digest::verify_with;
use crate::hold::{baseline, holds_to_record};
use crate::seal::{DecryptionError, SnapshotReader};
use crate::stores::{StoreError, StoredSnapshot};
use crate::{Hold, HoldReason, Listed, Name, Note, NoteState, SnapshotError, Summary, find_holds};

/// The time after which a step of a rotation leaves the rest to the next one.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The rotation at one destination.
pub(super) struct Rotation<'a> {
    pub(super) place: &'a Destination,
    pub(super) lock: &'a LeaderLock<'a>,
    /// The key of the cluster's identity.
    pub(super) identity_key: &'a str,
    pub(super) checking: VerifyMode,
    pub(super) now: Timestamp,
    /// For how long every point can be restored, if the agent uploads changes.
    pub(super) continuous_retain: Option<Duration>,
}

/// The result of a rotation.
#[derive(Debug, Default)]
pub(super) struct Rotated {
    /// The id of the newest snapshot, which another instance may have saved.
    pub(super) newest: Option<u64>,
    /// The held snapshots; `None` if not all snapshots could be examined.
    pub(super) holds: Option<BTreeMap<Name, HoldReason>>,
    /// Why snapshots remain that may have expired.
    pub(super) failures: Vec<DestinationError>,
}

/// The snapshots that were examined, oldest first.
#[derive(Default)]
struct Examined {
    listed: Vec<Listed>,
    /// The files without a note that are no valid archives, so that nothing can be restored from them.
    damaged: Vec<Name>,
    /// Why the older snapshots are missing here. They stay, since any snapshot can be the reason to hold older ones.
    failure: Option<DestinationError>,
}

/// What a file without a note turns out to be.
enum Content {
    Snapshot(Box<Note>),
    Damaged,
    /// It is encrypted, access is denied, or it has records that this release can't restore.
    Unknown,
}

impl Rotation<'_> {
    /// Removes the snapshots that are neither held nor kept by the retention rules, as long as the lock is held.
    ///
    /// `saved` and all newer snapshots are kept in any case.
    pub(super) async fn run(&self, saved: Listed) -> Rotated {
        let store = &self.place.store;
        let mut stored = match with_timeout(LONG_STORE_TIMEOUT, store, store.list()).await {
            Ok(stored) => stored,
            Err(error) => return Rotated { failures: vec![error], ..Rotated::default() },
        };
        let newest = stored.iter().map(|stored| stored.name.id).max();
        stored.retain(|stored| stored.name < saved.stored.name);
        let Examined { mut listed, mut damaged, failure } = self.examine(stored).await;
        listed.push(saved);
        let holds = find_holds(&listed);
        let baseline = baseline(&listed, &holds);
        let names = listed.iter().map(|snapshot| snapshot.stored.name).chain(damaged.clone());
        let names: Vec<Name> = names.filter(|name| !holds.contains_key(name)).collect();
        let mut expired = self.place.retention.expired(&names);
        // A damaged file expires like the others, but takes no place from one that can be restored.
        damaged.extend(listed.iter().filter(|it| it.has_changed()).map(|it| it.stored.name));
        let intact: Vec<Name> = names.into_iter().filter(|name| !damaged.contains(name)).collect();
        let superfluous: BTreeSet<Name> =
            self.place.retention.expired(&intact).into_iter().collect();
        expired.retain(|name| {
            Some(*name) != baseline && (superfluous.contains(name) || damaged.contains(name))
        });
        let is_complete = failure.is_none();
        let mut failures = Vec::from_iter(failure);
        match self.kept_bases(&listed).await {
            Ok(kept) => expired.retain(|name| !kept.contains(name)),
            Err(error) => {
                expired.clear();
                failures.push(error);
            }
        }
        // Until the holds are recorded, the snapshots that show the loss must stay too.
        match self.record(&listed).await {
            Ok(()) => failures.extend(self.remove(expired).await),
            Err(error) => failures.push(error),
        }
        Rotated { newest, holds: is_complete.then_some(holds), failures }
    }

    /// Returns the snapshots that history needs. An agent that uploads no changes never looks at them.
    async fn kept_bases(&self, listed: &[Listed]) -> Result<BTreeSet<Name>, DestinationError> {
        let (store, Some(retain)) = (&self.place.store, self.continuous_retain) else {
            return Ok(kept_bases(listed, None));
        };
        let objects = with_timeout(LONG_STORE_TIMEOUT, store, store.list_changes()).await?;
        Ok(kept_bases(listed, Some((retain, &objects))))
    }

    /// Reads the notes, and the snapshots that have none.
    async fn examine(&self, stored: Vec<StoredSnapshot>) -> Examined {
        let store = &self.place.store;
        let mut examined = Examined::default();
        let begun = Instant::now();
        let out_of_time = || DestinationError::ExaminationTimedOut(store.describe());
        let Ok(listed) = timeout(ROTATION_TIMEOUT, Listed::read_all(&**store, stored)).await else {
            return Examined { failure: Some(out_of_time()), ..examined };
        };
        for Listed { stored, note } in listed.into_iter().rev() {
            let content = match note {
                NoteState::Present(_) | NoteState::Unreadable(StoreError::AccessDenied { .. }) => {
                    Ok(None)
                }
                NoteState::Unreadable(error) => {
                    examined.failure = Some(DestinationError::Store(store.describe(), error));
                    break;
                }
                NoteState::Missing | NoteState::Invalid(_)
                    if begun.elapsed() > ROTATION_TIMEOUT =>
                {
                    Err(out_of_time())
                }
                NoteState::Missing | NoteState::Invalid(_) => self.read(stored).await.map(Some),
            };
            match content {
                Ok(None | Some(Content::Unknown)) => examined.listed.push(Listed { stored, note }),
                Ok(Some(Content::Snapshot(note))) => {
                    // Without the note, the next rotation reads the snapshot again.
                    if let Err(error) = self.write_note(stored.name, &note).await {
                        tracing::debug!("cannot write the note of {}: {error}", stored.name);
                    }
                    examined.listed.push(Listed { stored, note: NoteState::Present(note) });
                }
                Ok(Some(Content::Damaged)) => examined.damaged.push(stored.name),
                Err(error) => {
                    examined.failure = Some(error);
                    break;
                }
            }
        }
        examined.listed.reverse();
        examined
    }

    /// Downloads and loads a snapshot.
    async fn read(&self, stored: StoredSnapshot) -> Result<Content, DestinationError> {
        if stored.name.encrypted {
            return Ok(Content::Unknown);
        }
        let (key, blank) = (self.identity_key.to_owned(), Note::unverified(&stored, self.now));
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
        let store = &self.place.store;
        match read_stored(store, stored.name, self.checking, load).await {
            Ok((content, size)) if size == stored.size => Ok(content),
            Ok((_, received)) => Err(DestinationError::Size {
                store: store.describe(),
                name: stored.name,
                listed: stored.size,
                received,
            }),
            Err(StoreError::AccessDenied { .. }) => Ok(Content::Unknown),
            Err(error) => Err(DestinationError::Store(store.describe(), error)),
        }
    }

    /// Records the holds that later snapshots wouldn't show any more, once the cluster has grown.
    ///
    /// The notes of a cluster with another identity stay as they are: its own agent may be rotating them.
    /// The oldest come first, since a recorded loss says that the snapshots before it were measured.
    async fn record(&self, listed: &[Listed]) -> Result<(), DestinationError> {
        let holds = holds_to_record(listed);
        for snapshot in listed {
            let Some(&hold) = holds.get(&snapshot.stored.name) else { continue };
            let is_evident = snapshot.note.present().is_some_and(|note| {
                note.hold == Some(hold)
                    || matches!(note.hold, Some(Hold::Held(_)))
                    || (hold == Hold::Held(HoldReason::OtherCluster) && note.cluster.is_some())
            });
            if !is_evident
                && self.lock.is_held()
                && let Some(note) = snapshot.note_with(hold, self.now)
            {
                self.write_note(snapshot.stored.name, &note).await?;
            }
        }
        Ok(())
    }

    async fn write_note(&self, name: Name, note: &Note) -> Result<(), DestinationError> {
        let store = &self.place.store;
        with_timeout(STORE_TIMEOUT, store, store.write_note(name, Bytes::from(note.encode()))).await
    }

    /// Removes snapshots, and returns the errors.
    async fn remove(&self, names: Vec<Name>) -> Vec<DestinationError> {
        let store = &self.place.store;
        let mut failures = Vec::new();
        let begun = Instant::now();
        for name in names {
            // After the lock is lost, the new leader decides what to remove.
            if !self.lock.is_held() || begun.elapsed() > ROTATION_TIMEOUT {
                break;
            }
            // A snapshot under a legal hold doesn't prevent the removal of others.
            match with_timeout(STORE_TIMEOUT, store, store.remove(name)).await {
                Ok(()) => tracing::debug!("Removed snapshot {}", name.id),
                Err(error) => failures.push(error),
            }
        }
        failures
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
        "{snapshots} {}, and held from rotation; restore what you need, then run 'consul snapshot release {}'",
        reasons.join(" or "),
        place.arguments
    ))
}
