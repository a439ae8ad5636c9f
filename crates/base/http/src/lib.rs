//! A server of HTTP/1.1, and within TLS also of HTTP/2. It parses requests, passes them to a [`Service`] and writes the responses.
//!
//! An agent has thousands of connections that wait for minutes: idle ones, and those whose
//! blocking query (a long poll) waits for a change.
//! Such a connection owns no buffer. The server reads into a scratch buffer of the thread, parses
//! the request there, renders the response into a second one, and mostly sends it with one write.
//! A waiting connection consists of its socket, its task and the future of its response.
//!
//! This is why the server has its own connections and uses only `httparse`, the parser of hyper:
//! hyper keeps two buffers while a handler runs, has its own responses to bad requests, and
//! rejects paths that clients of Consul 0.7.1 send.
//! `head.rs` rejects every request that two parsers could understand differently.
//!
//! The same holds for connections with TLS, but rustls adds its session, its keys and a buffer of
//! 4 kB: a connection that waits takes 9.4 kB with TLS and 1.6 kB without it (measured).
//!
//! Start at [`Server::serve`], then read `connection.rs`, and for HTTP/2 `http2.rs`.

mod admission;
mod body;
mod body_limit;
mod client_limit;
mod config;
mod connection;
mod framing;
mod head;
mod http2;
mod listener;
mod request;
mod response;
mod scratch;
mod serve;
mod stream_limit;
mod wake_up;

pub use body::{Body, BodyError};
pub use body_limit::{BodyBudget, BodyPermit};
pub use config::Config;
#[doc(hidden)]
pub use http2::fuzzing::serve_http2_frames;
pub use listener::{Listener, UnixSocketOptions};
pub use request::Request;
pub use response::{HeaderValue, Response, ResponseBody, StreamError};
pub use serve::Server;

use futures::future::BoxFuture;
pub use http::{Method, StatusCode};

/// The component in log lines. Operators know this server as a part of the API.
const LOG_TARGET: &str = "api";

/// A handler of requests.
pub trait Service: Send + Sync + 'static {
    /// Handles a request.
    ///
    /// This runs on the thread of the connection, so it must not block. Work that has to wait
    /// belongs into the future of the response.
    fn call(&self, request: Request) -> ServiceResponse;

    /// Returns whether a request may wait for minutes. Such requests are rejected beyond [`Config::connections_max`].
    ///
    /// One that follows an answer for the same path is held while many other clients get theirs.
    fn is_blocking(&self, _request: &Request) -> bool {
        false
    }
}

impl<F> Service for F
where
    F: Fn(Request) -> ServiceResponse + Send + Sync + 'static,
{
    fn call(&self, request: Request) -> ServiceResponse {
        self(request)
    }
}

/// A response, or the future of one. The variant decides what happens when the client disconnects.
pub enum ServiceResponse {
    /// A complete response.
    Ready(Response),
    /// A future that runs to completion even if the client disconnects. Use it for writes, and for
    /// requests with a body.
    Deferred(BoxFuture<'static, Response>),
    /// A future that may wait for minutes. Use it for blocking queries. It is dropped when the
    /// client disconnects or the server shuts down. A client that only closes its sending side
    /// still gets its response. While the request body is being received, this works like
    /// [`Deferred`](Self::Deferred).
    LongPoll(BoxFuture<'static, Response>),
}

impl ServiceResponse {
    /// Creates a [`Deferred`](Self::Deferred) response.
    pub fn deferred(response: impl Future<Output = Response> + Send + 'static) -> Self {
        Self::Deferred(Box::pin(response))
    }

    /// Creates a [`LongPoll`](Self::LongPoll) response.
    pub fn long_poll(response: impl Future<Output = Response> + Send + 'static) -> Self {
        Self::LongPoll(Box::pin(response))
    }
}

impl From<Response> for ServiceResponse {
    fn from(response: Response) -> Self {
        Self::Ready(response)
    }
}

impl std::fmt::Debug for ServiceResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Ready(response) => f.debug_tuple("Ready").field(response).finish(),
            Self::Deferred(_) => f.write_str("Deferred"),
            Self::LongPoll(_) => f.write_str("LongPoll"),
        }
    }
}

/// Parses a request, for fuzzing. Panics if the result depends on how the bytes are split.
#[doc(hidden)]
pub fn read_request(bytes: &[u8]) -> Option<Request> {
    let end = head::find_end(bytes, 0)?;
    let (head_bytes, rest) = bytes.split_at(end);
    for cut in (0..end).step_by(1 + end / 16) {
        let scanned = head::find_end(&head_bytes[..cut], 0);
        assert_eq!(scanned, None, "the head ends earlier when it comes in pieces");
        assert_eq!(head::find_end(head_bytes, cut), Some(end));
    }
    let (head, head_bytes) = head::parse(head_bytes).ok()?;
    assert_eq!(head::check_request_line(&head_bytes), Ok(()), "an incomplete request was rejected");
    let read = |chunk_size: usize| {
        let mut decoder = framing::Decoder::new(head.framing);
        let mut body = Vec::new();
        for chunk in rest.chunks(chunk_size) {
            let mut at = 0;
            while at < chunk.len() && !decoder.is_done() {
                at += decoder.decode(&chunk[at..], &mut body).ok()?;
            }
        }
        Some((decoder.is_done(), body))
    };
    let at_once = read(rest.len().max(1));
    assert_eq!(read(1), at_once);
    let (_, body) = at_once?;
    let body = Body::from(bytes::Bytes::from(body));
    Some(Request::from_head(head, &head_bytes, None, body))
}
