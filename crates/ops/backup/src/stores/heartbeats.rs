//! The heartbeats in a store, and the store's own clock, which gives them their age.

use std::time::SystemTime;

use bytes::Bytes;
use model::backup::Cloud;
use storage::Query;

use super::{Store, StoreError};
use crate::heartbeat::{FOLDER, Heartbeat, Series};

/// How many keys one listing asks for. The older beats of its last series are then skipped.
const LISTED_KEYS: usize = 100;

/// The maximum size of a beat, in bytes.
const SIZE_MAX: usize = 4 << 10;

/// The newest beat of a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredHeartbeat {
    /// Who has written it.
    pub series: Series,
    /// Its counter, if its key has one.
    pub counter: Option<u64>,
    /// When it was stored, by the store's clock.
    pub modified_at: SystemTime,
}

impl Store {
    /// Returns whether each beat gets a new key, so that its writer has to remove the earlier ones.
    ///
    /// An immutable container of Azure and a retention policy of Google refuse to replace an object
    /// (<https://learn.microsoft.com/azure/storage/blobs/immutable-storage-overview>,
    /// <https://cloud.google.com/storage/docs/bucket-lock>). S3's Object Lock takes it as a new version.
    pub fn numbers_heartbeats(&self) -> bool {
        match self.describe().cloud() {
            Some(Cloud::Gcs | Cloud::Azure(_)) => true,
            Some(Cloud::S3(_)) | None => false,
        }
    }

    /// Lists the newest beat of each series.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn list_heartbeats(&self) -> Result<Vec<StoredHeartbeat>, StoreError> {
        let mut newest = Vec::<StoredHeartbeat>::new();
        loop {
            let query = Query {
                subject: "the heartbeats",
                folder: FOLDER,
                after: newest.last().map(|beat| beat.series.end()).unwrap_or_default(),
                limit: LISTED_KEYS,
                select: |key| Series::parse_key(key).is_some(),
            };
            let entries = self.list_objects(query).await?;
            for entry in &entries {
                let Some((series, counter)) = Series::parse_key(&entry.key) else { continue };
                if newest.last().is_none_or(|beat| beat.series != series) {
                    newest.push(StoredHeartbeat {
                        series,
                        counter,
                        modified_at: entry.modified_at,
                    });
                }
            }
            if entries.len() < LISTED_KEYS {
                return Ok(newest);
            }
        }
    }

    /// Reads a beat, which [`Heartbeat::decode`] parses.
    ///
    /// # Errors
    /// If it can't be read, or was removed since its listing.
    pub async fn read_heartbeat(&self, beat: StoredHeartbeat) -> Result<Bytes, StoreError> {
        self.read_whole(&beat.series.key(beat.counter), SIZE_MAX).await
    }

    /// Writes a beat.
    ///
    /// # Errors
    /// If the store doesn't take it. A directory without a backup takes none, and is never created for one: its share may
    /// not be mounted.
    pub async fn write_heartbeat(
        &self,
        series: Series,
        heartbeat: &Heartbeat,
    ) -> Result<(), StoreError> {
        if let Some(directory) = &self.directory
            && self.list_top_level(1).await?.is_empty()
        {
            return Err(directory.vanished());
        }
        let counter = self.numbers_heartbeats().then_some(heartbeat.counter);
        self.storage.put(series.key(counter), heartbeat.encode().into()).await
    }

    /// Removes a beat that has a key of its own. It is no error if it doesn't exist.
    ///
    /// # Errors
    /// If the store fails, or has to keep it.
    pub async fn remove_heartbeat(&self, series: Series, counter: u64) -> Result<(), StoreError> {
        self.storage.delete(series.key(Some(counter))).await
    }

    /// Returns the time of the store's own clock; `None` if that can't be read.
    pub async fn now(&self) -> Option<SystemTime> {
        self.storage.now().await.unwrap_or_else(|error| {
            tracing::debug!("{error}");
            None
        })
    }
}
