//! The backup in a versioned bucket as of an earlier time: what the parameter `as_of` opens.
//!
//! It has the objects that the bucket had at that time. But no single time need show a whole backup: an intruder takes an hour
//! to empty a large bucket, while the uploader goes on. So the objects of the latest point that had been uploaded by then
//! appear as they were uploaded, even if they had been deleted or overwritten already. An uploader never does that to them.
//!
//! Nothing that was stored after that time is shown, except for the heartbeats: they say whether the cluster runs now.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use futures::future::BoxFuture;
use jiff::Timestamp;
use storage::{
    AsOf, Content, Creation, Entry, KeyKind, Query, Storage, StoreError, StoreLocation, Upload,
    Versioned,
};
use tokio::sync::OnceCell;

use super::survey::Survey;
use crate::heartbeat;

/// A backup as of a time. It can only be read.
#[derive(Debug)]
pub(crate) struct Past {
    pub(crate) bucket: Arc<Versioned>,
    /// The time, by the bucket's clock.
    pub(crate) time: Timestamp,
    /// The objects that were current then.
    current: AsOf,
    survey: OnceCell<Survey>,
}

impl Past {
    pub(crate) fn new(bucket: Arc<Versioned>, time: Timestamp) -> Self {
        let current = AsOf::new(Arc::clone(&bucket), time);
        Self { bucket, time, current, survey: OnceCell::new() }
    }

    /// Finds the versions of the latest point, once.
    pub(crate) async fn survey(&self) -> Result<&Survey, StoreError> {
        self.survey.get_or_try_init(|| Survey::take(&self.bucket, self.time)).await
    }

    async fn list_entries(&self, query: Query) -> Result<Vec<Entry>, StoreError> {
        let survey = self.survey().await?;
        let mut entries = BTreeMap::new();
        for entry in self.current.list(query.clone()).await? {
            entries.insert(entry.key.clone(), entry);
        }
        for (key, needed) in &survey.needed {
            let is_in_folder = match query.folder {
                "" => !key.contains('/'),
                folder => key.starts_with(folder),
            };
            if is_in_folder
                && *key > query.after
                && (query.select)(key)
                && let Some(entry) = needed.version.entry()
            {
                entries.insert(key.clone(), entry);
            }
        }
        // Both parts are complete up to the limit, so their union is too.
        Ok(entries.into_values().take(query.limit).collect())
    }

    async fn read(&self, key: String) -> Result<Content, StoreError> {
        match self.survey().await?.needed.get(&key) {
            Some(needed) => self.bucket.open(&needed.version).await,
            None => self.current.get(key).await,
        }
    }
}

impl Storage for Past {
    fn describe(&self) -> StoreLocation {
        self.current.describe()
    }

    fn list(&self, query: Query) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        if query.folder == heartbeat::FOLDER {
            return self.bucket.present().list(query);
        }
        Box::pin(self.list_entries(query))
    }

    fn get(&self, key: String) -> BoxFuture<'_, Result<Content, StoreError>> {
        if key.starts_with(heartbeat::FOLDER) {
            return self.bucket.present().get(key);
        }
        Box::pin(self.read(key))
    }

    fn put(&self, key: String, content: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        self.current.put(key, content)
    }

    fn create_new(
        &self,
        key: String,
        content: Bytes,
    ) -> BoxFuture<'_, Result<Creation, StoreError>> {
        self.current.create_new(key, content)
    }

    fn begin(
        &self,
        key: String,
        kind: KeyKind,
    ) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        self.current.begin(key, kind)
    }

    fn delete(&self, key: String) -> BoxFuture<'_, Result<(), StoreError>> {
        self.current.delete(key)
    }

    fn test_write(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.current.test_write()
    }

    fn now(&self) -> BoxFuture<'_, Result<Option<SystemTime>, StoreError>> {
        self.bucket.present().now()
    }
}
