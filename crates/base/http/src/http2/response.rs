//! Responses of HTTP/2. A body is sent piece by piece, as the client takes it.

use std::future::poll_fn;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::header::{HeaderName, HeaderValue};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::response::{ResponseHead, ResponseOptions};
use crate::{Config, LOG_TARGET, Response, ResponseBody, scratch};

/// The bytes that a client has to accept within the timeout.
const PIECE_BYTES: usize = 64 << 10;

/// The headers that HTTP/2 forbids (RFC 9113, section 8.2.2).
const CONNECTION_HEADERS: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// Sends a response. If the client is too slow or the body fails, it resets the stream, so that the client detects the truncation.
pub(super) async fn send(
    mut respond: SendResponse<Bytes>,
    response: Response,
    head_only: bool,
    config: &Config,
) {
    let limit = if response.is_download { config.download_timeout } else { config.write_timeout };
    let Some((mut stream, body)) = send_head(&mut respond, response, head_only) else { return };
    if let Err(reason) = send_body(&mut stream, body, limit).await {
        stream.send_reset(reason);
    }
}

/// Queues a short refusal without waiting. Until it is sent, its stream counts towards the limit of the connection.
pub(super) fn send_at_once(mut respond: SendResponse<Bytes>, refusal: Response, head_only: bool) {
    if let Some((mut stream, ResponseBody::Full(text))) =
        send_head(&mut respond, refusal, head_only)
    {
        // An error means that the client has reset the stream.
        let _ = stream.send_data(text, true);
    }
}

/// Queues the head. Returns the body with its stream, unless there is none or the client has reset the stream.
fn send_head(
    respond: &mut SendResponse<Bytes>,
    response: Response,
    head_only: bool,
) -> Option<(SendStream<Bytes>, ResponseBody)> {
    let status = response.status;
    let (head, body) = response.into_parts();
    let is_empty = matches!(&body, ResponseBody::Full(bytes) if bytes.is_empty());
    let is_complete = head_only || is_empty || head.is_bodiless();
    let mut converted = http::Response::new(());
    *converted.status_mut() = status;
    *converted.headers_mut() = headers(&head);
    let stream = respond.send_response(converted, is_complete).ok()?;
    (!is_complete).then_some((stream, body))
}

/// Returns the headers that the response has in HTTP/1.1, as far as HTTP/2 allows them.
fn headers(head: &ResponseHead) -> http::HeaderMap {
    scratch::with_write(|text| {
        head.render(ResponseOptions { is_http11: true, head_only: false, keep_alive: true }, text);
        let after_status_line = text.split(|byte| *byte == b'\n').skip(1);
        let valid = after_status_line.filter_map(|line| {
            let colon = memchr::memchr(b':', line)?;
            let name = HeaderName::from_bytes(&line[..colon]).ok()?;
            Some((name, HeaderValue::from_bytes(line[colon + 1..].trim_ascii()).ok()?))
        });
        valid.filter(|(name, _)| !CONNECTION_HEADERS.contains(&name.as_str())).collect()
    })
}

async fn send_body(
    stream: &mut SendStream<Bytes>,
    body: ResponseBody,
    limit: Duration,
) -> Result<(), Reason> {
    let mut chunks = match body {
        ResponseBody::Full(bytes) => return send_chunk(stream, bytes, true, limit).await,
        ResponseBody::Stream(chunks) => chunks,
    };
    loop {
        let chunk = tokio::select! {
            biased;
            _ = poll_fn(|cx| stream.poll_reset(cx)) => return Err(Reason::CANCEL),
            chunk = chunks.next() => chunk,
        };
        match chunk {
            Some(Ok(chunk)) => send_chunk(stream, chunk, false, limit).await?,
            Some(Err(error)) => {
                tracing::warn!(target: LOG_TARGET, "response truncated: {error}");
                return Err(Reason::INTERNAL_ERROR);
            }
            None => return stream.send_data(Bytes::new(), true).map_err(|_| Reason::CANCEL),
        }
    }
}

/// Sends a chunk, and waits until it has left the queue of `h2`, which has no limit.
async fn send_chunk(
    stream: &mut SendStream<Bytes>,
    mut chunk: Bytes,
    is_last: bool,
    limit: Duration,
) -> Result<(), Reason> {
    while !chunk.is_empty() {
        let (sender, dropped) = oneshot::channel();
        let piece = Piece { bytes: chunk.split_to(chunk.len().min(PIECE_BYTES)), _sender: sender };
        let ends = is_last && chunk.is_empty();
        stream.send_data(Bytes::from_owner(piece), ends).map_err(|_| Reason::CANCEL)?;
        if timeout(limit, dropped).await.is_err() {
            return Err(Reason::CANCEL);
        }
    }
    Ok(())
}

/// Bytes that report when `h2` drops them: after it has written them, or when their stream has ended.
struct Piece {
    bytes: Bytes,
    _sender: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
