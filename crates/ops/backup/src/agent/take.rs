//! Takes one snapshot: streams it from the servers to all destinations, verifies it on the way, and publishes it at the end.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::history::{SnapshotHistory, Timeline};
use client::{Client, Consistency, QueryOptions, SnapshotDownload};
use futures::future::join_all;
use futures::stream::{self, StreamExt};
use store::history::RecordedDigest;
use tokio::time::{sleep, timeout};

use super::continuous::Source;
use super::leader_lock::{LeaderLock, NotConfirmed};
use super::{Destination, Settings, StopSignal, VerifyMode, generation, identity};
use crate::digest::digest_with;
use crate::seal::{Recipient, encrypt};
use crate::stores::{Content, Store, StoreError, Upload};
use crate::verifier::StreamVerifier;
use crate::{Branch, ClusterId, HistoryPlace, Name, SnapshotDigest};

/// The timeout of a small request, and of a write for which other destinations wait.
///
/// Agents close a download that isn't read for 5 minutes, which would fail the snapshot at all destinations.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(4 * 60 + 30);

/// The timeout for publishing, for the listing of a rotation, and for a write to the only destination. It equals the
/// stores' own timeouts for these.
pub(super) const LONG_STORE_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How long to wait for a store to abort or publish an upload while the agent is stopping.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Why no snapshot was taken.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum TakeError {
    /// The agent is stopping.
    Stopped,
    /// The lock was lost, so another instance takes over.
    LockLost(String),
    /// An error before publication.
    Failed(String),
    /// An error during publication, so some destinations may have the snapshot.
    MaybePublished(String),
}

/// Why an operation at a destination has failed. Each variant begins with the description of its store.
#[derive(Debug, thiserror::Error)]
pub(super) enum DestinationError {
    #[error("{0}: {1}")]
    Store(String, StoreError),
    #[error("{0}: timeout while examining the snapshots")]
    ExaminationTimedOut(String),
    #[error("{0}: {1}")]
    Conflict(String, crate::Conflict),
    #[error("{store}: {name} has {listed} bytes, but {received} were received")]
    Size { store: String, name: Name, listed: u64, received: u64 },
}

/// A snapshot that was published at one destination at least.
#[derive(Debug)]
pub(super) struct TakenSnapshot {
    pub(super) size: u64,
    /// The metadata and digest of what the servers sent.
    pub(super) received: SnapshotDigest,
    pub(super) origin: SnapshotOrigin,
    /// The result for each destination.
    pub(super) destinations: Vec<Result<(), DestinationError>>,
}

/// The cluster and the history that a snapshot belongs to.
#[derive(Debug)]
pub(super) struct SnapshotOrigin {
    /// The identity of the cluster, if the snapshot contains one.
    pub(super) cluster: Option<ClusterId>,
    /// The cluster's generation, if it is known.
    pub(super) generation: Option<Branch>,
    /// Its place in history, if that is enabled.
    pub(super) history: Option<HistoryPlace>,
    /// The prefixes of the keys that its timeline doesn't record, as far as they are known.
    pub(super) exclude_prefixes: Vec<String>,
    /// The digest of what its timeline records, for the proof of a continuous backup.
    pub(super) recorded: Option<RecordedDigest>,
}

/// The upload to one destination.
struct DestinationUpload {
    store: Arc<dyn Store>,
    /// The upload, or the error that ended it.
    upload: Result<Box<dyn Upload>, DestinationError>,
}

/// The parameters of a snapshot.
pub(super) struct SnapshotRequest<'a> {
    pub(super) client: &'a Client,
    pub(super) settings: &'a Settings,
    pub(super) checking: VerifyMode,
    pub(super) name: Name,
    /// The destinations that get this snapshot.
    pub(super) destinations: &'a [&'a Destination],
    /// The recipients; empty if the snapshot isn't encrypted.
    pub(super) recipients: &'a [Recipient],
}

impl SnapshotRequest<'_> {
    /// Takes the snapshot.
    ///
    /// If the agent is stopped or loses the lock, the uploads are aborted. Once the lock is confirmed, the snapshot may become visible
    /// at some destinations; a stopping agent then waits for the others for a few seconds.
    pub(super) async fn take(
        &self,
        lock: &LeaderLock<'_>,
        stop: StopSignal<'_>,
    ) -> Result<TakenSnapshot, TakeError> {
        let mut uploads = Vec::new();
        let filled = tokio::select! {
            biased;
            () = stop.clone() => Err(TakeError::Stopped),
            loss = lock.lost() => Err(TakeError::LockLost(loss.to_string())),
            filled = self.transfer(lock, &mut uploads) => filled,
        };
        let (size, received, origin) = match filled {
            Ok(filled) => filled,
            Err(error) => {
                abort_all(uploads).await;
                return Err(error);
            }
        };
        let places = tokio::select! {
            biased;
            places = publish_all(uploads) => places,
            () = async {
                stop.await;
                sleep(STOP_TIMEOUT).await;
            } => return Err(TakeError::Stopped),
        };
        if places.iter().all(Result::is_err) {
            return Err(TakeError::MaybePublished(join_errors(&places)));
        }
        Ok(TakenSnapshot { size, received, origin, destinations: places })
    }

    /// Transfers and verifies the snapshot, up to its publication.
    async fn transfer(
        &self,
        lock: &LeaderLock<'_>,
        uploads: &mut Vec<DestinationUpload>,
    ) -> Result<(u64, SnapshotDigest, SnapshotOrigin), TakeError> {
        let download = self.download().await?;
        let history = download.history().map(|SnapshotHistory { origin, cursor }| HistoryPlace {
            timeline: cursor.timeline,
            origin,
            record: cursor.record,
        });
        let timeline = self.timeline(history).await;
        let excluded = timeline.iter().flat_map(|timeline| &timeline.exclude_prefixes);
        let exclude_prefixes = excluded.map(|it| it.to_str_lossy().into_owned()).collect();
        let proved = timeline.filter(|_| self.settings.continuous.is_some());
        let begun = self.destinations.iter().map(|to| begin_upload(to, self.name));
        uploads.extend(join_all(begun).await);

        let key = identity::key(self.settings);
        let digest = move |input: Box<dyn Read + Send>| {
            let mut cluster = None;
            let mut recorded = RecordedDigest::default();
            let received = digest_with(input, identity::finder(&key, &mut cluster), |record| {
                if let Some(timeline) = &proved {
                    recorded.add_validated(record, &timeline.exclude_prefixes);
                }
            });
            (received, cluster, proved.map(|_| recorded))
        };
        let (verifier, archive) =
            StreamVerifier::tee(self.checking, digest, download_stream(download));
        let mut content =
            if self.recipients.is_empty() { archive } else { encrypt(archive, self.recipients) };
        let sent = upload_all(&mut content, uploads).await;
        drop(content);
        let (received, cluster, recorded) = verifier.finish().await;
        // A transfer error also makes the archive invalid, so it is reported first.
        let size = sent?;
        let received = received.map_err(|error| {
            TakeError::Failed(format!("the servers sent an invalid snapshot: {error}"))
        })?;
        let generation = generation::read(self.client, self.settings).await;
        let origin = SnapshotOrigin { cluster, generation, history, exclude_prefixes, recorded };
        match lock.confirm().await {
            Ok(()) => Ok((size, received, origin)),
            Err(NotConfirmed::Lost(error)) => Err(TakeError::LockLost(error)),
            Err(NotConfirmed::Unknown(error)) => Err(TakeError::Failed(format!(
                "the snapshot was not published, since the lock can't be confirmed: {error}"
            ))),
        }
    }

    /// Returns the settings of a snapshot's timeline, unless it has ended already or the servers don't say.
    async fn timeline(&self, place: Option<HistoryPlace>) -> Option<Arc<Timeline>> {
        let (id, source) = (place?.timeline, Source::new(self.client, self.settings));
        for consistency in [Consistency::Stale, Consistency::Leader] {
            match source.status(consistency).await {
                Ok((timeline, _)) if timeline.id == id => return Some(timeline),
                Ok(_) => {}
                Err(error) => tracing::debug!("cannot get the status of history: {error}"),
            }
        }
        None
    }

    async fn download(&self) -> Result<SnapshotDownload, TakeError> {
        let consistency =
            if self.settings.stale { Consistency::Stale } else { Consistency::Leader };
        let options = QueryOptions {
            datacenter: self.settings.datacenter.clone(),
            consistency,
            ..QueryOptions::default()
        };
        let download = self.client.snapshot_save(&options).await;
        download.map_err(|error| {
            let hint = match error {
                client::Error::Unexpected { code: 403, .. } => {
                    "; saving a snapshot requires a management token"
                }
                _ => "",
            };
            TakeError::Failed(format!("cannot get a snapshot from the servers: {error}{hint}"))
        })
    }
}

/// Converts a download to a stream.
fn download_stream(download: SnapshotDownload) -> Content {
    let pieces = stream::try_unfold(download, |mut download| async {
        match download.chunk().await {
            Ok(Some(piece)) => Ok(Some((piece, download))),
            Ok(None) => Ok(None),
            Err(error) => Err(io::Error::other(error.to_string())),
        }
    });
    pieces.boxed()
}

async fn begin_upload(place: &Destination, name: Name) -> DestinationUpload {
    let upload = with_timeout(STORE_TIMEOUT, &place.store, place.store.begin_upload(name)).await;
    DestinationUpload { store: Arc::clone(&place.store), upload }
}

/// Uploads the content to all destinations at the speed of the slowest one, and returns its length.
async fn upload_all(
    content: &mut Content,
    uploads: &mut [DestinationUpload],
) -> Result<u64, TakeError> {
    let mut size = 0;
    loop {
        let remaining = uploads.iter().filter(|destination| destination.upload.is_ok()).count();
        if remaining == 0 {
            return Err(TakeError::Failed(join_errors(uploads.iter().map(|to| &to.upload))));
        }
        let piece = match content.next().await {
            None => return Ok(size),
            Some(Ok(piece)) => piece,
            Some(Err(reason)) => {
                return Err(TakeError::Failed(format!(
                    "the download of the snapshot was interrupted: {reason}"
                )));
            }
        };
        size += piece.len() as u64;
        let time = if remaining == 1 { LONG_STORE_TIMEOUT } else { STORE_TIMEOUT };
        let writes = uploads.iter_mut().map(|to| to.write(piece.clone(), time));
        join_all(writes).await;
    }
}

impl DestinationUpload {
    async fn write(&mut self, piece: Bytes, time: Duration) {
        let Ok(upload) = &mut self.upload else {
            return;
        };
        let written = with_timeout(time, &self.store, upload.write(piece)).await;
        if let Err(error) = written
            && let Ok(upload) = std::mem::replace(&mut self.upload, Err(error))
        {
            // The incomplete upload is useless.
            let _ = timeout(STOP_TIMEOUT, upload.abort()).await;
        }
    }
}

async fn publish_all(uploads: Vec<DestinationUpload>) -> Vec<Result<(), DestinationError>> {
    let publish = |destination: DestinationUpload| async move {
        let upload = destination.upload?;
        with_timeout(LONG_STORE_TIMEOUT, &destination.store, upload.publish()).await
    };
    join_all(uploads.into_iter().map(publish)).await
}

async fn abort_all(uploads: Vec<DestinationUpload>) {
    let uploads = uploads.into_iter().filter_map(|to| to.upload.ok());
    let abandoned = uploads.map(|upload| timeout(STOP_TIMEOUT, upload.abort()));
    join_all(abandoned).await;
}

/// Runs an operation on a store with a timeout, and adds the store to its error.
pub(super) async fn with_timeout<T>(
    time: Duration,
    store: &Arc<dyn Store>,
    work: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, DestinationError> {
    within(time, work).await.map_err(|error| DestinationError::Store(store.describe(), error))
}

/// Runs an operation on a store with a timeout.
pub(super) async fn within<T>(
    time: Duration,
    work: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    timeout(time, work).await.unwrap_or_else(|_| {
        Err(StoreError::Failed {
            what: format!("no response within {time:?}"),
            why: "check whether the store is reachable".to_owned(),
        })
    })
}

/// Joins all errors in one line.
fn join_errors<'a, T: 'a>(
    results: impl IntoIterator<Item = &'a Result<T, DestinationError>>,
) -> String {
    let errors = results.into_iter().filter_map(|result| result.as_ref().err());
    errors.map(ToString::to_string).collect::<Vec<_>>().join("; ")
}
