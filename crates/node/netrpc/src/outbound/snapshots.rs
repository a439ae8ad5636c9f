//! Snapshots from and to a HashiCorp server.

use std::time::Duration;

use model::Error;
use rpc::{
    ByteStream, CallError, MaybeTlsStream, Meta, RestoreOptions, RestoreSummary, SaveOptions,
    ServerAddress, SnapshotStream,
};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::errors;
use super::pool::Pool;
use crate::connection_error::ConnectionError;
use crate::reader::{self, Reader};
use crate::snapshot::{self, RESTORE, SAVE, SnapshotRequest};

/// How long a server may take to write or to apply a snapshot. It sends nothing meanwhile.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(900);

pub(crate) async fn save(
    pool: &Pool,
    server: &ServerAddress,
    options: SaveOptions,
) -> Result<SnapshotStream, CallError> {
    let SaveOptions { token, datacenter, stale, source: _ } = options;
    let request = SnapshotRequest { datacenter, token, stale, operation: SAVE };
    let stream = send_request(pool, server, request).await?;
    let (meta, mut input) = receive_response(server, stream).await?;
    let (sender, archive) = rpc::byte_stream();
    pool.spawn(async move { snapshot::receive_archive(&mut input, sender.require_finish()).await });
    Ok(SnapshotStream { meta, history: None, archive })
}

pub(crate) async fn restore(
    pool: &Pool,
    server: &ServerAddress,
    options: RestoreOptions,
    mut archive: ByteStream,
) -> Result<RestoreSummary, CallError> {
    let RestoreOptions {
        token,
        datacenter,
        part,
        dry_run,
        source: _,
        keeps_deleted_tokens,
        takeover,
        // HashiCorp's servers restore any snapshot, with all of its tokens.
        foreign: _,
        revives_deleted_tokens: _,
        // HashiCorp's servers keep nothing.
        no_undo: _,
    } = options;
    if takeover.is_some() {
        return Err(errors::unsupported(server, "takeovers"));
    }
    if keeps_deleted_tokens {
        return Err(errors::unsupported(server, "restores that keep tokens deleted"));
    }
    if part.is_some() || dry_run {
        return Err(errors::unsupported(server, "partial restores and dry runs"));
    }
    let request = SnapshotRequest { datacenter, token, stale: false, operation: RESTORE };
    let mut stream = send_request(pool, server, request).await?;
    while let Some(chunk) = archive.next().await {
        // The server rejects a truncated archive.
        let chunk = chunk.map_err(|error| errors::failed(Error::Invalid(error.0)))?;
        if reader::write(&mut stream, &chunk).await.is_err() {
            // It may have sent its reason before it closed the connection.
            break;
        }
    }
    receive_response(server, stream).await.map(|_| RestoreSummary::default())
}

async fn send_request(
    pool: &Pool,
    server: &ServerAddress,
    mut request: SnapshotRequest,
) -> Result<MaybeTlsStream, CallError> {
    if request.datacenter.is_empty() {
        request.datacenter = server.datacenter.as_str().into();
    }
    let not_sent = |error: ConnectionError| CallError::not_sent(error.to_string());
    let mut stream = pool.dial_snapshot(server).await.map_err(not_sent)?;
    reader::write(&mut stream, &request.encode()).await.map_err(not_sent)?;
    Ok(stream)
}

/// Ends the upload, which a server that forwards the request waits for even if it is empty.
async fn receive_response(
    server: &ServerAddress,
    mut stream: MaybeTlsStream,
) -> Result<(Meta, Reader<MaybeTlsStream>), CallError> {
    let exchange = async {
        let _ = stream.shutdown().await;
        let mut input = Reader::new(stream, &[]);
        input.message(snapshot::splitter(), None).await.map(|message| (message, input))
    };
    let received = timeout(RESPONSE_TIMEOUT, exchange).await;
    let received = received
        .unwrap_or_else(|_| Err(ConnectionError::Ended("timed out waiting for the server")));
    let (message, input) =
        received.map_err(|error| CallError::outcome_unknown(error.to_string()))?;
    let response = snapshot::decode_response(&message).map_err(errors::invalid_response)?;
    Ok((response.map_err(|text| errors::from_text(server, &text))?, input))
}
