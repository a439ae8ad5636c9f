//! A connection that saves or restores one snapshot.

use std::time::Duration;

use model::Error;
use rpc::{Meta, RestoreOptions, SaveOptions, SnapshotStream, Source};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;

use super::{FIRST_REQUEST_TIMEOUT, StateAccess};
use crate::codec::error_text;
use crate::connection_error::ConnectionError;
use crate::reader::{self, Reader};
use crate::snapshot::{self, RESTORE, SAVE, SnapshotRequest};

/// How long the rest of a refused upload is discarded. Its sender reads the error only after it has sent everything.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a connection until it ends, and returns the reason. `received` is its first byte.
pub(super) async fn serve(
    io: impl AsyncRead + AsyncWrite,
    received: Option<u8>,
    state: StateAccess,
) -> String {
    let (input, mut output) = tokio::io::split(io);
    let mut input = Reader::new(input, received.as_slice());
    if let Err(reason) = run(&mut input, &mut output, &state).await {
        return reason.to_string();
    }
    let close = async {
        let _ = output.shutdown().await;
        while let Ok(Some(_)) = input.chunk().await {}
    };
    let _ = timeout(DRAIN_TIMEOUT, close).await;
    "snapshot request answered".to_owned()
}

async fn run(
    input: &mut Reader<impl AsyncRead + Unpin>,
    output: &mut (impl AsyncWrite + Unpin),
    state: &StateAccess,
) -> Result<(), ConnectionError> {
    let message = input.message(snapshot::splitter(), Some(state.admission.reserve_partial()));
    let message =
        timeout(FIRST_REQUEST_TIMEOUT, message).await.map_err(|_| ConnectionError::Idle)??;
    let request = SnapshotRequest::decode(&message).map_err(ConnectionError::invalid_data)?;
    let permit = state.check_released().and_then(|()| state.admission.admit(message.len(), false));
    let result = match &permit {
        Ok(_) => execute(request, input, state).await,
        Err(error) => Err(error.clone()),
    };
    let saved = match result {
        Ok(saved) => saved,
        Err(error) => {
            let response = snapshot::encode_response(Err(&error_text(&error)));
            return reader::write(output, &response).await;
        }
    };
    let meta = saved.as_ref().map_or_else(Meta::default, |saved| saved.meta);
    reader::write(output, &snapshot::encode_response(Ok(meta))).await?;
    if let Some(SnapshotStream { mut archive, .. }) = saved {
        while let Some(chunk) = archive.next().await {
            reader::write(output, &chunk.map_err(|error| ConnectionError::Reported(error.0))?)
                .await?;
        }
    }
    Ok(())
}

/// Runs the request, and returns the snapshot of a save.
async fn execute(
    request: SnapshotRequest,
    input: &mut Reader<impl AsyncRead + Unpin>,
    state: &StateAccess,
) -> Result<Option<SnapshotStream>, Error> {
    let SnapshotRequest { datacenter, token, stale, operation } = request;
    match operation {
        SAVE => {
            let save = state.cluster.save(SaveOptions { token, datacenter, stale, source: None });
            rpc::with_source(Source::Address(state.caller), save).await.map(Some)
        }
        RESTORE if stale => Err(Error::invalid("stale not allowed for restore")),
        RESTORE => {
            let source = Some(Source::Address(state.caller));
            let options = RestoreOptions { token, datacenter, source, ..RestoreOptions::default() };
            let (sender, archive) = rpc::byte_stream();
            let upload = async {
                snapshot::receive_archive(input, sender.require_finish()).await;
                std::future::pending().await
            };
            tokio::select! {
                restored = state.cluster.restore(options, archive) => restored.map(|_| None),
                never = upload => never,
            }
        }
        _ => Err(Error::invalid(format!("unrecognized snapshot op {operation}"))),
    }
}
