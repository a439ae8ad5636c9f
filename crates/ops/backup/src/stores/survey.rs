//! Finds the versions in a bucket that make up the latest point which had been uploaded by some time.
//!
//! Those are the newest snapshot with its note, the changes after it, and the newest owner record.
//! Except for the note, no uploader gives such a key other content, so its first version is the right one. A later version is
//! the same upload again, a repair, or an intruder's.
//!
//! The work doesn't grow with the age of the backup: only the top level is listed, and the changes of about two intervals.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use futures::TryStreamExt as _;
use jiff::{SignedDuration, Timestamp};
use model::Index;
use model::history::TimelineEnd;
use storage::{Query, StoreError, Version, Versioned, Versioning};

use super::NOTE_SIZE_MAX;
use super::snapshots::is_top_level_key;
use crate::history::ChangeName;
use crate::{Name, Note, RecordName};

/// A change object may reach across several snapshots if they follow each other within this time.
const OBJECT_SPAN: SignedDuration = SignedDuration::from_mins(10);

/// The versions and delete markers of one key, newest first. There is at least one.
#[derive(Debug, Clone)]
pub(crate) struct Versions(Vec<Version>);

impl Versions {
    /// Returns the first upload; `None` if the bucket has lost it, and has only the marker of its deletion.
    pub(crate) fn original(&self) -> Option<&Version> {
        self.0.last().filter(|oldest| !oldest.is_delete_marker())
    }

    /// Returns the uploads up to a time, newest first.
    fn uploads(&self, time: Timestamp) -> impl DoubleEndedIterator<Item = &Version> {
        self.0
            .iter()
            .filter(move |version| !version.is_delete_marker() && version.stored_at <= time)
    }

    /// Returns whether the key had been uploaded by a time.
    pub(crate) fn is_uploaded_by(&self, time: Timestamp) -> bool {
        self.uploads(time).next().is_some()
    }
}

/// An object of the latest point.
#[derive(Debug)]
pub(crate) struct Needed {
    /// The version to read.
    pub(crate) version: Version,
    /// When its key was first uploaded.
    pub(crate) uploaded_at: Timestamp,
    /// When its key was next overwritten or deleted, if ever.
    pub(crate) touched_at: Option<Timestamp>,
    /// Whether the version is still the bucket's present one.
    pub(crate) is_present: bool,
    /// Whether the bucket's present object is gone, or has another size.
    pub(crate) is_replaced: bool,
}

/// The change objects of a timeline around its end.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// Those with records above some index, up to the first that begins beyond the end and was stored later.
    pub(crate) objects: BTreeMap<ChangeName, Versions>,
    /// The highest index that an object had reached at the time.
    pub(crate) last_uploaded: Index,
    /// Whether any of the listed versions was stored with versioning.
    has_ids: bool,
}

/// What the versions of a bucket say about the latest point at a time.
#[derive(Debug)]
pub(crate) struct Survey {
    /// The objects of that point, by key.
    pub(crate) needed: BTreeMap<String, Needed>,
    /// The note of its snapshot.
    pub(crate) base: Option<Note>,
    /// The changes after that snapshot.
    pub(crate) tail: Tail,
    /// The snapshots of all times.
    pub(crate) snapshots: BTreeMap<Name, Versions>,
    /// The notes of all times.
    pub(crate) notes: BTreeMap<Name, Versions>,
}

impl Survey {
    /// Lists the versions, and reads a few notes.
    ///
    /// # Errors
    /// If the bucket fails, or keeps no versions.
    pub(super) async fn take(bucket: &Versioned, time: Timestamp) -> Result<Self, StoreError> {
        let versioning = bucket.check_versioning().await?;
        let top = TopLevel::list(bucket).await?;
        let mut survey = Self {
            needed: BTreeMap::new(),
            base: None,
            tail: Tail::default(),
            snapshots: top.snapshots,
            notes: top.notes,
        };
        survey.need_base(bucket, time).await?;
        survey.need_snapshot_without_note(time);
        if let Some(record) = top.records.values().rfind(|record| record.is_uploaded_by(time)) {
            survey.needed.extend(Needed::first_upload(record, time));
        }

        let is_empty = survey.snapshots.is_empty() && survey.notes.is_empty();
        let has_ids = top.has_ids || survey.tail.has_ids;
        if versioning == Versioning::Unproven && !has_ids && !is_empty {
            return Err(bucket.without_versions());
        }
        Ok(survey)
    }

    /// Returns when the last object of the point was uploaded. That is the first time which opens the point.
    pub(crate) fn completed_at(&self) -> Option<Timestamp> {
        self.needed.values().map(|needed| needed.uploaded_at).max()
    }

    /// Adds the newest snapshot that has a note, with that note and its changes.
    async fn need_base(&mut self, bucket: &Versioned, time: Timestamp) -> Result<(), StoreError> {
        for (&name, note_versions) in self.notes.iter().rev() {
            let Some(snapshot_versions) = self.snapshots.get(&name) else { continue };
            let Some((version, note)) = best_note(bucket, name, note_versions, time).await? else {
                continue;
            };
            let has_noted_size = |version: &&Version| version.size == Some(note.size);
            let Some(snapshot) = snapshot_versions.uploads(time).rfind(has_noted_size) else {
                continue;
            };
            self.needed.extend([
                Needed::new(snapshot_versions, snapshot),
                Needed::new(note_versions, version),
            ]);
            if let Some(place) = note.history {
                let end = TimelineEnd { timeline: place.timeline, index: place.record.index };
                let from = self.earlier_base(bucket, end, snapshot.stored_at).await?;
                self.tail = Tail::list(bucket, from, end, time).await?;
                let changes = self.tail.objects.values();
                self.needed.extend(changes.filter_map(|object| Needed::first_upload(object, time)));
            }
            self.base = Some(note);
            break;
        }
        Ok(())
    }

    /// Adds the newest snapshot if it has no note, as those of HashiCorp's agent.
    fn need_snapshot_without_note(&mut self, time: Timestamp) {
        let newest = self.snapshots.iter().rfind(|(_, versions)| versions.is_uploaded_by(time));
        if let Some((name, versions)) = newest
            && !self.notes.get(name).is_some_and(|note| note.is_uploaded_by(time))
        {
            self.needed.extend(Needed::first_upload(versions, time));
        }
    }

    /// Returns an index below which no object begins that reaches across a base: that of an earlier base, or else 0.
    async fn earlier_base(
        &self,
        bucket: &Versioned,
        base: TimelineEnd,
        stored_at: Timestamp,
    ) -> Result<Index, StoreError> {
        let originals = self.notes.values().rev().filter_map(Versions::original);
        for version in originals {
            if stored_at.duration_since(version.stored_at) < OBJECT_SPAN {
                continue;
            }
            match read_note(bucket, version).await?.and_then(|note| note.history) {
                Some(place) if place.timeline != base.timeline => break,
                Some(place) if place.record.index < base.index => return Ok(place.record.index),
                // The cluster was idle, so the object before both bases ends at them.
                Some(place) if place.record.index == base.index => return Ok(base.index),
                Some(_) | None => break,
            }
        }
        Ok(0)
    }
}

impl Needed {
    fn new(versions: &Versions, version: &Version) -> (String, Self) {
        let mut oldest_first = versions.0.iter().rev().skip_while(|old| old.is_delete_marker());
        let uploaded_at = oldest_first.next().unwrap_or(version).stored_at;
        let touched_at = oldest_first.next().map(|second| second.stored_at);
        let present = &versions.0[0];
        let needed = Self {
            version: version.clone(),
            uploaded_at,
            touched_at,
            is_present: present == version,
            is_replaced: present.size != version.size,
        };
        (version.key.clone(), needed)
    }

    /// Takes the first upload of an object; `None` if that was after the time.
    fn first_upload(versions: &Versions, time: Timestamp) -> Option<(String, Self)> {
        Some(Self::new(versions, versions.uploads(time).next_back()?))
    }
}

impl Tail {
    /// Lists the objects that begin at `from` or later, and keeps those with records after `base`.
    pub(crate) async fn list(
        bucket: &Versioned,
        from: Index,
        base: TimelineEnd,
        time: Timestamp,
    ) -> Result<Self, StoreError> {
        let query = Query {
            subject: "the changes",
            folder: "changes/",
            after: ChangeName::new(base.timeline, from, 0).to_string(),
            limit: usize::MAX,
            select: |_| true,
        };
        let mut tail = Self::default();
        let add = |versions: &[Version]| {
            let Ok(name) = versions[0].key.parse::<ChangeName>() else {
                return ControlFlow::Continue(());
            };
            if name.timeline != base.timeline {
                return ControlFlow::Break(());
            }
            tail.has_ids |= versions.iter().any(Version::has_id);
            let versions = Versions(versions.to_vec());
            let is_uploaded = versions.is_uploaded_by(time);
            if is_uploaded {
                tail.last_uploaded = tail.last_uploaded.max(name.last);
            }
            let is_later = !is_uploaded && versions.original().is_some();
            if name.last > base.index {
                tail.objects.insert(name, versions);
            }
            if is_later && name.after > tail.last_uploaded.max(base.index) {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        bucket.scan(&query, add).await?;
        Ok(tail)
    }
}

/// The versions of the objects that are in no folder.
#[derive(Default)]
struct TopLevel {
    snapshots: BTreeMap<Name, Versions>,
    notes: BTreeMap<Name, Versions>,
    records: BTreeMap<RecordName, Versions>,
    /// Whether any of them was stored with versioning.
    has_ids: bool,
}

impl TopLevel {
    async fn list(bucket: &Versioned) -> Result<Self, StoreError> {
        let query = Query {
            subject: "the snapshots",
            folder: "",
            after: String::new(),
            limit: usize::MAX,
            select: is_top_level_key,
        };
        let mut top = Self::default();
        let add = |listed: &[Version]| {
            top.has_ids |= listed.iter().any(Version::has_id);
            let key = &listed[0].key;
            let versions = Versions(listed.to_vec());
            if let Ok(name) = key.parse() {
                top.snapshots.insert(name, versions);
            } else if let Some(name) = Name::from_note_name(key) {
                top.notes.insert(name, versions);
            } else if let Some(name) = RecordName::parse(key) {
                top.records.insert(name, versions);
            }
            ControlFlow::Continue(())
        };
        bucket.scan(&query, add).await?;
        Ok(top)
    }
}

/// Returns the newest version of a note up to a time, or the first if that is the better one; `None` if neither is valid.
///
/// Uploaders rewrite notes, as for a hold, so a size says nothing here. They also record in a note that its snapshot was
/// overwritten, which isn't true of the original version.
async fn best_note<'a>(
    bucket: &Versioned,
    name: Name,
    versions: &'a Versions,
    time: Timestamp,
) -> Result<Option<(&'a Version, Note)>, StoreError> {
    let mut uploads = versions.uploads(time);
    // An uploader that may not read verifies no snapshot.
    let mut unverified = None;
    for version in [uploads.next(), uploads.next_back()].into_iter().flatten() {
        let Some(note) = read_note(bucket, version).await? else { continue };
        if note.id != name.id {
            continue;
        }
        if note.failure.is_none() {
            return Ok(Some((version, note)));
        }
        unverified.get_or_insert((version, note));
    }
    Ok(unverified)
}

/// Reads a version of a note; `None` if it is no valid note.
pub(crate) async fn read_note(
    bucket: &Versioned,
    version: &Version,
) -> Result<Option<Note>, StoreError> {
    let mut pieces = bucket.open(version).await?;
    let mut text = Vec::new();
    let unread = |error| StoreError::of_content(&version.key, error);
    while let Some(piece) = pieces.try_next().await.map_err(unread)? {
        if text.len() + piece.len() > NOTE_SIZE_MAX {
            return Ok(None);
        }
        text.extend_from_slice(&piece);
    }
    Ok(Note::decode(&text).ok())
}
