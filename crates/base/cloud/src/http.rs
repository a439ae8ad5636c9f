//! HTTP requests to cloud services, with timeouts, size limits, and no secrets in errors.
//!
//! Unencrypted requests never go through a proxy. Machines and containers get their credentials in plain text from link-local
//! and loopback addresses: a proxy would read them, and would request the credentials of its own machine.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::Method;
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::pki_types::CertificateDer;
use tokio::time::Instant;

use crate::Error;
use crate::proxy::Proxies;

/// The timeout of one request, including its response.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for connecting. A metadata service responds at once or doesn't exist; without one, startup must not take ten
/// seconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum size of a page of a list, in bytes.
pub const PAGE_SIZE_MAX: usize = 8 << 20;

/// The maximum size of any other response, in bytes.
pub const RESPONSE_SIZE_MAX: usize = 64 << 10;

/// The maximum number of attempts for a request that fails with a transient error.
const ATTEMPTS_MAX: u32 = 4;

/// The clock skew from which errors mention it. Services reject signatures and tokens that are off by more than a few minutes.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(240);

/// The HTTP connections of one task, such as a discovery run.
///
/// They are closed when the task ends, so an idle process keeps neither connections nor the system's certificates in memory.
#[derive(Debug, Default)]
pub struct HttpClient {
    /// Without TLS and without a proxy.
    plain: OnceLock<reqwest::Client>,
    /// For public services: with TLS, and through the proxy that the environment names.
    public: OnceLock<reqwest::Client>,
    /// For TLS services on this machine or its local network: without a proxy.
    local: OnceLock<reqwest::Client>,
    ca_bundle: Option<PathBuf>,
}

impl HttpClient {
    /// Creates a client that also trusts the certificate authorities in a file.
    pub fn trusting(ca_bundle: Option<PathBuf>) -> Self {
        Self { ca_bundle, ..Self::default() }
    }

    /// Starts a request to a public service.
    ///
    /// # Errors
    /// If the system's certificate authorities can't be loaded.
    pub fn request(
        &self,
        service: &'static str,
        method: Method,
        url: &str,
    ) -> Result<reqwest::RequestBuilder, Error> {
        self.build_request(&self.public, true, service, method, url)
    }

    /// Starts a request that bypasses any proxy.
    ///
    /// # Errors
    /// If the system's certificate authorities can't be loaded.
    pub fn local_request(
        &self,
        service: &'static str,
        method: Method,
        url: &str,
    ) -> Result<reqwest::RequestBuilder, Error> {
        self.build_request(&self.local, false, service, method, url)
    }

    fn build_request(
        &self,
        encrypted: &OnceLock<reqwest::Client>,
        use_proxy: bool,
        service: &'static str,
        method: Method,
        url: &str,
    ) -> Result<reqwest::RequestBuilder, Error> {
        let unreachable = |reason: String| Error::Unreachable { service, reason };
        let is_encrypted = url.starts_with("https://");
        let proxies = (use_proxy && is_encrypted).then(Proxies::for_clouds);
        if let Some((proxies, url)) = proxies.as_ref().zip(url.parse().ok()) {
            proxies.select(&url).map_err(|error| unreachable(error.to_string()))?;
        }
        let cell = if is_encrypted { encrypted } else { &self.plain };
        if let Some(client) = cell.get() {
            return Ok(client.request(method, url));
        }
        let tls = if is_encrypted { tls_config(self.ca_bundle.as_deref()) } else { no_tls() };
        let builder =
            client_builder(tls.map_err(|error| unreachable(error.to_string()))?).no_proxy();
        let builder = proxies.iter().fold(builder, |builder, it| it.configure(builder));
        let made = builder.build().map_err(|error| unreachable(root_cause(&error)))?;
        Ok(cell.get_or_init(|| made).request(method, url))
    }
}

/// Returns the settings that all HTTP clients for clouds share.
pub fn client_builder(tls: rustls::ClientConfig) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        // A signature is valid for one host, and credentials must not be sent to another one.
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .tls_backend_preconfigured(tls)
}

/// The error code and message of an error response, each empty if there is none.
///
/// The message is shown to users: a parser leaves it out where it quotes the request.
pub type ErrorDetails = (String, String);

/// Sends a request and returns the body of a successful response; `parse_error` reads the body of an error response.
///
/// # Errors
/// On a timeout, an error status, or a response larger than `size_max` bytes.
pub async fn send(
    service: &'static str,
    request: reqwest::RequestBuilder,
    size_max: usize,
    parse_error: fn(&[u8]) -> ErrorDetails,
) -> Result<Vec<u8>, Error> {
    match tokio::time::timeout(
        REQUEST_TIMEOUT,
        read_response(service, request, size_max, parse_error),
    )
    .await
    {
        Ok(answer) => answer,
        Err(_) => Err(Error::Interrupted {
            service,
            reason: format!("no response within {} seconds", REQUEST_TIMEOUT.as_secs()),
        }),
    }
}

/// Like [`send`], and retries transient errors a few times, within `retry_period` after the first attempt.
///
/// A caller that must outlast an outage asks again by [`Error::outlook`], with a new signature.
///
/// # Errors
/// The error of the last attempt.
pub async fn send_with_retries(
    service: &'static str,
    request: reqwest::RequestBuilder,
    size_max: usize,
    parse_error: fn(&[u8]) -> ErrorDetails,
    retry_period: Duration,
) -> Result<Vec<u8>, Error> {
    let begun = Instant::now();
    let mut tried = 0;
    loop {
        tried += 1;
        // Bodies are in memory, so cloning always succeeds.
        let copy = request.try_clone().ok_or_else(|| Error::Unreachable {
            service,
            reason: "the request can't be repeated".to_owned(),
        })?;
        match send(service, copy, size_max, parse_error).await {
            Err(cause)
                if cause.is_transient()
                    && tried < ATTEMPTS_MAX
                    && begun.elapsed() < retry_period =>
            {
                tokio::time::sleep(Duration::from_millis(100 << tried)).await;
            }
            answer => return answer,
        }
    }
}

async fn read_response(
    service: &'static str,
    request: reqwest::RequestBuilder,
    size_max: usize,
    parse_error: fn(&[u8]) -> ErrorDetails,
) -> Result<Vec<u8>, Error> {
    let unanswered = |cause: reqwest::Error| {
        let reason = root_cause(&cause);
        if cause.is_connect() || cause.is_builder() {
            return Error::Unreachable { service, reason };
        }
        Error::Interrupted { service, reason }
    };
    let mut response = request.send().await.map_err(unanswered)?;
    let status = response.status();
    // The details are in the first bytes of an error response.
    let size_max = if status.is_success() { size_max } else { RESPONSE_SIZE_MAX };
    let mut body = Vec::new();
    while let Some(part) = response.chunk().await.map_err(unanswered)? {
        if body.len() + part.len() > size_max {
            return Err(Error::TooLarge { service, max: size_max });
        }
        body.extend_from_slice(&part);
    }
    if status.is_success() {
        return Ok(body);
    }
    let (code, message) = parse_error(&body);
    let code = sanitize(&code, 64, |c| c.is_ascii_alphanumeric() || "._-".contains(c));
    let message = sanitize(&message, 300, |c| !c.is_control());
    let mut cause = match (&code[..], &message[..]) {
        ("", "") => String::new(),
        (text, "") | ("", text) => format!(": {text}"),
        (code, message) => format!(": {code}: {message}"),
    };
    let date = response.headers().get(http::header::DATE);
    if let Some(off) = date.and_then(|date| clock_skew(date.to_str().ok()?, Timestamp::now())) {
        cause.push_str(&off);
    }
    Err(Error::Status { service, status: status.as_u16(), code, reason: cause })
}

/// Describes by how much this machine's clock differs from the service's, if that is too much.
///
/// AWS signatures and Google's assertions carry a time, so services reject them if the clock is wrong.
fn clock_skew(date: &str, now: Timestamp) -> Option<String> {
    let theirs = jiff::fmt::rfc2822::parse(date).ok()?.timestamp();
    let off = now.duration_since(theirs);
    (off.unsigned_abs() > CLOCK_SKEW_MAX).then(|| {
        let direction = if off.is_negative() { "behind" } else { "ahead of" };
        let minutes = off.unsigned_abs().as_secs() / 60;
        format!("; this machine's clock is {minutes} minutes {direction} the service's")
    })
}

/// Makes received text fit for a log line.
pub(crate) fn sanitize(text: &str, length_max: usize, is_allowed: fn(char) -> bool) -> String {
    text.chars()
        .map(|c| if c.is_whitespace() { ' ' } else { c })
        .filter(|c| is_allowed(*c))
        .take(length_max)
        .collect()
}

/// Returns the innermost cause of an error, which is the specific one.
///
/// It leaves out the URL, which may contain credentials.
pub fn root_cause(reason: &reqwest::Error) -> String {
    let Some(mut cause) = std::error::Error::source(reason) else {
        return "the request can't be sent".to_owned();
    };
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    let about_tls = cause.downcast_ref().and_then(tls::io_reason);
    about_tls.unwrap_or_else(|| cause.to_string())
}

/// Returns the certificates in the file that `AWS_CA_BUNDLE` names.
///
/// # Errors
/// If it can't be read, or has none.
pub fn read_ca_bundle(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let unusable = |why: &dyn std::fmt::Display| {
        let file = wire::secrets::shown_path(path);
        Error::Credentials(format!("cannot use {file}, which AWS_CA_BUNDLE names: {why}"))
    };
    let bytes = crate::read_bytes(path).map_err(|why| unusable(&why))?;
    wire::pem::certificates(&bytes).map_err(|why| unusable(&why))
}

/// Returns a TLS configuration with the system's certificate authorities, and those in a file.
///
/// # Errors
/// If there are none.
pub fn tls_config(ca_bundle: Option<&Path>) -> Result<rustls::ClientConfig, rustls::Error> {
    // The system's authorities may suffice, so the file is no reason to stop a backup.
    let more = ca_bundle
        .and_then(|path| read_ca_bundle(path).inspect_err(|it| tracing::warn!("{it}")).ok());
    let mut authorities = match tls::Authorities::from_system() {
        Err(_) if more.is_some() => tls::Authorities::new("the authorities of AWS_CA_BUNDLE"),
        system => system.map_err(|error| rustls::Error::General(error.to_string()))?,
    };
    for certificate in more.into_iter().flatten() {
        let _ = authorities
            .add(certificate)
            .inspect_err(|it| tracing::warn!("cannot use a certificate of AWS_CA_BUNDLE: {it}"));
    }
    let verifier = tls::ServerVerifier::new(authorities, tls::ExpectedName::Dialled);
    let builder = rustls::ClientConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()?;
    Ok(builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

/// Returns a TLS configuration that trusts nothing. The HTTP client requires one even without encryption.
///
/// # Errors
/// If the provider of cryptography lacks the versions of TLS.
pub fn no_tls() -> Result<rustls::ClientConfig, rustls::Error> {
    let builder = rustls::ClientConfig::builder_with_provider(tls::provider())
        .with_safe_default_protocol_versions()?;
    Ok(builder.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth())
}

/// Returns no details, for services whose error responses have no documented form.
pub fn no_error_details(_: &[u8]) -> ErrorDetails {
    ErrorDetails::default()
}

/// Converts a response body to text and trims it.
///
/// # Errors
/// If it isn't UTF-8.
pub fn into_text(service: &'static str, body: Vec<u8>) -> Result<String, Error> {
    let text = String::from_utf8(body)
        .map_err(|_| Error::Malformed { service, reason: "not valid UTF-8".to_owned() })?;
    Ok(text.trim().to_owned())
}

/// Percent-encodes everything in `text` but unreserved characters (RFC 3986, section 2.3).
pub fn percent_encode(text: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Encodes `pairs` as a query string or form.
pub fn urlencode(pairs: &[(&str, &str)]) -> String {
    pairs
        .iter()
        .map(|(name, value)| format!("{}={}", percent_encode(name), percent_encode(value)))
        .collect::<Vec<_>>()
        .join("&")
}

#[cfg(test)]
mod tests {
    use fakes::http::{MockServer, Response};

    use super::*;

    #[test]
    fn forms() {
        assert_eq!(
            urlencode(&[("Filter.1.Name", "tag:röle"), ("a b", "x/y~")]),
            "Filter.1.Name=tag%3Ar%C3%B6le&a%20b=x%2Fy~"
        );
    }

    #[test]
    fn public_services_are_asked_over_tls() {
        let http = HttpClient::default();
        let method = Method::GET;
        let _unsent = http.request("X", method, "https://example.org/").unwrap();
        assert!(http.public.get().is_some() && http.plain.get().is_none());
    }

    #[test]
    fn remote_text_is_sanitized() {
        let word = |text: &str| sanitize(text, 64, |c| c.is_ascii_alphanumeric());
        assert_eq!(word("AuthFailure"), "AuthFailure");
        assert_eq!(word("a\x1b[31m b\n"), "a31mb");
        assert_eq!(word(&"x".repeat(1000)).len(), 64);
    }

    #[test]
    fn clock_skew_is_reported() {
        let now: Timestamp = "2026-12-18T18:00:00Z".parse().unwrap();
        let off = |date: &str| clock_skew(date, now).unwrap_or_default();
        assert_eq!(off("Fri, 18 Dec 2026 18:03:00 GMT"), "");
        assert_eq!(off("yesterday"), "");
        assert_eq!(
            off("Fri, 18 Dec 2026 18:17:30 GMT"),
            "; this machine's clock is 17 minutes behind the service's"
        );
        assert_eq!(
            off("Fri, 18 Dec 2026 17:00:00 GMT"),
            "; this machine's clock is 60 minutes ahead of the service's"
        );
    }

    /// The HTTP client reads the proxy variables once per process, so the test runs itself as a child process with them set.
    #[tokio::test]
    async fn plaintext_requests_bypass_the_proxy() {
        const URL: &str = "CLOUD_TEST_URL";
        let http = HttpClient::default();
        if let Ok(url) = std::env::var(URL) {
            for request in
                [http.request("X", Method::GET, &url), http.local_request("X", Method::GET, &url)]
            {
                let answer = send("X", request.unwrap(), RESPONSE_SIZE_MAX, no_error_details).await;
                assert_eq!(answer.unwrap(), b"direct");
            }
            return;
        }
        let service = MockServer::start(|_| Response::status(200, "direct"));
        let proxy = MockServer::start(|_| Response::status(200, "by proxy"));
        let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
        child
            .args(["--exact", "http::tests::plaintext_requests_bypass_the_proxy"])
            .env(URL, service.url())
            .env_remove("no_proxy")
            .env_remove("NO_PROXY");
        for name in ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"] {
            child.env(name, proxy.url());
        }
        let child = child.output().await.unwrap();
        assert!(child.status.success(), "{child:?}");
        assert_eq!((service.requests().len(), proxy.requests().len()), (2, 0));
    }

    #[tokio::test]
    async fn the_outlook_tells_an_outage_from_a_refusal() {
        use crate::Outlook::{Absent, Lasting, Passing, Unreachable};
        let http = HttpClient::default();
        let outlook = async |service, url: &str| {
            let request = http.request(service, Method::GET, url).unwrap();
            let sent = send(service, request, RESPONSE_SIZE_MAX, crate::xml::error_details).await;
            sent.unwrap_err().context("cannot get a token").outlook()
        };
        for (status, code, expected) in [
            (400, "Throttling", Passing),
            (400, "IDPCommunicationError", Passing),
            (400, "temporarily_unavailable", Passing),
            (429, "", Passing),
            (503, "", Passing),
            (400, "InvalidIdentityToken", Lasting),
            (400, "invalid_grant", Lasting),
            (403, "AccessDenied", Lasting),
        ] {
            let body = format!("<E><Code>{code}</Code></E>");
            let service = MockServer::start(move |_| Response::status(status, body.clone()));
            assert_eq!(outlook("STS", &service.url()).await, expected, "{status} {code}");
        }
        let broken = MockServer::start(|_| Response::status(200, "half of it").cut_off(6));
        let url = broken.url();
        assert_eq!(outlook(crate::error::EC2_METADATA, &url).await, Passing);

        // A socket that is bound and doesn't listen refuses connections.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap());
        assert_eq!(outlook("STS", &url).await, Unreachable);
        assert_eq!(outlook(crate::error::EC2_METADATA, &url).await, Absent);
    }

    #[tokio::test]
    async fn transient_failures_are_retried() {
        let refusals = [(503, ""), (429, ""), (400, "Throttling")];
        let service = MockServer::start_counting(move |_, before| match refusals.get(before) {
            Some((status, code)) => {
                Response::status(*status, format!("<E><Code>{code}</Code></E>"))
            }
            None => Response::status(200, "yes"),
        });
        let http = HttpClient::default();
        let ask = async |period: u64| {
            let request = http.request("X", Method::GET, &service.url()).unwrap();
            let period = Duration::from_secs(period);
            send_with_retries("X", request, RESPONSE_SIZE_MAX, crate::xml::error_details, period)
                .await
        };
        assert_eq!(ask(0).await.unwrap_err().to_string(), "X returned status 503");
        assert_eq!(ask(60).await.unwrap(), b"yes");
        assert_eq!(service.requests().len(), 4);

        let service = MockServer::start(|_| Response::status(403, ""));
        let request = http.request("X", Method::GET, &service.url()).unwrap();
        let period = Duration::from_secs(60);
        let refused =
            send_with_retries("X", request, RESPONSE_SIZE_MAX, no_error_details, period).await;
        assert_eq!(refused.unwrap_err().status(), Some(403));
        assert_eq!(service.requests().len(), 1);
    }
}
