//! Stores for snapshots: a local directory, or a bucket in a cloud.
//!
//! Each kind of store implements [`Store`] in a file of its own; [`open`] selects one by its settings.
//! An upload is never visible under the snapshot's name before [`Upload::publish`].

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

use crate::history::ChangeName;
use crate::location::EnvLookup;
use crate::{Name, RecordName};

mod azure;
mod cache;
mod errors;
mod gcs;
mod http;
mod local;
mod objects;
mod parts;
mod s3;

pub use azure::{Azure, AzureCloud};
pub use gcs::Gcs;
pub use local::Local;
pub use objects::Bucket;
pub use parts::check_upload_size;
pub use s3::S3;

/// The bytes of a snapshot as a stream. It is complete if it ends without an error.
pub type Content = BoxStream<'static, io::Result<Bytes>>;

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

/// The maximum size of a note or an owner record, in bytes, for reading and writing.
pub const NOTE_SIZE_MAX: usize = 64 << 10;

/// Why an operation on a store failed. The message is one line and says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The object doesn't exist.
    #[error("{0} not found")]
    NotFound(String),
    /// The store denied access.
    #[error("{action}: {reason}; check the credentials and their permissions")]
    AccessDenied {
        /// The operation that failed.
        action: String,
        /// The message of the store.
        reason: String,
    },
    /// Any other error.
    #[error("{what}: {why}")]
    Failed {
        /// The operation that failed.
        what: String,
        /// The message of the store, the disk or the network.
        why: String,
    },
    /// The settings are invalid.
    #[error("{0}")]
    Settings(String),
}

impl StoreError {
    pub(crate) fn failed(what: impl fmt::Display, why: impl fmt::Display) -> Self {
        Self::Failed { what: what.to_string(), why: why.to_string() }
    }

    fn settings(reason: impl fmt::Display) -> Self {
        Self::Settings(reason.to_string())
    }
}

/// A store for snapshots, and for the changes between them.
pub trait Store: Send + Sync + fmt::Debug + 'static {
    /// Describes the kind and location of the store for users.
    fn describe(&self) -> String;

    /// Returns whether all names refer to one object, which isn't listed.
    fn has_static_name(&self) -> bool {
        false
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
        const STEP: usize = 200_000;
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

    /// Starts to upload a change object. It replaces one with the same name, since two agents may store the same records.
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

/// Returns an error for a note that exceeds the maximum size.
fn check_note_size(what: impl FnOnce() -> String, size: u64) -> Result<(), StoreError> {
    if size <= NOTE_SIZE_MAX as u64 {
        return Ok(());
    }
    Err(StoreError::failed(
        what(),
        format_args!("it has {size} bytes, and the maximum is {NOTE_SIZE_MAX}"),
    ))
}

/// An upload in progress. If it is dropped, no snapshot becomes visible.
pub trait Upload: Send + fmt::Debug {
    /// Appends bytes; waits if the store is slower than the caller.
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Makes the snapshot visible under its name. When this returns, it is stored durably.
    fn publish(self: Box<Self>) -> BoxFuture<'static, Result<(), StoreError>>;

    /// Cancels the upload and removes what was written, if possible.
    fn abort(self: Box<Self>) -> BoxFuture<'static, ()>;
}

/// The settings of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreSettings {
    /// A local directory.
    Local(PathBuf),
    /// Amazon S3 or a compatible store.
    S3(S3),
    /// Google Cloud Storage.
    Gcs(Gcs),
    /// Azure Blob Storage.
    Azure(Azure),
}

/// Timeouts and retries for stores in clouds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// How long a connection may be idle, neither accepting nor sending bytes, while a request is in progress. Default: 60 s.
    pub idle: Duration,
    /// The maximum number of retries after transient errors. Default: 5.
    pub retries: usize,
    /// The time after which no further retry is started. Default: 60 s.
    pub retry_period: Duration,
    /// The timeout of a small request, including retries. Default: 3 min.
    pub request: Duration,
    /// The timeout for uploading one part, including retries, and for completing the upload. Default: 15 min.
    pub part: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            idle: Duration::from_secs(60),
            retries: 5,
            retry_period: Duration::from_secs(60),
            request: Duration::from_secs(180),
            part: Duration::from_secs(900),
        }
    }
}

fn retry_config(timeouts: Timeouts) -> object_store::RetryConfig {
    object_store::RetryConfig {
        max_retries: timeouts.retries,
        retry_timeout: timeouts.retry_period,
        ..object_store::RetryConfig::default()
    }
}

/// Looks up a variable of this process's environment; an empty one counts as unset.
fn process_env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Opens a store with this process's environment, without sending a request.
///
/// # Errors
/// [`StoreError::Settings`] if the settings are invalid.
pub fn open(destination: &StoreSettings) -> Result<Box<dyn Store>, StoreError> {
    open_with(destination, &process_env, Timeouts::default())
}

/// Opens a store without sending a request.
///
/// # Errors
/// [`StoreError::Settings`] if the settings are invalid.
pub fn open_with(
    destination: &StoreSettings,
    environment: EnvLookup<'_>,
    timeouts: Timeouts,
) -> Result<Box<dyn Store>, StoreError> {
    Ok(match open_bucket(destination, environment, timeouts)? {
        Ok(objects) => Box::new(objects),
        Err(folder) => Box::new(Local::new(folder)),
    })
}

/// Opens a store with a single object: this key is used for every name. It sends no request.
///
/// # Errors
/// [`StoreError::Settings`] if the settings or the key are invalid.
pub fn open_object(
    destination: &StoreSettings,
    key: &str,
    environment: EnvLookup<'_>,
) -> Result<Box<dyn Store>, StoreError> {
    match open_bucket(destination, environment, Timeouts::default())? {
        Ok(objects) => Ok(Box::new(objects.with_static_key(key)?)),
        Err(folder) => {
            let folder = folder.display();
            Err(StoreError::Settings(format!("{folder} is a directory, not a bucket")))
        }
    }
}

/// Opens a bucket; returns the path if the store is a local directory.
fn open_bucket<'a>(
    destination: &'a StoreSettings,
    environment: EnvLookup<'_>,
    timeouts: Timeouts,
) -> Result<Result<Bucket, &'a Path>, StoreError> {
    Ok(match destination {
        StoreSettings::Local(folder) => Err(folder),
        StoreSettings::S3(settings) => Ok(settings.open(environment, timeouts)?),
        StoreSettings::Gcs(settings) => Ok(settings.open(environment, timeouts)?),
        StoreSettings::Azure(settings) => Ok(settings.open(environment, timeouts)?),
    })
}
