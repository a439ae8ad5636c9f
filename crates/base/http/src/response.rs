//! Responses and their encoding.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;
use futures::Stream;
use futures::stream::{BoxStream, StreamExt};
use http::StatusCode;
use tokio::sync::mpsc;

use crate::scratch;

/// The number of headers for which a response has room from the start. A read of the catalog sets up to this many.
const USUAL_HEADERS: usize = 10;

/// A response.
///
/// The server adds the headers `Date`, `Content-Length`, `Transfer-Encoding` and `Connection`,
/// always `X-Content-Type-Options: nosniff`, and `Content-Type: text/plain; charset=utf-8` to a
/// body without a content type.
pub struct Response {
    /// The status code.
    pub status: StatusCode,
    headers: Vec<(Cow<'static, str>, HeaderValue)>,
    pub(crate) is_download: bool,
    is_live: bool,
    /// The body.
    pub body: ResponseBody,
}

/// The value of a header. Line breaks in it are replaced by spaces, unless it is a literal of the program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderValue {
    /// A text.
    Text(Cow<'static, str>),
    /// A decimal number.
    Number(u64),
}

/// The body of a response.
pub enum ResponseBody {
    /// A complete body.
    Full(Bytes),
    /// A stream of chunks. After an error the connection is closed without the last chunk, so that
    /// the client detects the truncation. An HTTP/1.0 client can't detect it, because there the body
    /// ends with the connection. The stream is dropped when the client disconnects.
    Stream(BoxStream<'static, Result<Bytes, StreamError>>),
}

/// The error of a streamed body. It is logged.
pub type StreamError = Box<dyn std::error::Error + Send + Sync>;

impl Response {
    /// Creates a response without a body.
    pub fn new(status: StatusCode) -> Self {
        Self {
            status,
            headers: Vec::with_capacity(USUAL_HEADERS),
            is_download: false,
            is_live: false,
            body: ResponseBody::Full(Bytes::new()),
        }
    }

    /// Creates a response with a plain text.
    pub fn text(status: StatusCode, text: impl Into<Bytes>) -> Self {
        Self::new(status).with_body(text)
    }

    /// Sets the body.
    #[must_use]
    pub fn with_body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = ResponseBody::Full(body.into());
        self
    }

    /// Sets a streamed body.
    #[must_use]
    pub fn with_stream<E>(
        mut self,
        chunks: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> Self
    where
        E: Into<StreamError> + 'static,
    {
        self.body = ResponseBody::Stream(chunks.map(|chunk| chunk.map_err(Into::into)).boxed());
        self
    }

    /// Lets the client pause for [`Config::download_timeout`](crate::Config::download_timeout), as it does when it copies
    /// the body to a slow store. The service has to limit the number of such responses.
    #[must_use]
    pub fn into_download(self) -> Self {
        Self { is_download: true, ..self }
    }

    /// Marks the body as a stream of events, which goes on for as long as the client listens.
    #[must_use]
    pub fn into_live(self) -> Self {
        Self { is_live: true, ..self }
    }

    /// Whether the body is a [stream of events](Self::into_live).
    pub fn is_live(&self) -> bool {
        self.is_live
    }

    /// Sets a body that is streamed from a channel. It is complete when all senders are dropped.
    #[must_use]
    pub fn with_channel<E>(self, mut chunks: mpsc::Receiver<Result<Bytes, E>>) -> Self
    where
        E: Into<StreamError> + Send + 'static,
    {
        self.with_stream(futures::stream::poll_fn(move |cx| chunks.poll_recv(cx)))
    }

    /// Sets a header and replaces an existing one of the same name. The name is sent unchanged, so
    /// use `Title-Case` as Consul 0.7.1 does.
    #[must_use]
    pub fn with_header(
        mut self,
        name: impl Into<Cow<'static, str>>,
        value: impl Into<HeaderValue>,
    ) -> Self {
        self.set_header(name, value);
        self
    }

    /// Sets a header and replaces an existing one of the same name.
    pub fn set_header(
        &mut self,
        name: impl Into<Cow<'static, str>>,
        value: impl Into<HeaderValue>,
    ) {
        let (name, value) = (name.into(), value.into());
        match self.headers.iter_mut().find(|(known, _)| known.eq_ignore_ascii_case(&name)) {
            Some((_, known)) => *known = value,
            None => self.headers.push((name, value)),
        }
    }

    /// The headers, in the order in which they were set.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &HeaderValue)> {
        self.headers.iter().map(|(name, value)| (&**name, value))
    }

    /// The value of a header. The case of the name doesn't matter.
    pub fn header(&self, name: &str) -> Option<&HeaderValue> {
        self.headers
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name))
            .map(|(_, value)| value)
    }
}

/// Properties of a response that follow from its request and connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseOptions {
    /// Whether the request, and thus the response, is HTTP/1.1; otherwise it is 1.0.
    pub(crate) is_http11: bool,
    /// Whether the request was a `HEAD`, so that the response has headers but no body.
    pub(crate) head_only: bool,
    /// Whether the connection stays open for another request.
    pub(crate) keep_alive: bool,
}

impl ResponseOptions {
    /// The first bytes of the status line, which don't depend on the status.
    pub(crate) fn version(self) -> &'static [u8; 9] {
        if self.is_http11 { b"HTTP/1.1 " } else { b"HTTP/1.0 " }
    }
}

/// The head of a response. It is separate from the body, since the stream of a body isn't `Sync` and
/// the future of the connection must be `Send`.
#[derive(Debug)]
pub(crate) struct ResponseHead {
    status: StatusCode,
    headers: Vec<(Cow<'static, str>, HeaderValue)>,
    /// The length of the body, `None` for a stream.
    length: Option<usize>,
}

impl Response {
    pub(crate) fn into_parts(self) -> (ResponseHead, ResponseBody) {
        let Self { status, headers, body, is_download: _, is_live: _ } = self;
        let length = match &body {
            ResponseBody::Full(bytes) => Some(bytes.len()),
            ResponseBody::Stream(_) => None,
        };
        (ResponseHead { status, headers, length }, body)
    }
}

impl ResponseHead {
    /// Appends the status line, the headers and the empty line.
    pub(crate) fn render(&self, options: ResponseOptions, out: &mut Vec<u8>) {
        out.extend_from_slice(options.version());
        out.extend_from_slice(self.status.as_str().as_bytes());
        out.push(b' ');
        out.extend_from_slice(reason_phrase(self.status).as_bytes());
        out.extend_from_slice(b"\r\n");
        let mut typed = false;
        for (name, value) in &self.headers {
            typed |= name.eq_ignore_ascii_case("content-type");
            match name {
                Cow::Borrowed(literal) => out.extend_from_slice(literal.as_bytes()),
                Cow::Owned(name) => append_sanitized(name, out),
            }
            out.extend_from_slice(b": ");
            match value {
                HeaderValue::Text(Cow::Borrowed(literal)) => {
                    out.extend_from_slice(literal.as_bytes());
                }
                HeaderValue::Text(Cow::Owned(text)) => append_sanitized(text, out),
                HeaderValue::Number(number) => append_number(*number, out),
            }
            out.extend_from_slice(b"\r\n");
        }
        if !typed && self.length != Some(0) {
            out.extend_from_slice(b"Content-Type: text/plain; charset=utf-8\r\n");
        }
        out.extend_from_slice(b"X-Content-Type-Options: nosniff\r\nDate: ");
        scratch::append_date(out);
        match self.length {
            _ if self.is_bodiless() => {}
            Some(length) => {
                out.extend_from_slice(b"\r\nContent-Length: ");
                append_number(length as u64, out);
            }
            None if options.is_http11 => {
                out.extend_from_slice(b"\r\nTransfer-Encoding: chunked");
            }
            // The body ends with the connection.
            None => {}
        }
        if !options.keep_alive {
            out.extend_from_slice(b"\r\nConnection: close");
        } else if !options.is_http11 {
            out.extend_from_slice(b"\r\nConnection: keep-alive");
        }
        out.extend_from_slice(b"\r\n\r\n");
    }

    /// Whether responses with this status have no body.
    pub(crate) fn is_bodiless(&self) -> bool {
        self.status.is_informational()
            || self.status == StatusCode::NO_CONTENT
            || self.status == StatusCode::NOT_MODIFIED
    }
}

fn reason_phrase(status: StatusCode) -> &'static str {
    match status {
        // The text of Consul 0.7.1.
        StatusCode::PAYLOAD_TOO_LARGE => "Request Entity Too Large",
        status => status.canonical_reason().unwrap_or("Unknown"),
    }
}

fn append_number(number: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Appends text with line breaks replaced by spaces. Without this, a client could inject headers
/// through a value that the response repeats.
fn append_sanitized(text: &str, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(text.as_bytes());
    for byte in &mut out[start..] {
        if matches!(byte, b'\r' | b'\n' | 0) {
            *byte = b' ';
        }
    }
}

impl fmt::Display for HeaderValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Number(number) => number.fmt(f),
        }
    }
}

impl From<&'static str> for HeaderValue {
    fn from(text: &'static str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for HeaderValue {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl From<u64> for HeaderValue {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl fmt::Debug for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Response")
            .field("status", &self.status)
            .field("headers", &self.headers)
            .field("body", &self.body)
            .finish()
    }
}

impl fmt::Debug for ResponseBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full(bytes) => f.debug_tuple("Full").field(bytes).finish(),
            Self::Stream(_) => f.write_str("Stream"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: ResponseOptions =
        ResponseOptions { is_http11: true, head_only: false, keep_alive: true };

    fn render(response: Response, options: ResponseOptions) -> String {
        let mut out = Vec::new();
        response.into_parts().0.render(options, &mut out);
        let text = String::from_utf8(out).unwrap();
        let (before, rest) = text.split_once("Date: ").unwrap();
        let (date, after) = rest.split_once("\r\n").unwrap();
        assert_eq!(date.len(), "Tue, 15 Nov 1994 08:12:31 GMT".len());
        format!("{before}{after}")
    }

    #[test]
    fn renders_status_line_and_headers() {
        let response = Response::text(StatusCode::OK, "hello")
            .with_header("X-Consul-Index", 1)
            .with_header("x-consul-index", 7);
        assert_eq!(
            render(response, PLAIN),
            "HTTP/1.1 200 OK\r\nX-Consul-Index: 7\r\n\
             Content-Type: text/plain; charset=utf-8\r\n\
             X-Content-Type-Options: nosniff\r\nContent-Length: 5\r\n\r\n"
        );
        assert_eq!(
            render(
                Response::new(StatusCode::NO_CONTENT),
                ResponseOptions { keep_alive: false, ..PLAIN }
            ),
            "HTTP/1.1 204 No Content\r\nX-Content-Type-Options: nosniff\r\n\
             Connection: close\r\n\r\n"
        );
        assert_eq!(
            render(Response::new(StatusCode::OK), ResponseOptions { is_http11: false, ..PLAIN }),
            "HTTP/1.0 200 OK\r\nX-Content-Type-Options: nosniff\r\nContent-Length: 0\r\n\
             Connection: keep-alive\r\n\r\n"
        );
    }

    #[test]
    fn line_breaks_in_headers_are_replaced() {
        let response = Response::new(StatusCode::OK)
            .with_header("Location", String::from("/a\r\nSet-Cookie: b\0"))
            .with_header(String::from("X\r\nY"), "z");
        let text = render(response, PLAIN);
        assert!(text.contains("\r\nLocation: /a  Set-Cookie: b \r\nX  Y: z\r\n"), "{text}");
    }
}
