//! Compression of responses, off the event loop.

use std::io::{self, Write};
use std::mem;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{StreamExt, TryStreamExt, stream};
use http_server::{Request, Response, ResponseBody};
use scheduler::Priority;

/// Smaller bodies fit into TCP's initial window (RFC 6928), so compression would not make them faster.
const BODY_BYTES_MIN: usize = 12 << 10;

/// Returns whether `Accept-Encoding` names gzip with a weight above zero (RFC 9110, section 12.5.3).
pub(crate) fn is_accepted(request: &Request) -> bool {
    let header = String::from_utf8_lossy(request.header("Accept-Encoding").unwrap_or_default());
    header.to_ascii_lowercase().split(',').any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.trim().strip_prefix("q=").and_then(|it| it.parse::<f32>().ok());
        name.trim() == "gzip" && weight.is_some_and(|weight| weight > 0.0)
    })
}

/// Compresses a body chunk by chunk, as the client takes it. A small body stays unchanged.
pub(crate) fn compress(mut response: Response) -> Response {
    let chunks = match mem::replace(&mut response.body, ResponseBody::Full(Bytes::new())) {
        ResponseBody::Full(body) if body.len() < BODY_BYTES_MIN => return response.with_body(body),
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
    response.with_header("Content-Encoding", "gzip").with_stream(compressed)
}
