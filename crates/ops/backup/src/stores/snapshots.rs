//! The top level of a store: snapshots, their notes, owner records and markers. One listing shows them all.
//!
//! A snapshot is written before its note, and removed after it. So an interruption leaves a snapshot without a note, and a note
//! without its snapshot shows a loss. The exception is a note that can't be read, which is removed last.

use std::collections::BTreeSet;
use std::time::SystemTime;

use bytes::Bytes;
use storage::{Content, Entry, KeyKind, Query, StoreError, Upload};

use super::{Marker, Store};
use crate::name::NOTE_SUFFIX;
use crate::{Name, RecordName};

/// The maximum size of a note or an owner record, in bytes, for reading and writing.
pub const NOTE_SIZE_MAX: usize = 64 << 10;

/// A snapshot in a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredSnapshot {
    /// The snapshot's name.
    pub name: Name,
    /// The size in bytes.
    pub size: u64,
    /// When it was stored.
    pub modified_at: SystemTime,
    /// Whether there is a note; [`Store::read_note`] reads it.
    pub has_note: bool,
}

/// What a store has beside its changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inventory {
    /// The snapshots, oldest first.
    pub snapshots: Vec<StoredSnapshot>,
    /// The newest owner record.
    pub record: Option<RecordName>,
    /// The other owner records, oldest first.
    pub earlier_records: Vec<RecordName>,
    /// The snapshots of which only the note is left, oldest first.
    pub orphaned_notes: Vec<Name>,
    /// The markers.
    pub markers: Vec<Marker>,
}

fn is_note(key: &str) -> bool {
    Name::from_note_name(key).is_some()
}

pub(super) fn is_top_level_key(key: &str) -> bool {
    key.parse::<Name>().is_ok()
        || is_note(key)
        || RecordName::parse(key).is_some()
        || Marker::parse(key).is_some()
}

fn is_denied(error: &StoreError) -> bool {
    matches!(error, StoreError::AccessDenied { .. })
}

impl Store {
    /// Lists all snapshots, and finds the newest owner record.
    ///
    /// # Errors
    /// If the store can't be listed, or its directory has vanished.
    pub async fn inventory(&self) -> Result<Inventory, StoreError> {
        let entries = self.list_top_level(usize::MAX).await?;
        self.check_not_vanished(&entries)?;

        let noted: BTreeSet<Name> =
            entries.iter().filter_map(|entry| Name::from_note_name(&entry.key)).collect();
        let mut snapshots = Vec::new();
        for entry in entries.iter().filter(|entry| entry.is_regular) {
            let Ok(name) = entry.key.parse::<Name>() else { continue };
            let has_note = noted.contains(&name);
            // A name whose id is no plausible time is a user's own file, unless an uploader with a wrong clock has left a note.
            if name.is_plausible() || has_note {
                let Entry { size, modified_at, .. } = *entry;
                snapshots.push(StoredSnapshot { name, size, modified_at, has_note });
            }
        }
        snapshots.sort_by_key(|snapshot| snapshot.name);
        let is_stored =
            |name: &Name| snapshots.binary_search_by_key(name, |snapshot| snapshot.name).is_ok();
        let orphaned_notes = noted.into_iter().filter(|name| !is_stored(name)).collect();
        let mut earlier_records: Vec<RecordName> =
            entries.iter().filter_map(|entry| RecordName::parse(&entry.key)).collect();
        earlier_records.sort_unstable();
        let record = earlier_records.pop();
        let markers = entries.iter().filter_map(|entry| Marker::parse(&entry.key)).collect();

        self.notes.lock().update(entries.into_iter().filter(|entry| is_note(&entry.key)));
        Ok(Inventory { snapshots, record, earlier_records, orphaned_notes, markers })
    }

    /// Lists all snapshots, oldest first.
    ///
    /// # Errors
    /// As [`Self::inventory`].
    pub async fn list(&self) -> Result<Vec<StoredSnapshot>, StoreError> {
        Ok(self.inventory().await?.snapshots)
    }

    /// Lists the first `limit` objects of the top level.
    pub(super) async fn list_top_level(&self, limit: usize) -> Result<Vec<Entry>, StoreError> {
        let query = Query {
            subject: "the snapshots",
            folder: "",
            after: String::new(),
            limit,
            select: is_top_level_key,
        };
        self.list_objects(query).await
    }

    /// Starts to upload a snapshot. It isn't visible before [`Upload::publish`].
    ///
    /// # Errors
    /// If the store fails.
    pub async fn begin_upload(&self, name: Name) -> Result<Box<dyn Upload>, StoreError> {
        self.prepare_write().await?;
        let kind = if self.has_static_name() { KeyKind::Reused } else { KeyKind::New };
        self.storage.begin(self.snapshot_key(name), kind).await
    }

    /// Reads a snapshot.
    ///
    /// # Errors
    /// If the store fails, or doesn't have it.
    pub async fn get(&self, name: Name) -> Result<Content, StoreError> {
        self.storage.get(self.snapshot_key(name)).await
    }

    /// Creates or replaces the note of a snapshot.
    ///
    /// # Errors
    /// If the store fails, or the note is larger than [`NOTE_SIZE_MAX`].
    pub async fn write_note(&self, name: Name, note: Bytes) -> Result<(), StoreError> {
        let key = self.note_key(name);
        let written = self.write_document(&key, note).await;
        // A write that has failed may still have replaced the note.
        self.notes.lock().forget(&key);
        written
    }

    /// Reads the note of a snapshot; `None` if it has none. The cache answers if the last listing showed the note unchanged.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn read_note(&self, name: Name) -> Result<Option<Bytes>, StoreError> {
        let key = self.note_key(name);
        let cached = self.notes.lock().get(&key);
        if let Some(content) = cached.as_ref().and_then(|note| note.content.clone()) {
            return Ok(Some(content));
        }
        let content = match self.read_whole(&key, NOTE_SIZE_MAX).await {
            Ok(content) => content,
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        if let Some(note) = cached {
            self.notes.lock().insert(&note.entry, &content);
        }
        Ok(Some(content))
    }

    /// Stores an owner record under a name that was never used.
    ///
    /// # Errors
    /// If the store fails, or the record is larger than [`NOTE_SIZE_MAX`].
    pub async fn append_record(&self, name: RecordName, record: Bytes) -> Result<(), StoreError> {
        self.write_document(&name.to_string(), record).await
    }

    /// Reads an owner record. It is never cached, since a listing doesn't show that a lifecycle rule has archived it.
    ///
    /// # Errors
    /// If the store fails, or doesn't have it.
    pub async fn read_record(&self, name: RecordName) -> Result<Bytes, StoreError> {
        self.read_whole(&name.to_string(), NOTE_SIZE_MAX).await
    }

    /// Removes the note of a snapshot, and then the snapshot. It is no error if they don't exist.
    /// If the note can't be read, the snapshot goes first.
    ///
    /// A legal hold or a retention policy may protect the snapshot alone. Its note is then written again.
    ///
    /// # Errors
    /// If the store fails, or refuses.
    pub async fn remove(&self, name: Name) -> Result<(), StoreError> {
        let note = match self.read_note(name).await {
            Ok(note) => note,
            Err(read_error) => return self.remove_with_unreadable_note(name, &read_error).await,
        };
        if let Err(error) = self.remove_note(name).await {
            // A denied request has removed nothing. After any other error, the note may be gone.
            if !is_denied(&error) {
                self.restore_note(name, note).await;
            }
            return Err(error);
        }
        if let Err(error) = self.storage.delete(self.snapshot_key(name)).await {
            self.restore_note(name, note).await;
            return Err(error);
        }
        Ok(())
    }

    /// Removes a snapshot before its note, since a note that wasn't read can't be written again if the snapshot has to stay.
    async fn remove_with_unreadable_note(
        &self,
        name: Name,
        read_error: &StoreError,
    ) -> Result<(), StoreError> {
        self.storage.delete(self.snapshot_key(name)).await?;
        match self.remove_note(name).await {
            // The bucket policy in HashiCorp's manual permits nothing but snapshots, so there is no note.
            Err(error) if is_denied(&error) && is_denied(read_error) => Ok(()),
            removed => removed,
        }
    }

    async fn remove_note(&self, name: Name) -> Result<(), StoreError> {
        let key = self.note_key(name);
        self.notes.lock().forget(&key);
        self.storage.delete(key).await
    }

    async fn restore_note(&self, name: Name, note: Option<Bytes>) {
        let Some(note) = note else { return };
        if let Err(error) = self.write_note(name, note).await {
            tracing::warn!(
                "Cannot restore the note of a snapshot that could not be removed: {error}"
            );
        }
    }

    /// Writes a note or an owner record.
    async fn write_document(&self, key: &str, content: Bytes) -> Result<(), StoreError> {
        if content.len() > NOTE_SIZE_MAX {
            return Err(self.too_large("write", key, NOTE_SIZE_MAX));
        }
        self.prepare_write().await?;
        self.storage.put(key.to_owned(), content).await
    }

    fn snapshot_key(&self, name: Name) -> String {
        match &self.static_key {
            Some(key) => key.clone(),
            None => name.to_string(),
        }
    }

    fn note_key(&self, name: Name) -> String {
        self.snapshot_key(name) + NOTE_SUFFIX
    }
}
