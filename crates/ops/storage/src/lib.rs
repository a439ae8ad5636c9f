//! Stores of backups: directories, and buckets in clouds. Nothing here knows what an object means.
//!
//! Each kind of store implements [`Storage`]. [`parse_url`] reads its settings, and [`open`] selects it by them.
//! No call blocks the caller's thread, each has a time limit, and no object is visible before it is complete.

mod azure;
mod bucket;
mod directory;
mod errors;
mod gcs;
mod http;
mod parameters;
mod reopening;
mod s3;
mod settings;
#[cfg(any(test, feature = "sim"))]
pub mod sim;

use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fmt, io};

use bytes::Bytes;
pub use cloud::EnvLookup;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
pub use model::backup::StoreLocation;

pub use self::azure::{Azure, AzureCloud};
pub use self::bucket::{AsOf, Bucket, Service, Version, Versioned, Versioning, check_upload_size};
pub use self::directory::{Directory, as_owner};
pub use self::gcs::Gcs;
pub use self::parameters::Parameters;
use self::reopening::Reopening;
pub use self::s3::S3;
pub use self::settings::{
    InvalidLocation, StoreSettings, parse_store, parse_url, split_parameters,
};

/// The bytes of an object as a stream. It is complete if it ends without an error.
pub type Content = BoxStream<'static, io::Result<Bytes>>;

/// A place for objects. A key is a path below the store's directory or prefix, with `/` between its parts.
pub trait Storage: Send + Sync + fmt::Debug + 'static {
    /// Returns the location of the store.
    fn describe(&self) -> StoreLocation;

    /// Lists objects in the order of their keys, whatever order the service has.
    ///
    /// It returns no folder, and fewer objects than the limit only if there are no more.
    fn list(&self, query: Query) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>>;

    /// Reads an object.
    fn get(&self, key: String) -> BoxFuture<'_, Result<Content, StoreError>>;

    /// Creates or replaces a small object.
    fn put(&self, key: String, content: Bytes) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Creates a small object, unless its key is taken. Of several writers with different contents, one succeeds.
    ///
    /// The object may exist after an error, and a repeated call then finds it by its content.
    /// Some services ignore the condition and replace the object. Only a second call with other content shows that.
    fn create_new(
        &self,
        key: String,
        content: Bytes,
    ) -> BoxFuture<'_, Result<Creation, StoreError>>;

    /// Starts to upload an object of any size.
    fn begin(
        &self,
        key: String,
        kind: KeyKind,
    ) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>>;

    /// Removes an object. It is no error if it doesn't exist.
    fn delete(&self, key: String) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Stores an object that no listing shows, and removes it if the store permits that.
    fn test_write(&self) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Reads the clock that gives objects their [times](Entry::modified_at); `None` if the store doesn't tell its time.
    fn now(&self) -> BoxFuture<'_, Result<Option<SystemTime>, StoreError>> {
        Box::pin(std::future::ready(Ok(None)))
    }
}

/// Selects the objects of a listing.
#[derive(Debug, Clone)]
pub struct Query {
    /// What is listed, for messages.
    pub subject: &'static str,
    /// The folder with its slash, with all folders below it; empty for the objects that are in no folder.
    pub folder: &'static str,
    /// Only keys that sort behind this one.
    pub after: String,
    /// The most objects.
    pub limit: usize,
    /// Returns whether a key is wanted. A directory also asks for each folder, with a slash at its end.
    pub select: fn(&str) -> bool,
}

/// A listed object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its key.
    pub key: String,
    /// The size in bytes.
    pub size: u64,
    /// When it was stored.
    pub modified_at: SystemTime,
    /// A text that changes with its content; `None` in a directory.
    pub version: Option<String>,
    /// False for a link or a folder that has the name of an object. Only a query without a folder lists these.
    pub is_regular: bool,
}

/// The outcome of [`Storage::create_new`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Creation {
    /// The object has this content, from this request or from an earlier one.
    Stored,
    /// The object has other content, which stays.
    Taken,
    /// The store has no conditional create, and nothing was written.
    Unsupported,
}

/// What the key of an upload may have named before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    /// Nothing.
    New,
    /// An object with other content.
    Reused,
    /// Nothing, or an equivalent object. There are many, so a small one takes a single request.
    Repeatable,
}

/// An upload in progress. If it is dropped, no object becomes visible.
pub trait Upload: Send + fmt::Debug {
    /// Appends bytes; waits if the store is slower than the caller.
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Makes the object visible under its key. When this returns, it is stored durably.
    fn publish(self: Box<Self>) -> BoxFuture<'static, Result<(), StoreError>>;

    /// Cancels the upload and removes what was written, if possible.
    fn abort(self: Box<Self>) -> BoxFuture<'static, ()>;
}

/// Why an operation on a store failed. The message is one line and says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The object, or the store's directory, doesn't exist.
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
    /// A directory has lost all of a backup, as when its share isn't mounted.
    #[error("{}", errors::vanished(.mount.as_deref()))]
    Vanished {
        /// Where the file system that now has the directory is mounted.
        mount: Option<std::path::PathBuf>,
    },
    /// The store was busy, silent or out of reach for as long as the request was repeated.
    #[error("{what}: {why}")]
    Unavailable {
        /// The operation that failed.
        what: String,
        /// The last message of the store or the network.
        why: String,
    },
    /// An object is larger than any valid one of its kind.
    #[error("{what}: it is too large, and the maximum is {max} bytes")]
    TooLarge {
        /// The operation that failed.
        what: String,
        /// The limit in bytes.
        max: usize,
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
    /// Creates an error of no special kind.
    pub fn failed(what: impl fmt::Display, why: impl fmt::Display) -> Self {
        Self::Failed { what: what.to_string(), why: why.to_string() }
    }

    /// Converts an error of a [`Content`]. `key` names the object, unless the error does.
    pub fn of_content(key: impl fmt::Display, error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|why| Self::failed(format_args!("cannot read {key}"), why))
    }

    fn settings(reason: impl fmt::Display) -> Self {
        Self::Settings(reason.to_string())
    }
}

/// Timeouts and retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// How long a connection may be idle, neither accepting nor sending bytes, while a request is in progress. Default: 60 s.
    pub idle: Duration,
    /// How long the store may be silent during a small request. It doubles after each timeout, up to `idle`. Default: 10 s.
    pub response: Duration,
    /// For how long after its first failure a request is repeated. Default: 60 s.
    pub retry_period: Duration,
    /// The timeout of one attempt at a small request. Default: 3 min.
    pub request: Duration,
    /// The timeout of one attempt to upload a part, or to complete the upload. Default: 15 min.
    pub part: Duration,
    /// How long a call to a directory's file system may take. Default: 15 min.
    pub file: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            idle: Duration::from_secs(60),
            response: Duration::from_secs(10),
            retry_period: Duration::from_secs(60),
            request: Duration::from_secs(180),
            part: Duration::from_secs(900),
            file: Duration::from_secs(900),
        }
    }
}

impl Timeouts {
    /// Returns those of a process that keeps running and tries again by itself, for which a call that hangs ends early.
    pub fn lasting() -> Self {
        let (retry_period, file) = (Duration::from_secs(8), Duration::from_secs(30));
        Self { retry_period, file, ..Self::default() }
    }
}

/// Looks up a variable of this process's environment; an empty one counts as unset.
pub fn process_env(name: &str) -> Option<String> {
    cloud::Variables::Process.get(name)
}

/// Opens a store for a command, without sending a request.
///
/// # Errors
/// [`StoreError::Settings`] if the settings are invalid.
pub fn open(
    settings: &StoreSettings,
    environment: EnvLookup<'_>,
    timeouts: Timeouts,
) -> Result<Arc<dyn Storage>, StoreError> {
    Ok(match settings {
        StoreSettings::Local(folder) => Arc::new(Directory::new(folder, timeouts)),
        StoreSettings::S3(settings) => match settings.as_of() {
            Some(time) => {
                let bucket = settings.open_versioned(environment, timeouts)?;
                Arc::new(AsOf::new(Arc::new(bucket), time))
            }
            None => Arc::new(settings.open(environment, timeouts)?),
        },
        StoreSettings::Gcs(settings) => Arc::new(settings.open(environment, timeouts)?),
        StoreSettings::Azure(settings) => Arc::new(settings.open(environment, timeouts)?),
    })
}

/// Opens a store with [`Timeouts::lasting`]. After a failure, a bucket reads its credentials and connects again.
pub fn open_lasting(settings: &StoreSettings) -> Arc<dyn Storage> {
    let timeouts = Timeouts::lasting();
    if let StoreSettings::Local(folder) = settings {
        return Arc::new(Directory::new(folder, timeouts));
    }
    let (description, settings) = (settings.describe(&process_env), settings.clone());
    Arc::new(Reopening::new(description, move || open(&settings, &process_env, timeouts)))
}
