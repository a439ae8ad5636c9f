//! The requests of one run of an HTTP check: the configured one, and what redirects leave of it.

use http::header::{
    ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, TRANSFER_ENCODING,
    USER_AGENT,
};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};

use super::url::Url;
use crate::definition::{HttpRequest, InvalidCheck};

/// The next request, without its URL.
pub(super) struct RequestParts<'a> {
    method: Method,
    headers: HeaderMap,
    body: &'a str,
    /// The TLS server name, if it is not the host of the URL.
    pub(super) server_name: Option<&'a str>,
}

impl<'a> RequestParts<'a> {
    pub(super) fn new(
        request: &'a HttpRequest,
        server_name: Option<&'a str>,
    ) -> Result<Self, InvalidCheck> {
        let (method, mut headers) = request.head()?;
        // The body determines the framing.
        headers.remove(CONTENT_LENGTH);
        headers.remove(TRANSFER_ENCODING);
        Ok(Self { method, headers, body: &request.body, server_name })
    }

    pub(super) fn build(
        &self,
        url: &Url,
        agent: &HeaderValue,
    ) -> Result<Request<String>, http::Error> {
        let mut request = Request::builder()
            .method(&self.method)
            .uri(url.target())
            .header(HOST, &url.authority)
            .header(USER_AGENT, agent)
            .header(ACCEPT, "text/plain, text/*, */*")
            .header(CONNECTION, "close");
        if let Some((user, password)) = &url.credentials {
            request = request.header(AUTHORIZATION, authorization(user, password));
        }
        // These methods state the length of an empty body too (RFC 9110, section 8.6).
        if [Method::POST, Method::PUT, Method::PATCH].contains(&self.method) {
            request = request.header(CONTENT_LENGTH, self.body.len());
        }
        let mut request = request.body(self.body.to_owned())?;
        request.headers_mut().extend(self.headers.clone());
        Ok(request)
    }

    /// Adapts the request to a redirect (RFC 9110, section 15.4).
    pub(super) fn redirect(&mut self, status: StatusCode, from: &Url, to: &Url) {
        if !matches!(status.as_u16(), 307 | 308) {
            self.body = "";
            self.headers.remove(CONTENT_TYPE);
            if self.method != Method::HEAD {
                self.method = Method::GET;
            }
        }
        if !from.host.eq_ignore_ascii_case(&to.host) {
            // Any header may hold credentials for the first host.
            self.headers.clear();
            self.server_name = None;
        }
    }
}

/// Creates the header for basic authentication, marked as sensitive.
fn authorization(user: &[u8], password: &[u8]) -> HeaderValue {
    let pair = [user, b":", password].concat();
    let encoded = base64_simd::STANDARD.encode_to_string(&pair);
    let mut value = HeaderValue::from_str(&format!("Basic {encoded}"))
        .unwrap_or_else(|_| HeaderValue::from_static("Basic"));
    value.set_sensitive(true);
    value
}
