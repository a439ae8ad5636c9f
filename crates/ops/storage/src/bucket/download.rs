//! Reads an object, and resumes where a response breaks off.

use std::io;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use futures::stream::{self, BoxStream, StreamExt};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectMeta};

use super::Service;
use super::retry::{Failures, Retries};
use crate::errors::{EndedEarly, ignores_range};
use crate::{Content, StoreError};

/// The bytes after which a download counts as working again, and gets a new retry period.
const PROGRESS_MIN: u64 = 64 << 10;

/// A download in progress.
pub(super) struct Download {
    store: Arc<dyn Service>,
    retries: Arc<Retries>,
    path: Path,
    /// Which version is read; `None` for the current one.
    version: Option<String>,
    /// The operation, for error messages.
    action: String,
    object: ObjectMeta,
    body: BoxStream<'static, object_store::Result<Bytes>>,
    /// The offset of the body's next byte. It is below `passed` if the store has ignored a range.
    offset: u64,
    /// The number of bytes that were passed on.
    passed: u64,
    failures: Failures,
    /// The value of `passed` at the last failure.
    failed_at: u64,
}

impl Download {
    /// Requests an object. Each error of its content wraps a [`StoreError`].
    pub(super) async fn start(
        store: Arc<dyn Service>,
        retries: Arc<Retries>,
        (path, version): (Path, Option<String>),
        action: String,
    ) -> Result<Content, StoreError> {
        let whole = GetOptions { version: version.clone(), ..GetOptions::default() };
        let request = || store.get_opts(&path, whole.clone());
        let got = retries.send(&action, retries.timeouts.request, request).await?;
        let download = Self {
            store,
            retries,
            path,
            version,
            action,
            object: got.meta.clone(),
            body: got.into_stream(),
            offset: 0,
            passed: 0,
            failures: Failures::default(),
            failed_at: 0,
        };
        let pieces = stream::try_unfold(download, |mut download| async move {
            let piece = download.next().await.map_err(io::Error::other)?;
            Ok(piece.map(|piece| (piece, download)))
        });
        Ok(pieces.fuse().boxed())
    }

    async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        loop {
            let error = match self.body.next().await {
                Some(Ok(mut piece)) => {
                    let known = usize::try_from(self.passed - self.offset).unwrap_or(usize::MAX);
                    self.offset += piece.len() as u64;
                    self.passed = self.passed.max(self.offset);
                    piece.advance(known.min(piece.len()));
                    if piece.is_empty() {
                        continue;
                    }
                    return Ok(Some(piece));
                }
                _ if self.passed == self.object.size => return Ok(None),
                Some(Err(error)) => error,
                None => EndedEarly { announced: self.object.size, sent: self.offset }.into(),
            };
            self.resume(error).await?;
        }
    }

    /// Requests the rest, which must be of the same object.
    async fn resume(&mut self, error: object_store::Error) -> Result<(), StoreError> {
        if self.passed - std::mem::replace(&mut self.failed_at, self.passed) >= PROGRESS_MIN {
            self.failures = Failures::default();
        }
        let Self { store, retries, path, version, action, failures, .. } = self;
        retries.pause(failures, action, error).await?;
        let range = (self.passed > 0).then_some(GetRange::Offset(self.passed));
        let request = || async {
            let whole = GetOptions { version: version.clone(), ..GetOptions::default() };
            let options = GetOptions { range: range.clone(), ..whole.clone() };
            match store.get_opts(path, options).await {
                Err(error) if ignores_range(&error) => store.get_opts(path, whole).await,
                got => got,
            }
        };
        let got = retries.send_after(failures, action, retries.timeouts.request, request).await?;
        if self.passed > 0 && !is_same(&self.object, &got.meta) {
            let (what, why) = (action.clone(), "it was replaced during the download; try again");
            return Err(StoreError::Unavailable { what, why: why.to_owned() });
        }
        (self.object, self.offset) = (got.meta.clone(), got.range.start);
        self.body = got.into_stream();
        Ok(())
    }
}

fn is_same(one: &ObjectMeta, other: &ObjectMeta) -> bool {
    (one.size, &one.e_tag) == (other.size, &other.e_tag)
        && (one.e_tag.is_some() || one.last_modified == other.last_modified)
}
