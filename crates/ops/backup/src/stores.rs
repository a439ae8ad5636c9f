//! What a backup keeps in a store: snapshots with their notes, owner records, and changes.
//!
//! [`Layout`] gives them their keys in a directory or a bucket of the crate `storage`. Tests have other implementations of
//! [`Store`]. An upload is never visible under the snapshot's name before [`Upload::publish`].

use std::fmt;
use std::time::SystemTime;

use bytes::Bytes;
use futures::future::BoxFuture;
pub use storage::{
    Azure, AzureCloud, Content, Directory, Gcs, S3, StoreError, StoreLocation, StoreSettings,
    Timeouts, Upload, as_owner, check_upload_size, process_env,
};

pub use self::layout::{ChecksumList, Kept, Layout};
use crate::history::{ChangeName, PAGE};
use crate::location::EnvLookup;
use crate::{Name, RecordName};

mod cache;
mod layout;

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

/// A change object in a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredChanges {
    /// The object's name.
    pub name: ChangeName,
    /// The size in bytes.
    pub size: u64,
    /// When it was stored.
    pub modified_at: SystemTime,
}

/// What a store has beside its changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inventory {
    /// The snapshots, oldest first.
    pub snapshots: Vec<StoredSnapshot>,
    /// The newest owner record.
    pub record: Option<RecordName>,
}

/// The most change objects that are held in memory.
const CHANGES_MAX: usize = 10_000_000;

/// The most change objects that one call lists.
const STEP: usize = 200_000;

/// The maximum size of a note or an owner record, in bytes, for reading and writing.
pub const NOTE_SIZE_MAX: usize = 64 << 10;

/// A store for snapshots, and for the changes between them.
pub trait Store: Send + Sync + fmt::Debug + 'static {
    /// Returns the location of the store.
    fn describe(&self) -> StoreLocation;

    /// Returns whether all names refer to one object, which isn't listed.
    fn has_static_name(&self) -> bool {
        false
    }

    /// Says whether the cluster has saved there. An empty directory is then [vanished](Self::vanished), and is not created.
    fn expect_backup(&self, _is_expected: bool) {}

    /// Returns the error for a backup that is gone; `None` unless it is a directory, whose share may not be mounted.
    fn vanished(&self) -> Option<StoreError> {
        None
    }

    /// Returns the directory or the bucket, which also keeps checksums; `None` for the stores of tests.
    fn layout(&self) -> Option<&Layout> {
        None
    }

    /// Returns how many change objects a long listing asks for at a time. A directory reads a whole folder for each call.
    fn page_size(&self) -> usize {
        if self.layout().and_then(Layout::directory).is_some() { STEP } else { PAGE }
    }

    /// Lists all snapshots and finds the newest owner record. Objects with other names are ignored.
    fn inventory(&self) -> BoxFuture<'_, Result<Inventory, StoreError>>;

    /// Lists all snapshots, oldest first.
    fn list(&self) -> BoxFuture<'_, Result<Vec<StoredSnapshot>, StoreError>> {
        Box::pin(async { Ok(self.inventory().await?.snapshots) })
    }

    /// Stores an owner record under a name that was never used.
    fn append_record(
        &self,
        name: RecordName,
        record: Bytes,
    ) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Reads an owner record.
    fn read_record(&self, name: RecordName) -> BoxFuture<'_, Result<Bytes, StoreError>>;

    /// Starts to upload a snapshot.
    fn begin_upload(&self, name: Name) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>>;

    /// Reads a snapshot.
    fn get(&self, name: Name) -> BoxFuture<'_, Result<Content, StoreError>>;

    /// Creates or replaces the note of a snapshot, a short JSON document with metadata.
    fn write_note(&self, name: Name, note: Bytes) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Reads the note of a snapshot, if there is one.
    fn read_note(&self, name: Name) -> BoxFuture<'_, Result<Option<Bytes>, StoreError>>;

    /// Removes a snapshot and its note. It is no error if they don't exist.
    fn remove(&self, name: Name) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Lists the first `limit` change objects whose names sort behind `after`; fewer only at the end. Other names are ignored.
    fn list_changes_after(
        &self,
        after: Option<ChangeName>,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<StoredChanges>, StoreError>>;

    /// Lists the change objects of all timelines, by name.
    fn list_changes(&self) -> BoxFuture<'_, Result<Vec<StoredChanges>, StoreError>> {
        Box::pin(async {
            let mut all: Vec<StoredChanges> = Vec::new();
            loop {
                let next = self.list_changes_after(all.last().map(|it| it.name), STEP).await?;
                all.extend(&next);
                check_changes_count(self, all.len())?;
                if next.len() < STEP {
                    return Ok(all);
                }
            }
        })
    }

    /// Starts to upload a change object. It replaces one with the same name, whose marks say that it has the same records.
    fn begin_changes(&self, name: ChangeName)
    -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>>;

    /// Reads a change object.
    fn get_changes(&self, name: ChangeName) -> BoxFuture<'_, Result<Content, StoreError>>;

    /// Removes a change object. It is no error if it doesn't exist.
    fn remove_changes(&self, name: ChangeName) -> BoxFuture<'_, Result<(), StoreError>>;
}

/// Returns an error for more change objects than are held in memory.
pub(crate) fn check_changes_count(
    store: &(impl Store + ?Sized),
    count: usize,
) -> Result<(), StoreError> {
    if count <= CHANGES_MAX {
        return Ok(());
    }
    Err(StoreError::failed(
        format_args!("cannot list all changes ({})", store.describe()),
        format_args!("there are more than {CHANGES_MAX} objects; let the old ones expire"),
    ))
}

/// Opens a store for a command, without sending a request.
///
/// # Errors
/// [`StoreError::Settings`] if the settings are invalid.
pub fn open_with(
    settings: &StoreSettings,
    environment: EnvLookup<'_>,
    timeouts: Timeouts,
) -> Result<Box<dyn Store>, StoreError> {
    Ok(Box::new(Layout::open(settings, environment, timeouts)?))
}
