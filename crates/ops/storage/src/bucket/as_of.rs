//! A bucket as it was at some time. Object Lock protects versions, and not names, so this is the way back after an attack.
//!
//! It shows the versions that the bucket still has. Only the caller knows what the objects mean, and so whether one has expired.

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use jiff::Timestamp;
use locks::Mutex;
use model::backup::StoreLocation;

use super::{Version, Versioned};
use crate::{Content, Creation, Entry, KeyKind, Query, Storage, StoreError, Upload};

/// The most versions that are remembered. Reading another object takes a listing first.
const LISTED_MAX: usize = 200_000;

/// Lists and reads the versions that were current at a time, and writes nothing.
#[derive(Debug)]
pub struct AsOf {
    bucket: Arc<Versioned>,
    time: Timestamp,
    /// The id of the version of each listed key.
    listed: Mutex<BTreeMap<String, String>>,
}

impl AsOf {
    /// Shows a bucket as it was at this time, by the bucket's clock.
    pub fn new(bucket: Arc<Versioned>, time: Timestamp) -> Self {
        Self { bucket, time, listed: Mutex::default() }
    }

    /// Returns the version or the delete marker that an object had at the time.
    fn current<'a>(&self, newest_first: &'a [Version]) -> Option<&'a Version> {
        newest_first.iter().find(|version| version.stored_at <= self.time)
    }

    async fn list_entries(&self, query: Query) -> Result<Vec<Entry>, StoreError> {
        self.bucket.check_versioning().await?;
        let mut entries = Vec::new();
        let add = |versions: &[Version]| {
            if entries.len() >= query.limit {
                return ControlFlow::Break(());
            }
            if let Some(version) = self.current(versions)
                && let Some(entry) = version.entry()
            {
                let mut listed = self.listed.lock();
                if listed.len() < LISTED_MAX {
                    listed.insert(version.key.clone(), version.id.clone());
                }
                entries.push(entry);
            }
            ControlFlow::Continue(())
        };
        self.bucket.scan(&query, add).await?;
        Ok(entries)
    }

    /// Returns the id of the version that an object had at the time; `None` if it didn't exist.
    async fn find(&self, key: &str) -> Result<Option<String>, StoreError> {
        if let Some(id) = self.listed.lock().get(key) {
            return Ok(Some(id.clone()));
        }
        let mut id = None;
        // A key is the first of those that begin with it.
        let examine_first = |versions: &[Version]| {
            if let Some(version) = self.current(versions)
                && version.key == key
                && !version.is_delete_marker()
            {
                id = Some(version.id.clone());
            }
            ControlFlow::Break(())
        };
        self.bucket.scan_prefix(key, (key, ""), examine_first).await?;
        Ok(id)
    }

    async fn read(&self, key: &str) -> Result<Content, StoreError> {
        self.bucket.check_versioning().await?;
        let Some(id) = self.find(key).await? else {
            let path = self.bucket.present().path(key)?;
            return Err(StoreError::NotFound(format!("{path} as of {}", self.time)));
        };
        self.bucket.open_by_id(key, id).await
    }

    fn refuse_write<T: Send + 'static>(&self) -> BoxFuture<'_, Result<T, StoreError>> {
        let what = self.bucket.present().action("write");
        let why = "a store with the parameter as_of can only be read";
        Box::pin(ready(Err(StoreError::failed(what, why))))
    }
}

impl Storage for AsOf {
    fn describe(&self) -> StoreLocation {
        self.bucket.present().describe()
    }

    fn list(&self, query: Query) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        Box::pin(self.list_entries(query))
    }

    fn get(&self, key: String) -> BoxFuture<'_, Result<Content, StoreError>> {
        Box::pin(async move { self.read(&key).await })
    }

    fn put(&self, _: String, _: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        self.refuse_write()
    }

    fn create_new(&self, _: String, _: Bytes) -> BoxFuture<'_, Result<Creation, StoreError>> {
        self.refuse_write()
    }

    fn begin(&self, _: String, _: KeyKind) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        self.refuse_write()
    }

    fn delete(&self, _: String) -> BoxFuture<'_, Result<(), StoreError>> {
        self.refuse_write()
    }

    fn test_write(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.refuse_write()
    }
}
