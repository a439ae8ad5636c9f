//! A backup in a directory or a bucket: which objects it has, and under which keys.
//!
//! | key | object | module |
//! | --- | --- | --- |
//! | `consul-ID.snap`, or `….snap.age` | a snapshot | `snapshots` |
//! | the key of a snapshot with `.json` | its note, which says what it has and where it stands in history | `snapshots` |
//! | `owner-….json` | an owner record, which says which cluster saves here; the newest counts | `snapshots` |
//! | `purged_…`, `released_…` | a marker, which says why some points can't be restored | `markers` |
//! | `changes/TIMELINE/…` | the records between two marks | `changes` |
//! | `checksums/…` | the hashes of change objects, and the progress of rereading | `checksums` |
//! | `heartbeats/…` | the sign that a cluster is still running | `heartbeats` |
//! | `attempts/…` | the records that say who founds or recovers the cluster, and whether it still saves here | `attempts` |
//!
//! Objects with other keys belong to somebody else, so nothing here lists or removes them.
//! There is one [`Store`]. The crate `storage` moves its bytes, and tests replace only that layer.

mod attempts;
mod cache;
mod changes;
mod checksums;
mod heartbeats;
mod markers;
mod past;
mod snapshots;
pub(crate) mod survey;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt as _;
use jiff::Timestamp;
use locks::Mutex;
pub use storage::{
    Azure, AzureCloud, Content, Directory, Gcs, S3, StoreError, StoreLocation, StoreSettings,
    Timeouts, Upload, as_owner, check_upload_size, process_env,
};
use storage::{Entry, Query, Storage, Versioned};

use self::cache::NoteCache;
pub use self::changes::StoredChanges;
pub use self::checksums::{ChecksumList, Kept};
pub use self::heartbeats::StoredHeartbeat;
pub use self::markers::Marker;
pub(crate) use self::past::Past;
pub use self::snapshots::{Inventory, NOTE_SIZE_MAX, StoredSnapshot};
use crate::location::EnvLookup;

/// A backup in a directory or a bucket.
#[derive(Debug)]
pub struct Store {
    storage: Arc<dyn Storage>,
    /// The same place as `storage`, if that is a directory. Unlike a bucket, a directory is created by its first write, and
    /// can vanish with its mount.
    directory: Option<Directory>,
    /// The same as `storage`, if that is a bucket as of an earlier time.
    past: Option<Arc<Past>>,
    /// The one key of all snapshots, if each replaces the last. Such a store is never listed, and takes no changes.
    static_key: Option<String>,
    /// Whether the cluster has saved here before; see [`Self::expect_backup`].
    expects_backup: AtomicBool,
    notes: Mutex<NoteCache>,
}

impl Store {
    /// Keeps a backup in an opened bucket.
    pub fn new(storage: Arc<dyn Storage>) -> Self {
        Self {
            storage,
            directory: None,
            past: None,
            static_key: None,
            expects_backup: AtomicBool::new(false),
            notes: Mutex::default(),
        }
    }

    /// Opens a store for a command, without sending a request.
    ///
    /// # Errors
    /// [`StoreError::Settings`] if the settings are invalid.
    pub fn open(
        settings: &StoreSettings,
        environment: EnvLookup<'_>,
        timeouts: Timeouts,
    ) -> Result<Self, StoreError> {
        if let StoreSettings::S3(s3) = settings
            && let Some(time) = s3.as_of()
            && s3.static_snapshot_name.is_empty()
        {
            return Ok(Self::as_of(Arc::new(s3.open_versioned(environment, timeouts)?), time));
        }
        let storage = storage::open(settings, environment, timeouts)?;
        Ok(Self::with_settings(storage, settings, timeouts))
    }

    /// Opens the backup in a versioned bucket as of an earlier time.
    pub(crate) fn as_of(bucket: Arc<Versioned>, time: Timestamp) -> Self {
        let past = Arc::new(Past::new(bucket, time));
        Self { past: Some(Arc::clone(&past)), ..Self::new(past) }
    }

    /// Returns its versions, if it is a bucket as of an earlier time.
    pub(crate) fn past(&self) -> Option<&Past> {
        self.past.as_deref()
    }

    /// Opens a store for a process that keeps running, as [`storage::open_lasting`] does.
    pub fn lasting(settings: &StoreSettings) -> Self {
        Self::with_settings(storage::open_lasting(settings), settings, Timeouts::lasting())
    }

    /// Opens a directory.
    pub fn local(folder: &Path) -> Self {
        Self::lasting(&StoreSettings::Local(folder.to_owned()))
    }

    fn with_settings(
        storage: Arc<dyn Storage>,
        settings: &StoreSettings,
        timeouts: Timeouts,
    ) -> Self {
        let mut store = Self::new(storage);
        match settings {
            StoreSettings::Local(folder) => {
                store.directory = Some(Directory::new(folder, timeouts));
            }
            StoreSettings::S3(s3) if !s3.static_snapshot_name.is_empty() => {
                store.static_key = Some(s3.static_snapshot_name.clone());
            }
            StoreSettings::S3(_) | StoreSettings::Gcs(_) | StoreSettings::Azure(_) => {}
        }
        store
    }

    /// Returns the location of the store.
    pub fn describe(&self) -> StoreLocation {
        self.storage.describe()
    }

    /// Returns its directory, unless it is a bucket.
    pub fn directory(&self) -> Option<&Directory> {
        self.directory.as_ref()
    }

    /// Returns whether all snapshots have one key, so that each replaces the last.
    pub fn has_static_name(&self) -> bool {
        self.static_key.is_some()
    }

    /// Sets whether the cluster has saved here before.
    ///
    /// If it has, a directory without a backup is an error and not a new store: its share is probably not mounted.
    pub fn expect_backup(&self, expects_backup: bool) {
        self.expects_backup.store(expects_backup, Ordering::Relaxed);
    }

    /// Returns the error for a directory whose backup is gone; `None` for a bucket, which has no mount to lose.
    pub fn vanished(&self) -> Option<StoreError> {
        self.directory.as_ref().map(Directory::vanished)
    }

    /// Proves the right to write with an object that no listing shows.
    ///
    /// # Errors
    /// If the store doesn't take it.
    pub async fn test_write(&self) -> Result<(), StoreError> {
        self.prepare_write().await?;
        self.storage.test_write().await
    }

    /// Creates the directory of a new store. Fails if that of a known store has vanished, as when its share isn't mounted.
    ///
    /// Every write calls this first. It would otherwise land on the local disk below the mount point, and look like a success.
    async fn prepare_write(&self) -> Result<(), StoreError> {
        match &self.directory {
            Some(directory) if !self.expects_backup.load(Ordering::Relaxed) => {
                directory.create().await
            }
            Some(_) | None => self.check_mounted().await,
        }
    }

    /// Fails if the directory of a known store has vanished.
    async fn check_mounted(&self) -> Result<(), StoreError> {
        if self.directory.is_none() || !self.expects_backup.load(Ordering::Relaxed) {
            return Ok(());
        }
        let any_object = self.list_top_level(1).await?;
        self.check_not_vanished(&any_object)
    }

    /// Fails if the top level of a directory that must have a backup is empty.
    fn check_not_vanished(&self, top_level: &[Entry]) -> Result<(), StoreError> {
        if top_level.is_empty()
            && self.expects_backup.load(Ordering::Relaxed)
            && let Some(vanished) = self.vanished()
        {
            return Err(vanished);
        }
        Ok(())
    }

    /// Lists objects. A directory that wasn't created yet has none.
    async fn list_objects(&self, query: Query) -> Result<Vec<Entry>, StoreError> {
        if self.has_static_name() {
            return Ok(Vec::new());
        }
        match self.storage.list(query).await {
            Err(StoreError::NotFound(_)) if self.directory.is_some() => Ok(Vec::new()),
            listed => listed,
        }
    }

    /// Reads an object of at most `size_max` bytes into memory.
    async fn read_whole(&self, key: &str, size_max: usize) -> Result<Bytes, StoreError> {
        let mut pieces = self.storage.get(key.to_owned()).await?;
        let mut content = BytesMut::new();
        loop {
            let piece = match pieces.try_next().await {
                Ok(Some(piece)) => piece,
                Ok(None) => return Ok(content.freeze()),
                Err(error) => return Err(StoreError::of_content(key, error)),
            };
            if content.len() + piece.len() > size_max {
                return Err(self.too_large("read", key, size_max));
            }
            content.extend_from_slice(&piece);
        }
    }

    fn too_large(&self, verb: &str, key: &str, max: usize) -> StoreError {
        StoreError::TooLarge { what: format!("cannot {verb} {key} ({})", self.describe()), max }
    }
}
