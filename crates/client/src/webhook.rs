//! Webhooks: HTTP requests that notify another server of changes, as the handler of a watch.
//!
//! The body of the request is the new value; the header `X-Consul-Index` has its index.
//! Proxy variables are ignored and redirects are not followed, so that the value is sent only to the configured URL.

use std::fmt;
use std::time::Duration;

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Method, Url};

use crate::request::verb;
use crate::{Address, Error, Tls, error};

/// The maximum number of bytes that are read of a response.
const RESPONSE_BYTES_MAX: usize = 4096;

/// The URL of a webhook, and how requests are sent to it.
#[derive(Clone, PartialEq, Eq)]
pub struct WebhookConfig {
    url: Url,
    method: Method,
    headers: HeaderMap,
    timeout: Duration,
    skip_verification: bool,
}

impl WebhookConfig {
    /// Checks and combines the settings. `timeout` bounds the whole request. Unless `headers` has one, the content type is JSON.
    ///
    /// # Errors
    /// If the URL, the method or a header is invalid, with a message for the user.
    pub fn new(
        url: &str,
        method: &str,
        headers: &[(String, String)],
        timeout: Duration,
        skip_verification: bool,
    ) -> Result<Self, String> {
        // The URL isn't shown, because it may contain a password.
        let url = Url::parse(url).map_err(|error| format!("invalid URL: {error}"))?;
        if !matches!(url.scheme(), "http" | "https") {
            return Err(format!("unsupported URL scheme {:?}: use http or https", url.scheme()));
        }
        let method = Method::from_bytes(method.as_bytes())
            .map_err(|_| format!("invalid HTTP method {method:?}"))?;
        let mut all = HeaderMap::new();
        for (name, value) in headers {
            let header = HeaderName::from_bytes(name.as_bytes())
                .map_err(|_| format!("invalid header name {name:?}"))?;
            let mut value = HeaderValue::from_str(value)
                .map_err(|_| format!("invalid value of the header {name}"))?;
            value.set_sensitive(true);
            all.append(header, value);
        }
        if !all.contains_key(CONTENT_TYPE) {
            all.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        }
        Ok(Self { url, method, headers: all, timeout, skip_verification })
    }
}

impl fmt::Debug for WebhookConfig {
    /// Without the headers, which may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebhookConfig")
            .field("url", &self.to_string())
            .field("method", &self.method)
            .finish_non_exhaustive()
    }
}

impl fmt::Display for WebhookConfig {
    /// The URL without user, password and query, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = self.url.clone();
        // These fail only for URLs that can't have a user or password.
        let _ = shown.set_username("");
        let _ = shown.set_password(None);
        shown.set_query(None);
        f.write_str(shown.as_str())
    }
}

/// The response of a webhook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebhookResponse {
    /// The status code.
    pub status: u16,
    /// The header `Retry-After`.
    pub retry_after: Option<String>,
    /// The beginning of the body.
    pub body: String,
}

/// Sends notifications to a webhook.
#[derive(Debug, Clone)]
pub struct Webhook {
    http: reqwest::Client,
    config: WebhookConfig,
}

impl Webhook {
    /// Creates the HTTP client. Sends nothing yet.
    ///
    /// # Errors
    /// If TLS can't be set up.
    pub fn new(config: WebhookConfig) -> Result<Self, Error> {
        let tls = Tls { skip_verification: config.skip_verification, ..Tls::default() };
        Self::with_tls(config, &tls)
    }

    /// Like [`new`](Self::new), with these authorities and this client certificate.
    ///
    /// # Errors
    /// If TLS can't be set up, or a file is invalid.
    pub fn with_tls(config: WebhookConfig, tls: &Tls) -> Result<Self, Error> {
        let host = config.url.host_str().unwrap_or_default().to_owned();
        let address = match config.url.scheme() {
            "https" => Address::Https(host),
            _ => Address::Http(host),
        };
        let http = reqwest::Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            // Changes may be days apart, so no connection is kept.
            .pool_max_idle_per_host(0)
            .timeout(config.timeout)
            .tls_backend_preconfigured(tls.client_config(&address)?)
            .build()
            .map_err(|_| Error::Address(config.to_string()))?;
        Ok(Self { http, config })
    }

    /// Sends a new value with its index, and returns the beginning of the response's body.
    ///
    /// # Errors
    /// If the request fails, or the status is not a success.
    pub async fn send(&self, index: u64, body: String) -> Result<String, Error> {
        match self.exchange(Some(index), body.into()).await? {
            WebhookResponse { status: 200..300, body, .. } => Ok(body),
            WebhookResponse { status, body, .. } => Err(Error::Webhook { code: status, body }),
        }
    }

    /// Sends a body without an index, and returns the response, whatever its status.
    ///
    /// # Errors
    /// If there is no response.
    pub async fn post(&self, body: String) -> Result<WebhookResponse, Error> {
        self.post_bytes(body.into()).await
    }

    /// Like [`post`](Self::post), for a body that is no text.
    ///
    /// # Errors
    /// If there is no response.
    pub async fn post_bytes(&self, body: Vec<u8>) -> Result<WebhookResponse, Error> {
        self.exchange(None, body).await
    }

    async fn exchange(&self, index: Option<u64>, body: Vec<u8>) -> Result<WebhookResponse, Error> {
        let config = &self.config;
        let failed = |why: &reqwest::Error| Error::Request {
            verb: verb(&config.method),
            url: config.to_string(),
            why: error::reason(why, &dialled(&config.url)),
        };
        let request = self.http.request(config.method.clone(), config.url.clone());
        let mut request = request.headers(config.headers.clone());
        if let Some(index) = index {
            request = request.header("X-Consul-Index", index);
        }
        let mut response = request.body(body).send().await.map_err(|why| failed(&why))?;
        let mut text = Vec::new();
        while text.len() < RESPONSE_BYTES_MAX
            && let Some(piece) = response.chunk().await.map_err(|why| failed(&why))?
        {
            let room = RESPONSE_BYTES_MAX - text.len();
            text.extend_from_slice(&piece[..piece.len().min(room)]);
        }
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok());
        Ok(WebhookResponse {
            status: response.status().as_u16(),
            retry_after: retry_after.map(str::to_owned),
            body: String::from_utf8_lossy(&text).into_owned(),
        })
    }
}

/// The address that the URL leads to, as error messages show it.
fn dialled(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    match url.port_or_known_default() {
        Some(port) => format!("tcp {host}:{port}"),
        None => format!("tcp {host}"),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use fakes::http::{MockServer, Response};

    use super::*;

    fn config(url: &str) -> Result<WebhookConfig, String> {
        WebhookConfig::new(url, "POST", &[], Duration::from_secs(60), false)
    }

    #[test]
    fn invalid_settings_are_refused() {
        let header = |name: &str, value: &str| {
            let headers = [(name.to_owned(), value.to_owned())];
            WebhookConfig::new("http://h", "PUT", &headers, Duration::ZERO, false).map(drop)
        };
        let cases = [
            (config("h:80/x").map(drop), "unsupported URL scheme \"h\": use http or https"),
            (config("/hook").map(drop), "invalid URL: relative URL without a base"),
            (
                WebhookConfig::new("http://h", "P T", &[], Duration::ZERO, false).map(drop),
                "invalid HTTP method \"P T\"",
            ),
            (header("a b", ""), "invalid header name \"a b\""),
            (header("key", "se\ncret"), "invalid value of the header key"),
        ];
        for (read, problem) in cases {
            assert_eq!(read, Err(problem.to_owned()));
        }
        assert_eq!(header("key", "secret"), Ok(()));
    }

    #[test]
    fn secrets_are_not_shown() {
        let headers = [("key".to_owned(), "secret".to_owned())];
        let url = "https://user:secret@h/x?key=secret";
        let config = WebhookConfig::new(url, "PUT", &headers, Duration::ZERO, false).unwrap();
        assert_eq!(config.to_string(), "https://h/x");
        assert!(!format!("{config:?}").contains("secret"));
    }

    /// Sends one notification to a server that responds with `response`; returns the head of the request and the result.
    fn notify(
        response: &'static str,
        headers: &[(String, String)],
    ) -> (String, Result<String, Error>) {
        let server = MockServer::start(move |_| Response::raw(response));
        let url = format!("{}/hook?a=b", server.url());
        let config =
            WebhookConfig::new(&url, "PUT", headers, Duration::from_secs(60), false).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let result = runtime.block_on(Webhook::new(config).unwrap().send(7, "[]\n".to_owned()));
        let request = server.requests().remove(0);
        assert_eq!(request.text(), "[]\n");
        (request.head, result)
    }

    #[test]
    fn a_notification_has_the_value_and_its_index() {
        let (request, result) = notify("HTTP/1.1 202 Fine\r\ncontent-length: 6\r\n\r\nthanks", &[]);
        assert!(request.starts_with("PUT /hook?a=b HTTP/1.1\r\n"), "{request}");
        for line in ["content-type: application/json\r\n", "x-consul-index: 7\r\n"] {
            assert!(request.contains(line), "{request}");
        }
        assert_eq!(result.unwrap(), "thanks");
    }

    #[test]
    fn a_refusal_is_an_error() {
        let headers = [
            ("X-Key".to_owned(), "a".to_owned()),
            ("X-Key".to_owned(), "b".to_owned()),
            ("Content-Type".to_owned(), "text/plain".to_owned()),
        ];
        let (request, result) = notify(
            "HTTP/1.1 302 Elsewhere\r\nlocation: /other\r\ncontent-length: 2\r\n\r\nno",
            &headers,
        );
        for line in ["x-key: a\r\n", "x-key: b\r\n", "content-type: text/plain\r\n"] {
            assert!(request.contains(line), "{request}");
        }
        assert!(!request.contains("application/json"), "{request}");
        assert_eq!(result.unwrap_err().to_string(), "Unexpected response code: 302 (no)");
    }

    #[tokio::test]
    async fn a_refused_connection_is_an_error() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let webhook = Webhook::new(config(&format!("http://{address}/x")).unwrap()).unwrap();
        let reason = webhook.send(1, String::new()).await.unwrap_err();
        assert_eq!(
            reason.to_string(),
            format!("Post http://{address}/x: dial tcp {address}: connect: connection refused")
        );
    }
}
