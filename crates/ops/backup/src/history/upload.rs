//! Stores a change object, and checks it without a private key.

use std::io;

use bytes::Bytes;

use super::{ChangeName, ChangeWriter};
use crate::stores::{Store, StoreError, Upload};
use crate::{Checksum, Checksummer};
use snapshots::seal::Recipient;

/// The upload of a change object. If it is dropped, no object becomes visible.
#[derive(Debug)]
pub struct ChangeUpload {
    writer: ChangeWriter,
    sink: Sink,
}

/// An upload that remembers what it has sent.
#[derive(Debug)]
struct Sink {
    name: ChangeName,
    upload: Box<dyn Upload>,
    size: u64,
    hash: Checksummer,
}

impl Sink {
    async fn send(&mut self, bytes: io::Result<Bytes>) -> Result<(), StoreError> {
        let bytes = bytes.map_err(|error| failed("write", self.name, error))?;
        if bytes.is_empty() {
            return Ok(());
        }
        self.size += bytes.len() as u64;
        self.hash.update(&bytes);
        self.upload.write(bytes).await
    }
}

impl ChangeUpload {
    /// Starts to upload the object with this name, which says whether there are recipients.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn begin(
        store: &Store,
        name: ChangeName,
        recipients: &[Recipient],
    ) -> Result<Self, StoreError> {
        let writer =
            ChangeWriter::new(name, recipients).map_err(|error| failed("write", name, error))?;
        let upload = store.begin_changes(name).await?;
        Ok(Self { writer, sink: Sink { name, upload, size: 0, hash: Checksummer::default() } })
    }

    /// Stores an object whose records are at hand.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn put(
        store: &Store,
        name: ChangeName,
        records: &[u8],
        recipients: &[Recipient],
    ) -> Result<Written, StoreError> {
        let mut upload = Self::begin(store, name, recipients).await?;
        if let Err(error) = upload.write(records).await {
            upload.abort().await;
            return Err(error);
        }
        upload.publish().await
    }

    /// Appends whole parts of records, such as [`Export::records`](model::history::Export::records).
    ///
    /// # Errors
    /// If the store fails; the caller then aborts.
    pub async fn write(&mut self, records: &[u8]) -> Result<(), StoreError> {
        self.sink.send(self.writer.write(records)).await
    }

    /// Makes the object visible. When this returns, it is stored durably.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn publish(self) -> Result<Written, StoreError> {
        let Self { writer, mut sink } = self;
        if let Err(error) = sink.send(writer.finish()).await {
            sink.upload.abort().await;
            return Err(error);
        }
        let Sink { name, upload, size, hash } = sink;
        upload.publish().await?;
        Ok(Written { name, size, checksum: hash.finish() })
    }

    /// Cancels the upload and removes what was written, if possible.
    pub async fn abort(self) {
        self.sink.upload.abort().await;
    }
}

/// A change object as it was sent to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// Its name.
    pub name: ChangeName,
    /// Its size in bytes.
    pub size: u64,
    /// Its checksum.
    pub checksum: Checksum,
}

impl Written {
    /// Reads the object back, and compares it with what was sent.
    ///
    /// # Errors
    /// If it can't be read, or differs.
    pub async fn read_back(&self, store: &Store) -> Result<(), StoreError> {
        let content = store.get_changes(self.name).await?;
        if Checksum::of(&self.name.to_string(), content).await? == self.checksum {
            return Ok(());
        }
        Err(failed(
            "verify",
            self.name,
            io::Error::other("the store returns other bytes than were sent"),
        ))
    }
}

fn failed(verb: &str, name: ChangeName, why: io::Error) -> StoreError {
    StoreError::failed(format_args!("cannot {verb} {name}"), why)
}
