//! A bucket in memory, for tests and the simulation.
//!
//! It is the only part of a backup that they replace, so all code above [`Storage`] runs as it ships.
//! Faults enter in two places:
//!
//! - A [`Connection`] carries the requests of one client. It delays, loses or repeats them, or gives them a [`Fault`].
//! - [`MemoryBucket::objects`] changes what is stored, without a request: bits flip, objects vanish, and an earlier
//!   clone of the [`Objects`] sets the bucket back.

mod objects;
mod request;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use locks::{Mutex, MutexGuard};

pub use self::objects::{Object, Objects};
pub use self::request::{Fault, Operation, Request, Response};
use crate::{Content, Creation, Entry, KeyKind, Query, Storage, StoreError, StoreLocation, Upload};

/// The key of the object that tests the right to write. Its folder keeps it out of a backup's listings.
const TEST_KEY: &str = "access-tests/test";

/// The way of one client's requests to a bucket.
pub trait Connection: Send + Sync + fmt::Debug + 'static {
    /// Sends a request, which takes effect whenever [`Request::execute`] is called.
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>>;
}

/// A connection without delays or faults.
#[derive(Debug)]
struct Direct;

impl Connection for Direct {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        Box::pin(async move { request.execute(None) })
    }
}

/// What a bucket makes of the condition of [`Storage::create_new`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Condition {
    /// It refuses to replace an object.
    #[default]
    Enforced,
    /// It replaces the object, and reports a success.
    Ignored,
    /// It refuses every request that has one.
    Unsupported,
}

/// The objects of a bucket, and its clock.
pub struct MemoryBucket {
    location: StoreLocation,
    clock: Box<dyn Fn() -> SystemTime + Send + Sync>,
    objects: Mutex<Objects>,
    condition: Mutex<Condition>,
    open_uploads: AtomicUsize,
}

impl fmt::Debug for MemoryBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryBucket").field("location", &self.location).finish_non_exhaustive()
    }
}

impl MemoryBucket {
    /// Creates an empty bucket. Its objects get their times from `clock`.
    pub fn new(
        location: StoreLocation,
        clock: impl Fn() -> SystemTime + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            location,
            clock: Box::new(clock),
            objects: Mutex::default(),
            condition: Mutex::default(),
            open_uploads: AtomicUsize::new(0),
        })
    }

    /// Returns a client whose requests succeed at once.
    pub fn open(self: &Arc<Self>) -> Arc<dyn Storage> {
        self.connect(Arc::new(Direct))
    }

    /// Returns a client whose requests take this connection.
    pub fn connect(self: &Arc<Self>, connection: Arc<dyn Connection>) -> Arc<dyn Storage> {
        Arc::new(Client { bucket: Arc::clone(self), connection })
    }

    /// Locks the objects.
    pub fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock()
    }

    /// Creates or replaces an object without a request.
    pub fn insert(&self, key: &str, content: Bytes) {
        let now = (self.clock)();
        self.objects().insert(key, content, now);
    }

    /// Sets how it answers conditional creates from now on.
    pub fn set_condition(&self, condition: Condition) {
        *self.condition.lock() = condition;
    }

    fn insert_new(&self, key: &str, content: &Bytes) -> Creation {
        let condition = *self.condition.lock();
        let now = (self.clock)();
        let mut objects = self.objects();
        let is_same = objects.get(key).map(|object| object.content == *content);
        match (condition, is_same) {
            (Condition::Unsupported, _) => Creation::Unsupported,
            (Condition::Enforced, Some(true)) => Creation::Stored,
            (Condition::Enforced, Some(false)) => Creation::Taken,
            (Condition::Enforced, None) | (Condition::Ignored, _) => {
                objects.insert(key, content.clone(), now);
                Creation::Stored
            }
        }
    }

    /// Returns the number of uploads that are neither published, aborted nor dropped.
    pub fn open_uploads(&self) -> usize {
        self.open_uploads.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Clone)]
struct Client {
    bucket: Arc<MemoryBucket>,
    connection: Arc<dyn Connection>,
}

impl Client {
    async fn send(&self, key: String, operation: Operation) -> Result<Response, StoreError> {
        self.connection.send(Request::new(Arc::clone(&self.bucket), key, operation)).await
    }
}

impl Storage for Client {
    fn describe(&self) -> StoreLocation {
        self.bucket.location.clone()
    }

    fn list(&self, query: Query) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        let folder = query.folder.to_owned();
        Box::pin(async move { Ok(self.send(folder, Operation::List(query)).await?.entries) })
    }

    fn get(&self, key: String) -> BoxFuture<'_, Result<Content, StoreError>> {
        Box::pin(async move {
            let response = self.send(key, Operation::Get).await?;
            Ok(futures::stream::iter(response.body).boxed())
        })
    }

    fn put(&self, key: String, content: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.send(key, Operation::Put(content)).await.map(drop) })
    }

    fn create_new(
        &self,
        key: String,
        content: Bytes,
    ) -> BoxFuture<'_, Result<Creation, StoreError>> {
        Box::pin(async move {
            let response = self.send(key, Operation::CreateNew(content)).await?;
            Ok(response.creation.expect("the response to a conditional create has its outcome"))
        })
    }

    fn begin(
        &self,
        key: String,
        kind: KeyKind,
    ) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        Box::pin(async move {
            self.send(key.clone(), Operation::Begin(kind)).await?;
            self.bucket.open_uploads.fetch_add(1, Ordering::Relaxed);
            let content = BytesMut::new();
            let upload = OpenUpload { client: self.clone(), key, kind, content, parts: 0 };
            Ok(Box::new(upload) as Box<dyn Upload>)
        })
    }

    fn delete(&self, key: String) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.send(key, Operation::Delete).await.map(drop) })
    }

    fn now(&self) -> BoxFuture<'_, Result<Option<SystemTime>, StoreError>> {
        Box::pin(async move { Ok(Some((self.bucket.clock)())) })
    }

    fn test_write(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            self.put(TEST_KEY.to_owned(), Bytes::from_static(b"test\n")).await?;
            // The right to write doesn't include the right to remove.
            let _ = self.delete(TEST_KEY.to_owned()).await;
            Ok(())
        })
    }
}

/// An upload, whose bytes reach the bucket when it is published.
#[derive(Debug)]
struct OpenUpload {
    client: Client,
    key: String,
    kind: KeyKind,
    content: BytesMut,
    parts: usize,
}

impl Drop for OpenUpload {
    fn drop(&mut self) {
        self.client.bucket.open_uploads.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Upload for OpenUpload {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let write =
                Operation::Write { part: self.parts, end: self.content.len() + bytes.len() };
            self.client.send(self.key.clone(), write).await?;
            self.parts += 1;
            self.content.extend_from_slice(&bytes);
            Ok(())
        })
    }

    fn publish(mut self: Box<Self>) -> BoxFuture<'static, Result<(), StoreError>> {
        Box::pin(async move {
            let content = std::mem::take(&mut self.content).freeze();
            let publish = Operation::Publish { kind: self.kind, content };
            self.client.send(self.key.clone(), publish).await.map(drop)
        })
    }

    fn abort(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // The parts stay invisible in any case.
            let _ = self.client.send(self.key.clone(), Operation::Abort).await;
        })
    }
}
