//! The requests to a bucket in memory, and what a fault makes of them.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::MemoryBucket;
use super::objects::with_flipped_bit;
use crate::{Creation, Entry, KeyKind, Query, StoreError};

/// The size of the pieces of a download, in bytes.
const PIECE_BYTES: usize = 1000;

/// A request on its way. A clone is the same request, sent again.
#[derive(Debug, Clone)]
pub struct Request {
    bucket: Arc<MemoryBucket>,
    /// The key of the object, or the folder of a listing.
    pub key: String,
    /// What the client asks for.
    pub operation: Operation,
}

/// A call of [`Storage`](crate::Storage) or of [`Upload`](crate::Upload).
#[derive(Debug, Clone)]
pub enum Operation {
    /// Lists objects.
    List(Query),
    /// Reads an object.
    Get,
    /// Creates or replaces a small object.
    Put(Bytes),
    /// Creates a small object, unless its key is taken.
    CreateNew(Bytes),
    /// Starts an upload.
    Begin(KeyKind),
    /// Appends a part to an upload.
    Write {
        /// The number of the part, from 0.
        part: usize,
        /// The size of the upload with this part, in bytes.
        end: usize,
    },
    /// Makes an upload visible.
    Publish {
        /// What the key may have named before.
        kind: KeyKind,
        /// All parts.
        content: Bytes,
    },
    /// Cancels an upload.
    Abort,
    /// Removes an object.
    Delete,
}

/// What goes wrong with one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The bucket answers with an error.
    Refused,
    /// The credentials don't permit the request.
    Denied,
    /// The request is lost, and the client gives up.
    RequestLost,
    /// The request takes effect, but its response is lost.
    ResponseLost,
    /// A bit in the middle of a download flips on its way.
    FlippedBit,
    /// A download lacks its last byte, and ends without an error.
    Truncated,
    /// A download ends with an error instead of its last piece.
    BrokenOff,
}

/// The answer to a request. Only a listing, a download and a conditional create have any content.
#[derive(Debug, Default)]
pub struct Response {
    /// The objects of a listing.
    pub entries: Vec<Entry>,
    /// The pieces of a download.
    pub body: Vec<io::Result<Bytes>>,
    /// The outcome of a conditional create.
    pub creation: Option<Creation>,
}

impl Request {
    pub(super) fn new(bucket: Arc<MemoryBucket>, key: String, operation: Operation) -> Self {
        Self { bucket, key, operation }
    }

    /// Lets the request reach the bucket, and returns what its client receives.
    ///
    /// # Errors
    /// If the object to read doesn't exist, or the fault is an error.
    ///
    /// # Panics
    /// If an upload under a [new key](KeyKind::New) would replace other content.
    pub fn execute(&self, fault: Option<Fault>) -> Result<Response, StoreError> {
        let what = format!("cannot {}", self.operation.verb());
        match fault {
            Some(Fault::Refused) => Err(StoreError::failed(what, "injected failure")),
            Some(Fault::Denied) => {
                Err(StoreError::AccessDenied { action: what, reason: "access denied".to_owned() })
            }
            Some(Fault::RequestLost) => {
                Err(StoreError::Unavailable { what, why: "no response".to_owned() })
            }
            Some(Fault::ResponseLost) => {
                let _ = self.apply(None);
                Err(StoreError::Unavailable { what, why: "no response".to_owned() })
            }
            None | Some(Fault::FlippedBit | Fault::Truncated | Fault::BrokenOff) => {
                self.apply(fault)
            }
        }
    }

    fn apply(&self, fault: Option<Fault>) -> Result<Response, StoreError> {
        let key = &self.key;
        let stored = self.bucket.objects().get(key).map(|object| object.content.clone());
        let mut response = Response::default();
        match &self.operation {
            Operation::List(query) => response.entries = self.bucket.objects().list(query),
            Operation::Get => {
                let content = stored.ok_or_else(|| StoreError::NotFound(key.clone()))?;
                response.body = download(content, fault);
            }
            Operation::Put(content) => self.bucket.insert(key, content.clone()),
            Operation::CreateNew(content) => {
                response.creation = Some(self.bucket.insert_new(key, content));
            }
            Operation::Publish { kind, content } => {
                let replaces_other = stored.is_some_and(|stored| stored != content);
                assert!(!(*kind == KeyKind::New && replaces_other), "{key} isn't a new key");
                self.bucket.insert(key, content.clone());
            }
            Operation::Delete => drop(self.bucket.objects().remove(key)),
            Operation::Begin(_) | Operation::Write { .. } | Operation::Abort => {}
        }
        Ok(response)
    }
}

impl Operation {
    fn verb(&self) -> &'static str {
        match self {
            Self::List(_) => "list",
            Self::Get => "read",
            Self::Put(_) | Self::CreateNew(_) | Self::Begin(_) | Self::Write { .. } => "write",
            Self::Publish { .. } => "publish",
            Self::Abort => "abort",
            Self::Delete => "remove",
        }
    }
}

fn download(mut content: Bytes, fault: Option<Fault>) -> Vec<io::Result<Bytes>> {
    if fault == Some(Fault::FlippedBit) && !content.is_empty() {
        content = with_flipped_bit(&content, content.len() / 2);
    }
    if fault == Some(Fault::Truncated) {
        content.truncate(content.len().saturating_sub(1));
    }
    let mut pieces: Vec<_> =
        content.chunks(PIECE_BYTES).map(|piece| Ok(content.slice_ref(piece))).collect();
    if fault == Some(Fault::BrokenOff) {
        pieces.pop();
        pieces.push(Err(io::Error::other("the download broke off")));
    }
    pieces
}
