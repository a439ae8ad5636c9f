//! Compression of responses, off the event loop.

use std::io::{self, Write};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{FutureExt as _, StreamExt, TryStreamExt, stream};
use http_server::{Request, Response, ResponseBody, ServiceResponse};
use scheduler::Priority;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Smaller bodies fit into TCP's initial window (RFC 6928), so compression would not make them faster.
const BODY_BYTES_MIN: usize = 12 << 10;

/// Maximum number of responses that a [`Compressor`] works on. Each has an encoder of some hundred kilobytes.
const CONCURRENT_MAX: usize = 32;

/// Compresses the long responses to remote clients. When a change wakes thousands of them, most get theirs uncompressed
/// instead of waiting for the CPU.
#[derive(Debug, Clone)]
pub(crate) struct Compressor(Arc<Semaphore>);

impl Compressor {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(CONCURRENT_MAX)))
    }

    /// Returns whether the client asks for compression, and has a network between it and the agent.
    ///
    /// The console may have one even on loopback, behind a proxy or a tunnel.
    pub(crate) fn is_wanted(request: &Request) -> bool {
        let is_remote = request.peer().is_some_and(|peer| !peer.ip().is_loopback());
        (is_remote || request.header("X-Requested-With") == Some(b"XMLHttpRequest"))
            && is_accepted(request)
    }

    /// Compresses a response when it is ready, if that is worthwhile.
    pub(crate) fn wrap(self, response: ServiceResponse) -> ServiceResponse {
        let apply = move |response| self.apply(response);
        match response {
            ServiceResponse::Ready(response) => apply(response).into(),
            ServiceResponse::Deferred(response) => ServiceResponse::deferred(response.map(apply)),
            ServiceResponse::LongPoll(response) => ServiceResponse::long_poll(response.map(apply)),
        }
    }

    fn apply(self, response: Response) -> Response {
        let is_compressed = response.header("Content-Encoding").is_some()
            || response.header("Content-Type") == Some(&"application/x-gzip".into());
        if is_compressed || response.is_live() || is_small(&response) {
            return response;
        }
        let Ok(permit) = self.0.try_acquire_owned() else { return response };
        let vary = match response.header("Vary") {
            Some(configured) => format!("{configured}, Accept-Encoding"),
            None => "Accept-Encoding".to_owned(),
        };
        encode(response.with_header("Vary", vary), Some(permit))
    }
}

/// Returns whether `Accept-Encoding` names gzip with a weight above zero (RFC 9110, section 12.5.3).
pub(crate) fn is_accepted(request: &Request) -> bool {
    let Some(header) = request.header("Accept-Encoding") else { return false };
    String::from_utf8_lossy(header).to_ascii_lowercase().split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.trim().strip_prefix("q=").and_then(|it| it.parse::<f32>().ok());
        name.trim() == "gzip" && weight.is_some_and(|weight| weight > 0.0)
    })
}

/// Compresses a body chunk by chunk, as the client takes it. A small body stays unchanged.
pub(crate) fn compress(response: Response) -> Response {
    if is_small(&response) { response } else { encode(response, None) }
}

fn is_small(response: &Response) -> bool {
    matches!(&response.body, ResponseBody::Full(body) if body.len() < BODY_BYTES_MIN)
}

/// Replaces the body by its compressed form, which holds `permit` until it is dropped.
fn encode(mut response: Response, permit: Option<OwnedSemaphorePermit>) -> Response {
    let chunks = match mem::replace(&mut response.body, ResponseBody::Full(Bytes::new())) {
        ResponseBody::Full(body) => stream::iter([Ok(body)]).boxed(),
        ResponseBody::Stream(chunks) => chunks,
    };
    let encoder = GzEncoder::new(Vec::new(), Compression::new(2));
    let compressed = stream::try_unfold((chunks, Some(encoder)), |(mut chunks, encoder)| async {
        let Some(mut encoder) = encoder else { return Ok(None) };
        let chunk = chunks.try_next().await.map_err(io::Error::other)?;
        let step = move || -> io::Result<_> {
            let Some(chunk) = chunk else { return Ok((encoder.finish()?, None)) };
            encoder.write_all(&chunk)?;
            encoder.flush()?;
            Ok((mem::take(encoder.get_mut()), Some(encoder)))
        };
        let (output, encoder) = scheduler::offload(Priority::Low, step).await?;
        io::Result::Ok(Some((Bytes::from(output), (chunks, encoder))))
    });
    let compressed = compressed.inspect(move |_| {
        let _held = &permit;
    });
    response.with_header("Content-Encoding", "gzip").with_stream(compressed)
}

#[cfg(test)]
mod tests {
    use http_server::StatusCode;

    use super::*;

    fn long() -> Response {
        Response::text(StatusCode::OK, vec![b'x'; BODY_BYTES_MIN])
    }

    fn is_encoded(response: &Response) -> bool {
        matches!(response.body, ResponseBody::Stream(_))
    }

    #[test]
    fn only_long_plain_bodies_with_an_end_are_compressed() {
        for (response, expected) in [
            (long(), true),
            (Response::text(StatusCode::OK, vec![b'x'; BODY_BYTES_MIN - 1]), false),
            (long().into_live(), false),
            (long().with_header("Content-Encoding", "gzip"), false),
            (long().with_header("Content-Type", "application/x-gzip"), false),
        ] {
            assert_eq!(is_encoded(&Compressor::new().apply(response)), expected);
        }
        let response = Compressor::new().apply(long().with_header("Vary", "Origin"));
        assert_eq!(response.header("Vary"), Some(&"Origin, Accept-Encoding".into()));
    }

    #[test]
    fn the_console_gets_compression_without_a_network() {
        let (gzip, console) = (("Accept-Encoding", "gzip"), ("X-Requested-With", "XMLHttpRequest"));
        for (headers, expected) in
            [(&[gzip, console][..], true), (&[gzip][..], false), (&[console][..], false)]
        {
            let request = Request::new(&http_server::Method::GET, "/", headers, Bytes::new());
            assert_eq!(Compressor::is_wanted(&request.unwrap()), expected, "{headers:?}");
        }
    }

    #[test]
    fn responses_beyond_the_limit_stay_uncompressed() {
        let compressor = Compressor::new();
        let next = || compressor.clone().apply(long());
        let mut running = Vec::from_iter((0..CONCURRENT_MAX).map(|_| next()));
        assert!(running.iter().all(is_encoded) && !is_encoded(&next()));
        running.pop();
        assert!(is_encoded(&next()));
    }
}
