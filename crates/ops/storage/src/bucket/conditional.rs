//! Creates an object in a bucket only if its key is free.
//!
//! | service | condition | response if the key is taken |
//! | --- | --- | --- |
//! | [S3] | `If-None-Match: *` | 412. During a conflicting request 409 `ConditionalRequestConflict`, which is retried. |
//! | [Google] | `x-goog-if-generation-match: 0` | 412 |
//! | [Azure] | `If-None-Match: *` | 412, or 409 `BlobAlreadyExists` as from Azurite |
//!
//! An immutable bucket may name its retention policy instead. Some other S3 services answer `NotImplemented`, and some ignore
//! the header, which no response shows.
//!
//! The retry of a request whose response was lost is refused as well, so the content decides whose the object is.
//!
//! [S3]: https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html
//! [Google]: https://docs.cloud.google.com/storage/docs/request-preconditions
//! [Azure]: https://learn.microsoft.com/rest/api/storageservices/specifying-conditional-headers-for-blob-service-operations

use bytes::Bytes;
use object_store::PutMode;
use object_store::path::Path;

use super::Bucket;
use crate::errors::{is_taken, is_unimplemented};
use crate::{Creation, StoreError};

impl Bucket {
    pub(super) async fn write_new(
        &self,
        path: &Path,
        content: &Bytes,
    ) -> Result<Creation, StoreError> {
        let what = self.action(&format!("create {path}"));
        match self.send(&what, || self.try_write_new(path, content)).await {
            Err(StoreError::NotFound(_)) => {
                let why = "the store has neither taken the object nor has one with its key";
                Err(StoreError::Unavailable { what, why: why.to_owned() })
            }
            created => created,
        }
    }

    async fn try_write_new(&self, path: &Path, content: &Bytes) -> object_store::Result<Creation> {
        match self.store.put_opts(path, content.clone().into(), PutMode::Create.into()).await {
            Ok(_) => Ok(Creation::Stored),
            Err(error) if is_unimplemented(&error) => Ok(Creation::Unsupported),
            Err(error) if is_taken(&error) => {
                let is_own = self.has_content(path, content).await?;
                Ok(if is_own { Creation::Stored } else { Creation::Taken })
            }
            Err(error) => Err(error),
        }
    }
}
