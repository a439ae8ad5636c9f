//! The keys of a backup's objects.

mod checksums;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryStreamExt as _};
use locks::Mutex;
use storage::{Entry, KeyKind, Query, Storage};
use uuid::Uuid;

pub use self::checksums::{ChecksumList, Kept};
use super::cache::Cache;
use super::{
    Content, Directory, Inventory, NOTE_SIZE_MAX, Store, StoreError, StoreSettings, StoredChanges,
    StoredSnapshot, Timeouts, Upload,
};
use crate::history::ChangeName;
use crate::location::EnvLookup;
use crate::name::NOTE_SUFFIX;
use crate::{Name, RecordName};

/// A backup in a directory or a bucket.
#[derive(Debug)]
pub struct Layout {
    storage: Arc<dyn Storage>,
    directory: Option<Directory>,
    /// The single key of all snapshots, if each one replaces the last.
    static_key: Option<String>,
    is_expected: AtomicBool,
    cache: Mutex<Cache>,
}

fn is_document(key: &str) -> bool {
    Name::from_note_name(key).is_some() || RecordName::parse(key).is_some()
}

fn is_of_changes(key: &str) -> bool {
    match key.strip_suffix('/').and_then(|it| it.split_once('/')) {
        Some((_, timeline)) => Uuid::try_parse(timeline).is_ok(),
        None => key.parse::<ChangeName>().is_ok(),
    }
}

impl Layout {
    /// Keeps a backup in an opened bucket.
    pub fn new(storage: Arc<dyn Storage>) -> Self {
        let (is_expected, cache) = Default::default();
        Self { storage, directory: None, static_key: None, is_expected, cache }
    }

    fn of(storage: Arc<dyn Storage>, settings: &StoreSettings, timeouts: Timeouts) -> Self {
        let mut layout = Self::new(storage);
        match settings {
            StoreSettings::Local(folder) => {
                layout.directory = Some(Directory::new(folder, timeouts))
            }
            StoreSettings::S3(s3) if !s3.static_snapshot_name.is_empty() => {
                layout.static_key = Some(s3.static_snapshot_name.clone());
            }
            StoreSettings::S3(_) | StoreSettings::Gcs(_) | StoreSettings::Azure(_) => {}
        }
        layout
    }

    /// Opens a store as [`storage::open`] does.
    ///
    /// # Errors
    /// If the settings are invalid.
    pub fn open(
        settings: &StoreSettings,
        environment: EnvLookup<'_>,
        timeouts: Timeouts,
    ) -> Result<Self, StoreError> {
        Ok(Self::of(storage::open(settings, environment, timeouts)?, settings, timeouts))
    }

    /// Opens a store as [`storage::open_lasting`] does.
    pub fn lasting(settings: &StoreSettings) -> Self {
        Self::of(storage::open_lasting(settings), settings, Timeouts::lasting())
    }

    /// Opens a directory.
    pub fn local(folder: &Path) -> Self {
        Self::lasting(&StoreSettings::Local(folder.to_owned()))
    }

    /// Returns its directory, unless it is a bucket.
    pub fn directory(&self) -> Option<&Directory> {
        self.directory.as_ref()
    }

    /// Proves the right to write with an object that no listing shows.
    ///
    /// # Errors
    /// If the store doesn't take it.
    pub async fn test_write(&self) -> Result<(), StoreError> {
        self.prepare().await?;
        self.storage.test_write().await
    }

    /// Keeps a write from the disk below a missing mount, and creates a new store's directory.
    async fn prepare(&self) -> Result<(), StoreError> {
        match &self.directory {
            Some(_) if self.is_expected.load(Ordering::Relaxed) => self.list_top(1).await.map(drop),
            Some(directory) => directory.create().await,
            None => Ok(()),
        }
    }

    fn key(&self, name: Name) -> String {
        self.static_key.clone().unwrap_or_else(|| name.to_string())
    }

    fn note_key(&self, name: Name) -> String {
        self.key(name) + NOTE_SUFFIX
    }

    /// Lists objects. A missing directory has none.
    async fn find(&self, query: Query) -> Result<Vec<Entry>, StoreError> {
        if self.static_key.is_some() {
            return Ok(Vec::new());
        }
        match self.storage.list(query).await {
            Err(StoreError::NotFound(_)) if self.directory.is_some() => Ok(Vec::new()),
            listed => listed,
        }
    }

    /// Lists snapshots, notes and owner records.
    async fn list_top(&self, limit: usize) -> Result<Vec<Entry>, StoreError> {
        let select = |key: &str| is_document(key) || key.parse::<Name>().is_ok();
        let query =
            Query { subject: "the snapshots", folder: "", after: String::new(), limit, select };
        let found = self.find(query).await?;
        let is_gone = found.is_empty() && self.is_expected.load(Ordering::Relaxed);
        is_gone.then(|| self.vanished()).flatten().map_or(Ok(found), Err)
    }

    fn too_large(&self, verb: &str, key: &str, max: usize) -> StoreError {
        StoreError::TooLarge { what: format!("cannot {verb} {key} ({})", self.describe()), max }
    }

    /// Reads an object of at most `max` bytes.
    async fn read_whole(&self, key: &str, max: usize) -> Result<Bytes, StoreError> {
        let (mut pieces, mut content) = (self.storage.get(key.to_owned()).await?, BytesMut::new());
        while let Some(piece) =
            pieces.try_next().await.map_err(|it| StoreError::of_content(key, it))?
        {
            if content.len() + piece.len() > max {
                return Err(self.too_large("read", key, max));
            }
            content.extend_from_slice(&piece);
        }
        Ok(content.freeze())
    }

    /// Writes a note or an owner record.
    async fn put_document(&self, key: String, content: Bytes) -> Result<(), StoreError> {
        if content.len() > NOTE_SIZE_MAX {
            return Err(self.too_large("write", &key, NOTE_SIZE_MAX));
        }
        self.prepare().await?;
        let written = self.storage.put(key.clone(), content).await;
        self.cache.lock().forget(&key);
        written
    }

    /// Reads a note or an owner record, unless the last listing has shown the version that was read before.
    async fn get_document(&self, key: String) -> Result<Bytes, StoreError> {
        let listed = self.cache.lock().get(&key);
        if let Some((_, Some(content))) = listed {
            return Ok(content);
        }
        let content = self.read_whole(&key, NOTE_SIZE_MAX).await?;
        if let Some((version, _)) = listed {
            self.cache.lock().insert(&key, &version, &content);
        }
        Ok(content)
    }

    /// The note is removed first: a snapshot without a note is found again by the next rotation, a note without a snapshot isn't.
    /// If the snapshot can't be removed, because of a legal hold or a retention policy, its note is restored.
    async fn delete(&self, name: Name) -> Result<(), StoreError> {
        let (mut keys, note) = ([self.note_key(name), self.key(name)], self.read_note(name).await);
        // A note that can't be read can't be restored either, so it goes last.
        if note.is_err() {
            keys.reverse();
        }
        for key in keys {
            self.cache.lock().forget(&key);
            let is_note = key == self.note_key(name);
            let Err(error) = self.storage.delete(key).await else { continue };
            // The bucket policy in HashiCorp's manual covers only snapshots, so there is no note.
            let is_denied = |error: &StoreError| matches!(error, StoreError::AccessDenied { .. });
            if is_note && is_denied(&error) && note.as_ref().is_err_and(is_denied) {
                break;
            }
            if let Ok(Some(note)) = note
                && !(is_note && is_denied(&error))
                && let Err(error) = self.write_note(name, note).await
            {
                tracing::warn!(
                    "Cannot restore the note of a snapshot that could not be removed: {error}"
                );
            }
            return Err(error);
        }
        Ok(())
    }
}

impl Store for Layout {
    fn describe(&self) -> storage::StoreLocation {
        self.storage.describe()
    }

    fn layout(&self) -> Option<&Layout> {
        Some(self)
    }

    fn has_static_name(&self) -> bool {
        self.static_key.is_some()
    }

    fn expect_backup(&self, is_expected: bool) {
        self.is_expected.store(is_expected, Ordering::Relaxed);
    }

    fn vanished(&self) -> Option<StoreError> {
        self.directory.as_ref().map(Directory::vanished)
    }

    fn inventory(&self) -> BoxFuture<'_, Result<Inventory, StoreError>> {
        Box::pin(async {
            let found = self.list_top(usize::MAX).await?;
            let notes =
                BTreeSet::from_iter(found.iter().filter_map(|it| Name::from_note_name(&it.key)));
            let stored = |it: &Entry| {
                let name: Name = it.key.parse().ok()?;
                let has_note = notes.contains(&name);
                // An uploader whose clock was wrong has left a note.
                let is_snapshot = name.is_plausible() || has_note;
                let Entry { size, modified_at, .. } = *it;
                is_snapshot.then_some(StoredSnapshot { name, size, modified_at, has_note })
            };
            let mut snapshots =
                Vec::from_iter(found.iter().filter(|it| it.is_regular).filter_map(stored));
            snapshots.sort_by_key(|it| it.name);
            let record = found.iter().filter_map(|it| RecordName::parse(&it.key)).max();
            // The record is read each time, since a listing doesn't show that a lifecycle rule has archived it.
            let is_note = |it: &Entry| Name::from_note_name(&it.key).is_some();
            self.cache.lock().update(found.into_iter().filter(is_note));
            Ok(Inventory { snapshots, record })
        })
    }

    fn append_record(
        &self,
        name: RecordName,
        record: Bytes,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.put_document(name.to_string(), record).boxed()
    }

    fn read_record(&self, name: RecordName) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        self.get_document(name.to_string()).boxed()
    }

    fn begin_upload(&self, name: Name) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        Box::pin(async move {
            self.prepare().await?;
            let kind = if self.has_static_name() { KeyKind::Reused } else { KeyKind::New };
            self.storage.begin(self.key(name), kind).await
        })
    }

    fn get(&self, name: Name) -> BoxFuture<'_, Result<Content, StoreError>> {
        self.storage.get(self.key(name))
    }

    fn write_note(&self, name: Name, note: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        self.put_document(self.note_key(name), note).boxed()
    }

    fn read_note(&self, name: Name) -> BoxFuture<'_, Result<Option<Bytes>, StoreError>> {
        Box::pin(async move {
            match self.get_document(self.note_key(name)).await {
                Err(StoreError::NotFound(_)) => Ok(None),
                note => note.map(Some),
            }
        })
    }

    fn remove(&self, name: Name) -> BoxFuture<'_, Result<(), StoreError>> {
        self.delete(name).boxed()
    }

    fn list_changes_after(
        &self,
        after: Option<ChangeName>,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<StoredChanges>, StoreError>> {
        let after = after.map(|it| it.to_string()).unwrap_or_default();
        let query = Query {
            subject: "the changes",
            folder: "changes/",
            after,
            limit,
            select: is_of_changes,
        };
        let stored = |Entry { key, size, modified_at, .. }| {
            Some(StoredChanges { name: key.parse().ok()?, size, modified_at })
        };
        Box::pin(async move {
            let found = self.find(query).await?;
            // Without it, the latest point would be an earlier one.
            if let Some(link) = found.iter().find(|it| !it.is_regular) {
                return Err(StoreError::failed(
                    format_args!("cannot list the changes ({})", self.describe()),
                    format_args!(
                        "{} is a link, or no file; put the file itself there, as 'cp -L' does, or remove it",
                        link.key
                    ),
                ));
            }
            Ok(found.into_iter().filter_map(stored).collect())
        })
    }

    fn begin_changes(
        &self,
        name: ChangeName,
    ) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        Box::pin(async move {
            if self.has_static_name() {
                let what = format!("cannot write changes ({})", self.describe());
                return Err(StoreError::failed(
                    what,
                    "a snapshot with a static name is no base for changes",
                ));
            }
            self.prepare().await?;
            self.storage.begin(name.to_string(), KeyKind::Repeatable).await
        })
    }

    fn get_changes(&self, name: ChangeName) -> BoxFuture<'_, Result<Content, StoreError>> {
        self.storage.get(name.to_string())
    }

    fn remove_changes(&self, name: ChangeName) -> BoxFuture<'_, Result<(), StoreError>> {
        self.storage.delete(name.to_string())
    }
}
