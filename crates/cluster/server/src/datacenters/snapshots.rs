//! Snapshots from and to another datacenter.

use std::sync::Arc;

use model::Error;
use rpc::{
    ByteStream, CallError, CheckedSender, Hop, RestoreOptions, RestoreSummary, SaveOptions,
    ServerError, SnapshotStream, StreamError, byte_stream,
};

use super::Datacenters;
use super::forward::WanRequest;
use super::path::{DemandGuard, Path};

impl Datacenters {
    /// Takes a snapshot in the datacenter of the options.
    pub(crate) async fn save(
        &self,
        hop: Hop,
        options: &SaveOptions,
    ) -> Result<SnapshotStream, ServerError> {
        let mut routing = WanRequest::new(self, hop, &options.datacenter, !options.stale)?;
        loop {
            let (path, demand) = routing.next_path().await.map_err(snapshot_error)?;
            match path
                .unless_silent(self.local.rpc.save(&path.server, Hop::Wan, options.clone()))
                .await
            {
                Ok(SnapshotStream { meta, history, archive: source }) => {
                    let (sender, archive) = byte_stream();
                    self.spawn(relay(source, sender.require_finish(), path, demand));
                    return Ok(SnapshotStream { meta, history, archive });
                }
                Err(error) => routing.failed(&path, error).map_err(snapshot_error)?,
            }
        }
    }

    /// Restores a snapshot in the datacenter of the options. The archive can be read only once, so
    /// there is no second attempt.
    pub(crate) async fn restore(
        &self,
        hop: Hop,
        options: &RestoreOptions,
        archive: ByteStream,
    ) -> Result<RestoreSummary, ServerError> {
        let mut routing = WanRequest::new(self, hop, &options.datacenter, true)?;
        let (path, _demand) = routing.next_path().await.map_err(snapshot_error)?;
        let call = self.local.rpc.restore(&path.server, Hop::Wan, options.clone(), archive);
        path.unless_silent(call).await.map_err(|error| {
        let error = match error {
            CallError::Server(ServerError::Failed(error)) => error,
            CallError::Server(ServerError::NotLeader) => Error::NoLeader,
            CallError::NotSent(reason) => Error::Unavailable(format!("{reason}; nothing was changed")),
            CallError::OutcomeUnknown(reason) if options.dry_run => reason,
            CallError::OutcomeUnknown(reason) => Error::Unavailable(format!(
                "lost the connection to the datacenter during the restore ({reason}): it was applied completely or not at all; it is safe to retry"
            )),
        };
        snapshot_error(error.into_remote())
    })
    }
}

/// Passes a snapshot on, and ends it with an error if the path falls silent.
async fn relay(
    mut source: ByteStream,
    sender: CheckedSender,
    path: Arc<Path>,
    _demand: DemandGuard,
) {
    loop {
        let chunk = match path.unless_silent(async { Ok(source.next().await) }).await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => break,
            Err(error) => Err(StreamError(error.to_string())),
        };
        let is_last = chunk.is_err();
        if !sender.send(chunk).await || is_last {
            break;
        }
    }
    sender.finish();
}

fn snapshot_error(error: Error) -> ServerError {
    ServerError::Failed(error.for_snapshot())
}
