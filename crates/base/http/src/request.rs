//! Requests.

use std::net::SocketAddr;
use std::ops::Range;

use bytes::Bytes;
use http::Method;

use crate::body::Body;
use crate::head;

/// A request. Its path and query are not decoded.
#[derive(Debug)]
pub struct Request {
    method: Method,
    /// The bytes from the request line to the empty line, as [`head`] has validated them. The other
    /// fields are positions in it. Headers are found by a linear search, since a request has few.
    head: Box<[u8]>,
    path: Range<usize>,
    query: Option<Range<usize>>,
    headers: Box<[head::Header]>,
    /// The name of the headers that count as absent.
    hidden: Option<&'static str>,
    peer: Option<SocketAddr>,
    pub(crate) is_tls: bool,
    body: Body,
}

impl Request {
    /// Creates a request without a connection; `None` if it is invalid.
    pub fn new(
        method: &Method,
        target: &str,
        headers: &[(&str, &str)],
        body: Bytes,
    ) -> Option<Self> {
        let mut text = format!("{method} {target} HTTP/1.1\r\nHost: localhost\r\n");
        for (name, value) in headers {
            text.extend([name, ": ", value, "\r\n"]);
        }
        text.push_str("\r\n");
        let (head, text) = head::parse(text.as_bytes()).ok()?;
        Some(Self::from_head(head, &text, None, body.into()))
    }

    pub(crate) fn from_head(
        head: head::Head,
        bytes: &[u8],
        peer: Option<SocketAddr>,
        body: Body,
    ) -> Self {
        Self {
            method: head.method,
            head: bytes.into(),
            path: head.path,
            query: head.query,
            headers: head.headers,
            hidden: None,
            peer,
            is_tls: false,
            body,
        }
    }

    /// The method.
    pub fn method(&self) -> &Method {
        &self.method
    }

    /// The path, still percent-encoded. Its escapes are valid.
    pub fn path(&self) -> &[u8] {
        &self.head[self.path.clone()]
    }

    /// The query string, still percent-encoded and not validated; `None` without a `?`.
    pub fn query(&self) -> Option<&[u8]> {
        self.query.clone().map(|range| &self.head[range])
    }

    /// The value of the first header with this name. The case of the name doesn't matter.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers()
            .find(|(candidate, _)| candidate.eq_ignore_ascii_case(name.as_bytes()))
            .map(|(_, value)| value)
    }

    /// The names and values of all headers, in their original order and case.
    pub fn headers(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.headers
            .iter()
            .map(|header| (&self.head[header.name.clone()], &self.head[header.value.clone()]))
            .filter(|(name, _)| {
                self.hidden.is_none_or(|hidden| !name.eq_ignore_ascii_case(hidden.as_bytes()))
            })
    }

    /// Makes the headers with this name count as absent, instead of those of an earlier call.
    pub fn hide_header(&mut self, name: &'static str) {
        self.hidden = Some(name);
    }

    /// The address of the client; `None` on a unix socket.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.peer
    }

    /// Whether it has arrived over HTTPS.
    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// The body.
    pub fn body(&mut self) -> &mut Body {
        &mut self.body
    }

    /// Converts the request into its body.
    pub fn into_body(self) -> Body {
        self.body
    }

    /// Takes the body and leaves an empty one.
    pub fn take_body(&mut self) -> Body {
        std::mem::replace(&mut self.body, Body::empty())
    }
}
