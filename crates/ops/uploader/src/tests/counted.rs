//! A bucket in memory that counts its requests.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore};
use object_store::memory::InMemory;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartId, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};

use super::Ordering;

#[derive(Debug, Default)]
pub(super) struct Counted {
    objects: InMemory,
    requests: AtomicUsize,
    /// Whether its owner records are listed as before, but can't be read.
    pub(super) has_archived_records: AtomicBool,
}

impl Counted {
    /// Returns the number of requests since the last call.
    pub(super) fn take(&self) -> usize {
        self.requests.swap(0, Ordering::Relaxed)
    }

    fn count(&self) -> &InMemory {
        self.requests.fetch_add(1, Ordering::Relaxed);
        &self.objects
    }
}

impl fmt::Display for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("counted")
    }
}

#[async_trait::async_trait]
impl ObjectStore for Counted {
    async fn put_opts(
        &self,
        key: &Path,
        body: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.count().put_opts(key, body, options).await
    }

    async fn put_multipart_opts(
        &self,
        key: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.count().put_multipart_opts(key, options).await
    }

    async fn get_opts(&self, key: &Path, options: GetOptions) -> Result<GetResult> {
        if self.has_archived_records.load(Ordering::Relaxed) && key.as_ref().contains("owner-") {
            return Err(object_store::Error::NotSupported { source: "it is archived".into() });
        }
        self.count().get_opts(key, options).await
    }

    fn delete_stream(
        &self,
        keys: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        self.count().delete_stream(keys)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.count().list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.count().list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.count().copy_opts(from, to, options).await
    }
}

#[async_trait::async_trait]
impl MultipartStore for Counted {
    async fn create_multipart(&self, key: &Path) -> Result<MultipartId> {
        self.count().create_multipart(key).await
    }

    async fn put_part(
        &self,
        key: &Path,
        id: &MultipartId,
        number: usize,
        body: PutPayload,
    ) -> Result<PartId> {
        self.count().put_part(key, id, number, body).await
    }

    async fn complete_multipart(
        &self,
        key: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
    ) -> Result<PutResult> {
        self.count().complete_multipart(key, id, parts).await
    }

    async fn abort_multipart(&self, key: &Path, id: &MultipartId) -> Result<()> {
        self.count().abort_multipart(key, id).await
    }
}

#[async_trait::async_trait]
impl PaginatedListStore for Counted {
    async fn list_paginated(
        &self,
        prefix: Option<&str>,
        options: PaginatedListOptions,
    ) -> Result<PaginatedListResult> {
        let prefix = prefix.map(Path::from);
        let mut result = self.list_with_delimiter(prefix.as_ref()).await?;
        if options.delimiter.is_none() {
            result.objects = self.objects.list(prefix.as_ref()).try_collect().await?;
        }
        Ok(PaginatedListResult { result, page_token: None })
    }
}
