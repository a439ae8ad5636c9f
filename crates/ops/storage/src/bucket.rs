//! A store in a bucket of any cloud.

mod as_of;
mod clock;
mod conditional;
mod download;
mod earlier;
mod listing;
mod parts;
mod retry;
mod versions;

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use locks::Mutex;
use model::backup::StoreLocation;
use object_store::list::PaginatedListStore;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};

pub use self::as_of::AsOf;
use self::download::Download;
use self::listing::Order;
pub use self::parts::check_upload_size;
use self::parts::{MultipartUploader, Target};
use self::retry::Retries;
pub(crate) use self::retry::no_retries;
pub use self::versions::{Version, Versioned, Versioning};
use crate::errors::is_immutable;
use crate::{Content, Creation, Entry, KeyKind, Query, Storage, StoreError, Timeouts, Upload};

/// The folder of the objects that test the right to write. Each has a new name, since an immutable bucket may replace none.
const TESTS: &str = "access-tests";

/// The library's client of a cloud.
pub trait Service: ObjectStore + PaginatedListStore + MultipartStore {}

impl<T: ObjectStore + PaginatedListStore + MultipartStore> Service for T {}

/// Keeps objects under a prefix.
#[derive(Debug)]
pub struct Bucket {
    store: Arc<dyn Service>,
    /// The prefix with its slash; empty for the whole bucket.
    root: String,
    /// The cloud and the bucket, for users.
    description: StoreLocation,
    retries: Arc<Retries>,
    order: Mutex<Order>,
    /// The keys that the last listing has found in the [twin folder](Self::twin).
    twins: Mutex<Option<BTreeSet<String>>>,
}

impl Bucket {
    /// Creates a store for the objects under a prefix of a bucket.
    ///
    /// # Errors
    /// [`StoreError::Settings`] if the prefix is invalid.
    pub fn new(
        store: Arc<dyn Service>,
        prefix: &str,
        description: StoreLocation,
        timeouts: Timeouts,
    ) -> Result<Self, StoreError> {
        let prefix = path(prefix.trim_matches('/'))?;
        let root = if prefix.as_ref().is_empty() { String::new() } else { format!("{prefix}/") };
        let (order, twins) = (Mutex::new(Order::Unknown), Mutex::new(None));
        let retries = Arc::new(Retries::new(timeouts));
        Ok(Self { store, root, description, retries, order, twins })
    }

    /// Lets each refusal name the credentials, such as `the SAS token in AZURE_STORAGE_SAS_TOKEN`.
    pub(crate) fn naming_credentials(mut self, credentials: String) -> Self {
        let mut retries = Retries::new(self.retries.timeouts);
        retries.credentials = Some(credentials);
        self.retries = Arc::new(retries);
        self
    }

    fn path(&self, key: &str) -> Result<Path, StoreError> {
        path(&format!("{}{key}", self.root))
    }

    fn action(&self, what: &str) -> String {
        format!("cannot {what} ({})", self.description)
    }

    async fn open(&self, path: Path, version: Option<String>) -> Result<Content, StoreError> {
        let what = self.action(&format!("read {path}"));
        let (store, retries) = (Arc::clone(&self.store), Arc::clone(&self.retries));
        Download::start(store, retries, (path, version), what).await
    }

    /// Sends a small request, and repeats it after transient errors.
    async fn send<T, F>(&self, what: &str, request: impl FnMut() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        self.retries.send(what, self.retries.timeouts.request, request).await
    }

    async fn write(&self, path: &Path, content: Bytes, what: &str) -> Result<(), StoreError> {
        let put = || self.store.put(path, content.clone().into());
        let written = self.send(what, put).await.map(drop);
        // An immutable bucket refuses the retry of a request whose response was lost.
        if written.as_ref().is_err_and(is_immutable)
            && self.send(what, || self.has_content(path, &content)).await.unwrap_or(false)
        {
            return Ok(());
        }
        written
    }

    /// Returns whether an object has exactly this content.
    async fn has_content(&self, path: &Path, content: &Bytes) -> object_store::Result<bool> {
        let got = self.store.get(path).await?;
        Ok(got.meta.size == content.len() as u64 && got.bytes().await? == *content)
    }

    async fn remove(&self, path: &Path) -> Result<(), StoreError> {
        // The library panics if Azure's response is about other objects than the requested ones.
        let request = || async {
            let request = AssertUnwindSafe(self.store.delete(path)).catch_unwind();
            request.await.unwrap_or_else(|_| {
                Err(object_store::Error::Generic {
                    store: "bucket",
                    source: "the response is about other objects than the requested one".into(),
                })
            })
        };
        let what = self.action(&format!("remove {path}"));
        match self.send(&what, request).await {
            Err(StoreError::NotFound(_)) => Ok(()),
            removed => removed,
        }
    }
}

pub(crate) fn path(text: &str) -> Result<Path, StoreError> {
    Path::parse(text)
        .map_err(|error| StoreError::Settings(format!("invalid key {text:?}: {error}")))
}

impl Storage for Bucket {
    fn describe(&self) -> StoreLocation {
        self.description.clone()
    }

    fn list(&self, query: Query) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        Box::pin(async move { self.list_with_twins(&query).await })
    }

    fn get(&self, key: String) -> BoxFuture<'_, Result<Content, StoreError>> {
        Box::pin(async move {
            let got = self.open(self.path(&key)?, None).await;
            let (Err(StoreError::NotFound(_)), Some(twin)) = (&got, self.twin(&key)) else {
                return got;
            };
            match self.open(twin, None).await {
                Err(StoreError::NotFound(_) | StoreError::AccessDenied { .. }) => got,
                found => found,
            }
        })
    }

    fn put(&self, key: String, content: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let path = self.path(&key)?;
            self.write(&path, content, &self.action(&format!("write {path}"))).await
        })
    }

    fn create_new(
        &self,
        key: String,
        content: Bytes,
    ) -> BoxFuture<'_, Result<Creation, StoreError>> {
        Box::pin(async move { self.write_new(&self.path(&key)?, &content).await })
    }

    fn begin(
        &self,
        key: String,
        kind: KeyKind,
    ) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        Box::pin(async move {
            let key = self.path(&key)?;
            let action = self.action(&format!("write {key}"));
            let (store, retries) = (Arc::clone(&self.store), Arc::clone(&self.retries));
            let target = Target { store, retries, key, kind, action };
            Ok(Box::new(MultipartUploader::new(target)) as Box<dyn Upload>)
        })
    }

    fn delete(&self, key: String) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.remove(&self.path(&key)?).await?;
            if let Some(twin) = self.twin(&key)
                && let Err(error) = self.remove(&twin).await
            {
                tracing::debug!("{error}");
            }
            Ok(())
        })
    }

    fn now(&self) -> BoxFuture<'_, Result<Option<SystemTime>, StoreError>> {
        Box::pin(self.read_clock())
    }

    fn test_write(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let path = self.path(&format!("{TESTS}/{:016x}", rand::random::<u64>()))?;
            self.write(&path, Bytes::from_static(b"test\n"), "cannot write").await?;
            if let Err(error) = self.remove(&path).await {
                tracing::debug!("{error}");
            }
            Ok(())
        })
    }
}
