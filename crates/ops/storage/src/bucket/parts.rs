//! Multipart uploads.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{MultipartId, ObjectMeta, ObjectStoreExt};

use super::Service;
use super::retry::Retries;
use crate::{KeyKind, StoreError, Upload};

const MIB: usize = 1 << 20;

/// The sizes of parts: how many parts have each size, in order.
///
/// The size of a snapshot isn't known in advance, and S3 and Google Cloud Storage accept 10,000 parts, each but the last one with
/// at least 5 MiB (<https://docs.aws.amazon.com/AmazonS3/latest/userguide/qfacts.html>,
/// <https://cloud.google.com/storage/quotas#requests>). So the parts grow during the upload. Cloudflare R2 requires parts of
/// equal size (<https://developers.cloudflare.com/r2/objects/multipart-objects/>), so they don't grow before 39 GiB.
const PART_SIZES: [(usize, usize); 3] = [(5_000, 8 * MIB), (2_500, 32 * MIB), (2_499, 128 * MIB)];

/// The maximum number of parts in flight. Together with the part that is being filled they limit the memory use.
const PARTS_IN_FLIGHT_MAX: usize = 2;

/// Returns the size of a part by its number from 0; `None` beyond the last one.
fn part_size(number: usize) -> Option<usize> {
    let mut before = 0;
    PART_SIZES.into_iter().find_map(|(count, size)| {
        before += count;
        (number < before).then_some(size)
    })
}

/// Checks the size of an upload to a bucket, for callers that know it in advance.
///
/// # Errors
/// [`StoreError::Failed`] if it exceeds the maximum size of a multipart upload.
pub fn check_upload_size(size: u64) -> Result<(), StoreError> {
    let max: u64 = PART_SIZES.into_iter().map(|(count, each)| count as u64 * each as u64).sum();
    if size > max {
        return Err(too_large("cannot upload the snapshot", max));
    }
    Ok(())
}

fn too_large(action: &str, max: u64) -> StoreError {
    let reason = format!("it exceeds {} GiB, the maximum size of a multipart upload", max >> 30);
    StoreError::failed(action, reason)
}

/// The target of an upload.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) store: Arc<dyn Service>,
    pub(super) retries: Arc<Retries>,
    pub(super) key: Path,
    pub(super) kind: KeyKind,
    /// The operation, for error messages.
    pub(super) action: String,
}

impl Target {
    async fn send<T, F>(&self, request: impl FnMut() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        self.retries.send(&self.action, self.retries.timeouts.request, request).await
    }

    /// Sends a request that has a part, or joins the parts.
    async fn send_large<T, F>(&self, request: impl FnMut() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        self.retries.send(&self.action, self.retries.timeouts.part, request).await
    }

    async fn head(&self) -> Result<ObjectMeta, StoreError> {
        self.send(|| self.store.head(&self.key)).await
    }

    async fn put_part(self, upload: MultipartId, number: usize, part: Bytes) -> SentPart {
        let put = || self.store.put_part(&self.key, &upload, number, part.clone().into());
        Ok((number, self.send_large(put).await?))
    }

    /// Removes an incomplete object; returns a text for the error message if that fails.
    async fn remove(&self) -> String {
        match self.send(|| self.store.delete(&self.key)).await {
            Ok(()) => String::new(),
            Err(error) => format!("; the incomplete object can't be removed: {error}"),
        }
    }
}

/// The number of a part, and the id that the store has given it.
type SentPart = Result<(usize, PartId), StoreError>;

/// An upload in parts. The object becomes visible with the last request, which joins them.
pub(super) struct MultipartUploader {
    to: Target,
    buffer: BytesMut,
    /// Created with the first full part; a smaller object is sent in one request.
    upload: Option<MultipartId>,
    in_flight: FuturesUnordered<BoxFuture<'static, SentPart>>,
    /// The parts that the store has, by number.
    stored: BTreeMap<usize, PartId>,
    /// The number of parts sent so far.
    parts_sent: usize,
    bytes_sent: u64,
}

impl std::fmt::Debug for MultipartUploader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Parts")
            .field("key", &self.to.key)
            .field("on_their_way", &self.in_flight.len())
            .finish_non_exhaustive()
    }
}

impl MultipartUploader {
    pub(super) fn new(to: Target) -> Self {
        Self {
            to,
            buffer: BytesMut::new(),
            upload: None,
            in_flight: FuturesUnordered::new(),
            stored: BTreeMap::new(),
            parts_sent: 0,
            bytes_sent: 0,
        }
    }

    async fn append(&mut self, mut bytes: Bytes) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            let size = self.next_size()?;
            let room = size - self.buffer.len();
            // Allocated whole, and after the previous part was sent: the allocator keeps freed buffers for a while.
            self.buffer.reserve(room);
            self.buffer.extend_from_slice(&bytes.split_to(room.min(bytes.len())));
            if self.buffer.len() == size {
                let part = std::mem::take(&mut self.buffer);
                self.send(part.freeze()).await?;
            }
        }
        Ok(())
    }

    fn next_size(&self) -> Result<usize, StoreError> {
        part_size(self.parts_sent).ok_or_else(|| too_large(&self.to.action, self.bytes_sent))
    }

    async fn send(&mut self, part: Bytes) -> Result<(), StoreError> {
        let to = &self.to;
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => to.send(|| to.store.create_multipart(&to.key)).await?,
        };
        self.bytes_sent += part.len() as u64;
        let sent = self.to.clone().put_part(upload.clone(), self.parts_sent, part);
        self.in_flight.push(Box::pin(sent));
        self.parts_sent += 1;
        self.upload = Some(upload);
        self.wait_until_in_flight(PARTS_IN_FLIGHT_MAX - 1).await
    }

    /// Waits until at most this many parts are in flight.
    async fn wait_until_in_flight(&mut self, count: usize) -> Result<(), StoreError> {
        while self.in_flight.len() > count
            && let Some(sent) = self.in_flight.next().await
        {
            self.stored.extend([sent?]);
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), StoreError> {
        let rest = std::mem::take(&mut self.buffer).freeze();
        if self.upload.is_none() {
            self.bytes_sent = rest.len() as u64;
            let to = &self.to;
            return to.send_large(|| to.store.put(&to.key, rest.clone().into())).await.map(drop);
        }
        if !rest.is_empty() {
            self.send(rest).await?;
        }
        self.wait_until_in_flight(0).await?;
        let (to, Some(upload)) = (&self.to, &self.upload) else {
            return Ok(());
        };
        if self.stored.len() < self.parts_sent {
            return Err(StoreError::failed(&to.action, "an earlier part has failed"));
        }
        let parts = Vec::from_iter(self.stored.values().cloned());
        // "Processing of a CompleteMultipartUpload request could take several minutes to finalize."
        // <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CompleteMultipartUpload.html>
        to.send_large(|| to.store.complete_multipart(&to.key, upload, parts.clone())).await?;
        self.upload = None;
        Ok(())
    }

    async fn abort_upload(&mut self) {
        self.in_flight.clear();
        let to = &self.to;
        if let Some(upload) = self.upload.take()
            && let Err(error) = to.send(|| to.store.abort_multipart(&to.key, &upload)).await
        {
            // An incomplete upload never becomes visible. A lifecycle rule of the bucket can remove its parts.
            tracing::warn!("cannot abort an incomplete multipart upload: {error}");
        }
    }

    /// Completes the upload and checks the resulting object.
    async fn complete_and_check(&mut self) -> Result<(), StoreError> {
        let is_new = self.to.kind != KeyKind::Reused;
        let before = match is_new {
            true => PreviousObject::None,
            false => match self.to.head().await {
                Ok(object) => PreviousObject::Object(object),
                Err(StoreError::NotFound(_)) => PreviousObject::None,
                Err(_) => PreviousObject::Unknown,
            },
        };
        let published = self.finish().await;
        if published.is_err() {
            self.abort_upload().await;
        } else if self.to.kind == KeyKind::Repeatable && self.parts_sent == 0 {
            return Ok(());
        }
        let shown = self.to.head().await;
        match (published, shown) {
            (Ok(()), Ok(shown)) if shown.size != self.bytes_sent => {
                let left = match is_new {
                    true => self.to.remove().await,
                    false => String::new(),
                };
                let (sent, has) = (self.bytes_sent, shown.size);
                let reason = format!("{sent} bytes were sent, but the store has {has}{left}");
                Err(StoreError::failed(&self.to.action, reason))
            }
            // The credentials may permit writing but not reading.
            (Ok(()), _) => Ok(()),
            // Only the response was lost: the complete object is there.
            (Err(_), Ok(shown))
                if shown.size == self.bytes_sent && before.is_replaced_by(&shown) =>
            {
                Ok(())
            }
            (Err(reason), _) => Err(reason),
        }
    }
}

impl Upload for MultipartUploader {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.append(bytes))
    }

    fn publish(mut self: Box<Self>) -> BoxFuture<'static, Result<(), StoreError>> {
        Box::pin(async move { self.complete_and_check().await })
    }

    fn abort(mut self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move { self.abort_upload().await })
    }
}

/// The object that had the key before the upload was completed.
enum PreviousObject {
    None,
    Object(ObjectMeta),
    /// The store denied the request.
    Unknown,
}

impl PreviousObject {
    /// Returns whether the current object is a different one.
    fn is_replaced_by(&self, shown: &ObjectMeta) -> bool {
        match self {
            Self::None => true,
            Self::Object(before) => {
                before.e_tag != shown.e_tag || before.last_modified != shown.last_modified
            }
            Self::Unknown => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_sizes_grow_to_stay_within_the_part_limit() {
        let sizes: Vec<usize> = (0..).map_while(part_size).collect();
        assert_eq!(sizes.len(), 9_999);
        assert!(sizes.is_sorted() && sizes[0] == 8 * MIB);
        let whole: u64 = sizes.iter().map(|size| *size as u64).sum();
        assert_eq!(whole >> 30, 429);
        check_upload_size(whole).unwrap();
        let error = check_upload_size(whole + 1).unwrap_err().to_string();
        assert!(error.contains("it exceeds 429 GiB"), "{error}");
    }
}
