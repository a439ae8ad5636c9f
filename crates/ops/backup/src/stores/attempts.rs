//! The folder `attempts/`, which has the [log of attempts](crate::attempts).
//!
//! Nothing in it is a backup: a store that has only this folder is empty, and such a directory has vanished.

use bytes::Bytes;
use storage::{Creation, Directory, Query};

use super::{Store, StoreError};
use crate::attempts::{Entry, FOLDER, Record, key, parse_key};

/// The maximum size of a record, in bytes.
const SIZE_MAX: usize = 64 << 10;

/// The key with which a bucket is tested. Its object stays, so an immutable bucket collects no further ones.
const TEST_KEY: &str = "attempts/test";

impl Store {
    /// Returns the last record of the log of attempts; `None` if there is none.
    ///
    /// # Errors
    /// If the store fails, its directory has vanished, or that record is invalid or of an unknown kind.
    pub async fn last_attempt(&self) -> Result<Option<Entry>, StoreError> {
        self.check_mounted().await?;
        let Some(number) = self.last_number().await? else { return Ok(None) };
        let key = key(number);
        let unreadable = |why: String| {
            StoreError::failed(format_args!("cannot read {key} ({})", self.describe()), why)
        };
        let content = match self.read_whole(&key, SIZE_MAX).await {
            Err(StoreError::NotFound(_)) => {
                return Err(unreadable("the store lists it, but doesn't have it".to_owned()));
            }
            read => read?,
        };
        match Record::decode(&content) {
            Ok(record) => Ok(Some(Entry { number, record })),
            Err(error) => Err(unreadable(format!(
                "it is damaged, or a later release has written it: {error}"
            ))),
        }
    }

    /// Appends the record with this number, from 1. Returns false if another record has that number or a higher one.
    ///
    /// An equal record counts as the caller's own, so a call can be repeated after an error.
    /// In a store without [a conditional create](Self::has_conditional_create), two calls at the same time may both succeed.
    ///
    /// # Errors
    /// If the store fails, which may have the record nevertheless, or its directory has vanished.
    pub async fn append_attempt(&self, number: u64, record: &Record) -> Result<bool, StoreError> {
        let key = key(number);
        let content = Bytes::from(record.encode());
        let refused = |why: &str| {
            StoreError::failed(format_args!("cannot write {key} ({})", self.describe()), why)
        };
        if number == 0 {
            return Err(refused("the numbers of records begin at 1"));
        }
        if self.has_static_name() {
            return Err(refused("a store with a static snapshot name has no log of attempts"));
        }
        if content.len() > SIZE_MAX {
            return Err(self.too_large("write", &key, SIZE_MAX));
        }
        self.prepare_write().await?;

        // A service that ignores the condition would replace the record, and any would fill the gap of an expired one.
        if self.last_number().await?.is_some_and(|last| last >= number) {
            return match self.read_whole(&key, SIZE_MAX).await {
                Ok(stored) => Ok(stored == content),
                Err(StoreError::NotFound(_)) => Ok(false),
                Err(error) => Err(error),
            };
        }
        match self.storage.create_new(key.clone(), content.clone()).await? {
            Creation::Stored => Ok(true),
            Creation::Taken => Ok(false),
            Creation::Unsupported => self.storage.put(key, content).await.map(|()| true),
        }
    }

    /// Tries whether the store refuses to create an object twice. Any number of processes may do that at the same time.
    ///
    /// # Errors
    /// If the store fails, or its directory has vanished.
    pub async fn has_conditional_create(&self) -> Result<bool, StoreError> {
        if self.has_static_name() {
            return Ok(false);
        }
        self.prepare_write().await?;
        if self.directory.is_none() {
            return self.refuses_second_create(TEST_KEY).await;
        }
        // The kernel refuses a name that exists before it asks the file system, so a file that was copied there proves nothing.
        let key = Directory::test_key();
        let is_refused = self.refuses_second_create(&key).await;
        if let Err(error) = self.storage.delete(key).await {
            tracing::debug!("{error}");
        }
        is_refused
    }

    /// Creates a key with two contents. Whatever it had before, a store with the condition refuses one of them.
    async fn refuses_second_create(&self, key: &str) -> Result<bool, StoreError> {
        for content in ["first\n", "second\n"] {
            match self.storage.create_new(key.to_owned(), Bytes::from(content)).await? {
                Creation::Stored => {}
                Creation::Taken => return Ok(true),
                Creation::Unsupported => return Ok(false),
            }
        }
        Ok(false)
    }

    async fn last_number(&self) -> Result<Option<u64>, StoreError> {
        let query = Query {
            subject: "the log of attempts",
            folder: FOLDER,
            after: String::new(),
            limit: 1,
            select: |key| parse_key(key).is_some(),
        };
        let entries = self.list_objects(query).await?;
        Ok(entries.first().and_then(|entry| parse_key(&entry.key)))
    }
}
