//! A store in a bucket of any cloud.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, StreamExt, TryStreamExt};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use tokio::time::{sleep, timeout};

use super::errors::{is_batch_server_error, is_unauthenticated, store_error};
use super::parts::{MultipartUploader, Target};
use super::{Content, Store, StoreError, StoredSnapshot, Timeouts, Upload, check_note_size};
use crate::Name;
use crate::name::NOTE_SUFFIX;

/// The prefix of snapshot names.
const NAMES_AFTER: &str = "consul-";

/// How often a page of a listing is requested again, in addition to the retries of each request.
const PAGE_RETRIES_MAX: u32 = 3;

/// The timeout of a complete listing, in case the store's pages never end.
const LIST_TIMEOUT: Duration = Duration::from_secs(900);

/// The maximum number of objects under the prefix.
const OBJECTS_MAX: u32 = 1_000_000;

/// Keeps snapshots as objects under a prefix.
#[derive(Debug, Clone)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    /// The single key of all snapshots, if each one replaces the last.
    static_key: Option<Path>,
    /// The cloud and the bucket, for users.
    description: String,
    timeouts: Timeouts,
}

impl Bucket {
    /// Creates a store for the snapshots under a prefix of a bucket.
    ///
    /// # Errors
    /// [`StoreError::Settings`] if the prefix or the key is invalid.
    pub fn new(
        store: Arc<dyn ObjectStore>,
        prefix: &str,
        only: Option<&str>,
        described: String,
    ) -> Result<Self, StoreError> {
        Ok(Self {
            store,
            prefix: path(prefix.trim_matches('/'))?,
            static_key: only.map(path).transpose()?,
            description: described,
            timeouts: Timeouts::default(),
        })
    }

    /// Uses this key for every name.
    pub(super) fn with_static_key(mut self, key: &str) -> Result<Self, StoreError> {
        self.static_key = Some(path(key)?);
        Ok(self)
    }

    fn key(&self, name: Name) -> Path {
        match &self.static_key {
            Some(only) => only.clone(),
            None => self.prefix.clone().join(name.to_string()),
        }
    }

    fn note_key(&self, name: Name) -> Path {
        Path::from(format!("{}{NOTE_SUFFIX}", self.key(name)))
    }

    fn action(&self, what: &str) -> String {
        format!("cannot {what} ({})", self.description)
    }

    /// Replaces the default timeouts.
    #[must_use]
    pub fn with_timeouts(mut self, timeouts: Timeouts) -> Self {
        self.timeouts = timeouts;
        self
    }

    async fn list_all(&self) -> Result<Vec<StoredSnapshot>, StoreError> {
        if self.static_key.is_some() {
            return Ok(Vec::new());
        }
        let what = self.action("list the snapshots");
        let mut listed = Listing::default();
        let list = async {
            // Starts the listing at the prefix of snapshot names.
            let mut after = self.prefix.clone().join(NAMES_AFTER);
            let mut failures = 0;
            loop {
                let mut pages = self.store.list_with_offset(Some(&self.prefix), &after);
                let reason = loop {
                    let longest = self.timeouts.request;
                    match timeout(longest, pages.try_next()).await {
                        Ok(Ok(None)) => return Ok(()),
                        Ok(Ok(Some(object))) => {
                            listed.add(&object, &self.prefix, &what)?;
                            if object.location > after {
                                after = object.location;
                                failures = 0;
                            }
                        }
                        Ok(Err(reason)) => break reason,
                        Err(_) => return Err(StoreError::failed(&what, TimedOut(longest))),
                    }
                };
                // Continues after the last object that was listed.
                failures += 1;
                if failures > PAGE_RETRIES_MAX
                    || !(is_interrupted(&reason) || is_unauthenticated(&reason))
                {
                    return Err(store_error(what.clone(), reason));
                }
            }
        };
        match timeout(LIST_TIMEOUT, list).await {
            Ok(done) => done?,
            Err(_) => return Err(StoreError::failed(what, TimedOut(LIST_TIMEOUT))),
        }
        Ok(listed.into_snapshots())
    }

    async fn open(&self, name: Name) -> Result<Content, StoreError> {
        let key = self.key(name);
        let what = self.action(&format!("read {key}"));
        let longest = self.timeouts.request;
        let got = request_with_reauth(&what, longest, || self.store.get(&key)).await?;
        let size = got.meta.size;
        let state = Some((got.into_stream(), 0));
        Ok(stream::unfold(state, move |state| {
            let what = what.clone();
            async move {
                let (mut pieces, read) = state?;
                match with_time_limit(&what, longest, pieces.try_next()).await {
                    Ok(Some(piece)) => {
                        let read = read + piece.len() as u64;
                        Some((Ok(piece), Some((pieces, read))))
                    }
                    Ok(None) if read == size => None,
                    Ok(None) => {
                        let reason =
                            format!("{what}: the store announced {size} bytes and sent {read}");
                        Some((Err(io::Error::other(reason)), None))
                    }
                    Err(reason) => Some((Err(io::Error::other(reason)), None)),
                }
            }
        })
        .fuse()
        .boxed())
    }

    async fn put_note(&self, name: Name, note: Bytes) -> Result<(), StoreError> {
        let key = self.note_key(name);
        let what = || self.action(&format!("write {key}"));
        check_note_size(what, note.len() as u64)?;
        let put = || self.store.put(&key, note.clone().into());
        request_with_reauth(&what(), self.timeouts.request, put).await.map(|_| ())
    }

    async fn get_note(&self, name: Name) -> Result<Option<Bytes>, StoreError> {
        let key = self.note_key(name);
        let what = || self.action(&format!("read {key}"));
        let got = match request_with_reauth(&what(), self.timeouts.request, || self.store.get(&key))
            .await
        {
            Ok(got) => got,
            Err(StoreError::NotFound(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        check_note_size(what, got.meta.size)?;
        // The announced size may be wrong, so the limit is checked while reading.
        let mut note = BytesMut::new();
        let mut pieces = got.into_stream();
        while let Some(piece) =
            with_time_limit(&what(), self.timeouts.request, pieces.try_next()).await?
        {
            check_note_size(what, (note.len() + piece.len()) as u64)?;
            note.extend_from_slice(&piece);
        }
        Ok(Some(note.freeze()))
    }

    async fn delete_one(&self, key: &Path, what: &str) -> Result<(), StoreError> {
        // The library panics if Azure's response is about other objects than the requested ones.
        let request = || async {
            let request = AssertUnwindSafe(self.store.delete(key)).catch_unwind();
            request.await.unwrap_or_else(|_| {
                Err(object_store::Error::Generic {
                    store: "bucket",
                    source: "the response is about other objects than the requested one".into(),
                })
            })
        };
        request_with_reauth(what, self.timeouts.request, request).await
    }

    /// The note is removed first: a snapshot without a note is found again by the next rotation, a note without a snapshot isn't.
    /// If the snapshot can't be removed, because of a legal hold or a retention policy, its note is restored.
    async fn delete(&self, name: Name) -> Result<(), StoreError> {
        let note = self.get_note(name).await.ok().flatten();
        for key in [self.note_key(name), self.key(name)] {
            let what = self.action(&format!("remove {key}"));
            match self.delete_one(&key, &what).await {
                Ok(()) | Err(StoreError::NotFound(_)) => {}
                Err(error) => {
                    if let Some(note) = note
                        && let Err(error) = self.put_note(name, note).await
                    {
                        tracing::warn!(
                            "Cannot restore the note of a snapshot that could not be removed: {error}"
                        );
                    }
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

fn path(text: &str) -> Result<Path, StoreError> {
    Path::parse(text)
        .map_err(|error| StoreError::Settings(format!("invalid key {text:?}: {error}")))
}

/// The results of a listing so far. A store may list an object twice.
#[derive(Debug, Default)]
struct Listing {
    snapshots: BTreeMap<Name, StoredSnapshot>,
    notes: BTreeSet<Name>,
    count: u32,
}

impl Listing {
    fn add(&mut self, object: &ObjectMeta, prefix: &Path, what: &str) -> Result<(), StoreError> {
        self.count += 1;
        if self.count > OBJECTS_MAX {
            let reason = format!(
                "there are more than {OBJECTS_MAX} objects; use a separate prefix for snapshots"
            );
            return Err(StoreError::Settings(format!("{what}: {reason}")));
        }
        let is_direct = object.location.prefix_matches(prefix)
            && object.location.parts_count() == prefix.parts_count() + 1;
        let Some(file_name) = object.location.filename().filter(|_| is_direct) else {
            return Ok(());
        };
        self.notes.extend(Name::from_note_name(file_name));
        if let Ok(name) = file_name.parse() {
            let stored = StoredSnapshot {
                name,
                size: object.size,
                modified_at: SystemTime::from(object.last_modified),
                has_note: false,
            };
            self.snapshots.insert(name, stored);
        }
        Ok(())
    }

    fn into_snapshots(self) -> Vec<StoredSnapshot> {
        let Self { snapshots, notes, .. } = self;
        let noted = |stored: StoredSnapshot| StoredSnapshot {
            has_note: notes.contains(&stored.name),
            ..stored
        };
        snapshots.into_values().map(noted).collect()
    }
}

impl Store for Bucket {
    fn describe(&self) -> String {
        self.description.clone()
    }

    fn has_static_name(&self) -> bool {
        self.static_key.is_some()
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<StoredSnapshot>, StoreError>> {
        Box::pin(self.list_all())
    }

    fn begin_upload(&self, name: Name) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        let target = Target {
            store: Arc::clone(&self.store),
            action: self.action(&format!("write {}", self.key(name))),
            key: self.key(name),
            is_new: self.static_key.is_none(),
        };
        let upload: Box<dyn Upload> = Box::new(MultipartUploader::new(target, self.timeouts));
        Box::pin(async { Ok(upload) })
    }

    fn get(&self, name: Name) -> BoxFuture<'_, Result<Content, StoreError>> {
        Box::pin(self.open(name))
    }

    fn write_note(&self, name: Name, note: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.put_note(name, note))
    }

    fn read_note(&self, name: Name) -> BoxFuture<'_, Result<Option<Bytes>, StoreError>> {
        Box::pin(self.get_note(name))
    }

    fn remove(&self, name: Name) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.delete(name))
    }
}

/// Sends a request with a time limit that includes retries.
pub(super) async fn with_time_limit<T>(
    what: &str,
    time_limit: Duration,
    request: impl Future<Output = object_store::Result<T>>,
) -> Result<T, StoreError> {
    match timeout(time_limit, request).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(reason)) => Err(store_error(what.to_owned(), reason)),
        Err(_) => Err(StoreError::failed(what, TimedOut(time_limit))),
    }
}

/// Like [`with_time_limit`], and sends the request again if the store reports that the credentials have expired, or a
/// server error inside a batch.
///
/// The library signs a request only once, whatever the number of retries, so only a new request has new credentials.
pub(super) async fn request_with_reauth<T, F>(
    what: &str,
    time_limit: Duration,
    mut request: impl FnMut() -> F,
) -> Result<T, StoreError>
where
    F: Future<Output = object_store::Result<T>>,
{
    let tries = async {
        for pause in REAUTH_DELAYS {
            match request().await {
                Err(reason) if is_unauthenticated(&reason) || is_batch_server_error(&reason) => {
                    sleep(pause).await
                }
                done => return done,
            }
        }
        request().await
    };
    with_time_limit(what, time_limit, tries).await
}

/// The delays before a request is signed again.
pub(super) const REAUTH_DELAYS: [Duration; 2] =
    [Duration::from_millis(200), Duration::from_secs(2)];

/// Returns whether the response was cut off, which the library doesn't retry.
fn is_interrupted(reason: &object_store::Error) -> bool {
    let mut below: Option<&(dyn Error + 'static)> = Some(reason);
    while let Some(inner) = below {
        if let Some(reason) = inner.downcast_ref::<HttpError>() {
            return reason.kind() == HttpErrorKind::Interrupted;
        }
        below = inner.source();
    }
    false
}

#[derive(Debug, thiserror::Error)]
#[error("the store didn't finish within {0:?}")]
struct TimedOut(Duration);
