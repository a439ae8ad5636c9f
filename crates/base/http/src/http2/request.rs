//! Requests of HTTP/2. Their heads pass the parser of HTTP/1.1, so that handlers get the same guarantees.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use http::header::HOST;
use tokio::time::timeout;

use super::STREAM_WINDOW;
use crate::framing::Framing;
use crate::head::{self, RequestError};
use crate::{Body, BodyError, Config, Request};

/// What a stream counts for without its head and body: its task, its state in `h2`, and the future of its response.
const STREAM_BYTES: usize = 4 << 10;

/// A request, and what its connection has to know of it.
pub(super) struct Received {
    pub(super) request: Request,
    /// The memory that the client can occupy with it.
    pub(super) bytes: usize,
    pub(super) expects_continue: bool,
}

pub(super) fn convert(
    request: http::Request<RecvStream>,
    peer: SocketAddr,
    config: &Config,
) -> Result<Received, RequestError> {
    let (parts, stream) = request.into_parts();
    // No part can contain a line break: `h2` resets such a stream.
    let target = parts.uri.path_and_query().map_or("", |it| it.as_str());
    let mut text = format!("{} {target} HTTP/1.1\r\n", parts.method).into_bytes();
    // `:authority` replaces `Host` (RFC 9113, section 8.3.1).
    let host = parts.uri.authority().map(|it| ("host", it.as_str().as_bytes()));
    let headers = parts.headers.iter().filter(|(name, _)| host.is_none() || **name != HOST);
    let headers = headers.map(|(name, value)| (name.as_str(), value.as_bytes()));
    for (name, value) in host.into_iter().chain(headers) {
        for part in [name.as_bytes(), b": ", value, b"\r\n"] {
            text.extend_from_slice(part);
        }
    }
    text.extend_from_slice(b"\r\n");
    let (head, text) = head::parse(&text)?;
    // `h2` fails a body whose length differs from `Content-Length`.
    let length = match head.framing {
        Framing::Length(length) => Some(length),
        Framing::Empty | Framing::Chunked => None,
    };
    let has_body = !stream.is_end_stream();
    let body = if has_body {
        Body::http2(Upload { stream, timeout: config.body_timeout }, length)
    } else {
        Body::empty()
    };
    let buffered = body.length().and_then(|it| u32::try_from(it).ok()).unwrap_or(u32::MAX);
    let expects_continue = has_body && head.expects_continue;
    let mut request = Request::from_head(head, &text, Some(peer), body);
    request.is_tls = true;
    Ok(Received {
        bytes: STREAM_BYTES + text.len() + buffered.min(STREAM_WINDOW) as usize,
        expects_continue,
        request,
    })
}

/// A request body that is being received.
pub(crate) struct Upload {
    stream: RecvStream,
    timeout: Duration,
}

impl Upload {
    /// Receives the next chunk, and lets the client send as much again; `None` at the end.
    pub(crate) async fn next(&mut self) -> Option<Result<Bytes, BodyError>> {
        let chunk = async {
            loop {
                match self.stream.data().await? {
                    Ok(chunk) if chunk.is_empty() => {}
                    Ok(chunk) => {
                        // An error means that the stream was reset, which the next call reports.
                        let _ = self.stream.flow_control().release_capacity(chunk.len());
                        // A stored value must not keep the connection's read buffer alive.
                        return Some(Ok(Bytes::copy_from_slice(&chunk)));
                    }
                    Err(_) => return Some(Err(BodyError::Broken)),
                }
            }
        };
        timeout(self.timeout, chunk).await.unwrap_or(Some(Err(BodyError::TimedOut)))
    }
}
