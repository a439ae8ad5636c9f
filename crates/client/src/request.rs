//! Requests to an agent: building, sending, and reading the response within bounds.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fmt, io};

use bytes::{Bytes, BytesMut};
use futures::{TryStream, TryStreamExt};
use locks::Mutex;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, StatusCode, Url};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};

use crate::clock::BootInstant;
use crate::error::{ConnectionFault, Error};
use crate::retry::{RETRY_TIMEOUT, retry_delay};
use crate::token_source::{TokenSource, Tokens};
use crate::transport::{Body, HttpTransport, Pieces, Request, Response, Transport};
use crate::{AclNotice, AclNotices, Address, Answer, Meta, QueryOptions, Tls};

/// The configuration of a client.
#[derive(Clone)]
pub struct Config {
    /// The agent's address. Default: `127.0.0.1:8500`.
    pub address: Address,
    /// The token of calls that have none of their own. Default: empty, no token.
    pub token: String,
    /// User name and password for a proxy in front of the agent. Default: none.
    pub credentials: Option<Credentials>,
    /// TLS options for HTTPS addresses. Default: the system's certificate authorities.
    pub tls: Tls,
    /// The timeout for establishing a connection. Default: 30 s.
    pub connect_timeout: Duration,
    /// How long neither side may transfer data. Default: 15 minutes, longer than the longest blocking query.
    pub silence_timeout: Duration,
    /// The maximum size of a response in memory, in bytes. Snapshots are streamed and not limited. Default: 4 GiB.
    pub answer_size_max: u64,
}

/// A user name and password for HTTP basic authentication.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    /// The user name.
    pub user: String,
    /// The password, if there is one.
    pub password: Option<String>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            address: Address::default(),
            token: String::new(),
            credentials: None,
            tls: Tls::default(),
            connect_timeout: Duration::from_secs(30),
            silence_timeout: Duration::from_secs(15 * 60),
            answer_size_max: 4 << 30,
        }
    }
}

// Without tokens and passwords, which must not reach a log.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("address", &self.address).finish_non_exhaustive()
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

/// A client of one agent. Connections are reused, also by clones.
#[derive(Debug, Clone)]
pub struct Client {
    transport: Arc<dyn Transport>,
    config: Config,
    retry_timeout: Duration,
    /// Why the last request got no response.
    fault: Arc<Mutex<Option<ConnectionFault>>>,
    acl_notices: AclNotices,
    /// What takes the place of the token in `config`.
    tokens: Option<Arc<Tokens>>,
}

/// A request before it is sent. It has no `Debug`, because of its token.
pub(crate) struct ApiRequest {
    method: Method,
    path: String,
    parameters: Vec<(&'static str, String)>,
    token: String,
    headers: Vec<(&'static str, String)>,
    body: Body,
    /// Counts the chunks of the body that were sent, so that a long upload isn't taken for an idle connection.
    sent: Arc<AtomicU64>,
}

impl ApiRequest {
    pub(crate) fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            parameters: Vec::new(),
            token: String::new(),
            headers: Vec::new(),
            body: Body::Whole(Bytes::new()),
            sent: Arc::default(),
        }
    }

    pub(crate) fn parameters(mut self, more: Vec<(&'static str, String)>) -> Self {
        self.parameters.extend(more);
        self
    }

    pub(crate) fn parameter(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.parameters.push((name, value.into()));
        self
    }

    pub(crate) fn token(mut self, token: &str) -> Self {
        token.clone_into(&mut self.token);
        self
    }

    /// Adds headers, whose names are in lower case.
    pub(crate) fn headers(mut self, more: Vec<(&'static str, String)>) -> Self {
        self.headers.extend(more);
        self
    }

    pub(crate) fn stream<S>(mut self, body: S) -> Self
    where
        S: TryStream<Ok = Bytes, Error = io::Error> + Send + 'static,
    {
        let sent = Arc::clone(&self.sent);
        let counted = body.inspect_ok(move |_| {
            sent.fetch_add(1, Ordering::Relaxed);
        });
        self.body = Body::Pieces(Pieces::new(counted.into_stream()));
        self
    }

    pub(crate) fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = Body::Whole(body.into());
        self
    }

    pub(crate) fn json(self, body: &impl serde::Serialize) -> Self {
        self.body(serde_json::to_vec(body).expect("the keys of a body are strings"))
    }

    /// Returns false for a streamed body, which can be sent only once.
    pub(crate) fn is_repeatable(&self) -> bool {
        matches!(self.body, Body::Whole(_))
    }
}

impl Client {
    /// Creates a client for the agent at the configured address. Sends nothing yet.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn new(config: Config) -> Result<Self, Error> {
        let transport = HttpTransport::new(&config)?;
        Self::with_transport(transport, config)
    }

    /// Creates a client that sends requests through `transport`. The connection settings of `config` have no effect.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn with_transport(
        transport: impl Transport + 'static,
        config: Config,
    ) -> Result<Self, Error> {
        let transport = Arc::new(transport);
        let client = Self {
            transport,
            config,
            retry_timeout: RETRY_TIMEOUT,
            fault: Arc::default(),
            acl_notices: AclNotices::default(),
            tokens: None,
        };
        client.headers("")?;
        Ok(client)
    }

    /// Takes the token of requests that name none from `source`, instead of the configuration.
    ///
    /// A request that is denied is sent once more if the source has another token, unless its body is streamed.
    #[must_use]
    pub fn with_token_source(self, source: Arc<dyn TokenSource>) -> Self {
        let tokens = Some(Arc::new(Tokens::new(source)));
        // The source may log in through a clone, whose requests have no token on purpose.
        Self { tokens, acl_notices: AclNotices::default(), ..self }
    }

    /// Returns the port that the client uses because its address names none.
    pub fn implied_port(&self) -> Option<u16> {
        self.config.address.implied_port()
    }

    /// Returns whether the network can't read a request: it stays on this machine, or has TLS with a verified certificate.
    pub fn is_confidential(&self) -> bool {
        let Config { address, tls, .. } = &self.config;
        address.is_local() || (matches!(address, Address::Https(_)) && !tls.skip_verification)
    }

    /// Returns why the last request of this client or a clone got no response, if the cause is a common one.
    pub fn connection_fault(&self) -> Option<ConnectionFault> {
        *self.fault.lock()
    }

    pub(crate) fn tokens(&self) -> Option<&Tokens> {
        self.tokens.as_deref()
    }

    /// Returns the configured token: that of requests that name no other, unless the client has a [`TokenSource`].
    pub fn token(&self) -> &str {
        &self.config.token
    }

    /// Returns whether ACLs have denied a request without a token, or have removed results from its response.
    pub fn has_lacked_token(&self) -> bool {
        self.acl_notices.greatest() == Some(AclNotice::NoToken)
    }

    /// Returns what the responses to this client and its clones have told about access control.
    pub fn acl_notices(&self) -> &AclNotices {
        &self.acl_notices
    }

    /// Collects what responses tell about access control in `acl_notices`: apart from clones, or together with other clients.
    #[must_use]
    pub fn with_acl_notices(self, acl_notices: AclNotices) -> Self {
        Self { acl_notices, ..self }
    }

    /// Sets how long a request is retried that the servers refuse with 429 and `Retry-After`. Default: 20 s.
    #[must_use]
    pub fn with_retry_timeout(self, retry_timeout: Duration) -> Self {
        Self { retry_timeout, ..self }
    }

    /// Sends a request, repeats it after refusals, and returns the last response, whatever its status.
    ///
    /// The response to a repetition has the time at which that was sent as an extension of type [`BootInstant`].
    pub(crate) async fn send(&self, mut request: ApiRequest) -> Result<Response, Error> {
        let (started, mut repeated_at) = (Instant::now(), None);
        loop {
            let is_repeatable = request.is_repeatable();
            let mut response = match self.tokens().filter(|_| request.token.is_empty()) {
                Some(tokens) => Box::pin(tokens.send(self, &mut request)).await?,
                None => self.send_once(&mut request, None).await?,
            };
            let is_in_time = |delay: &Duration| started.elapsed() + *delay <= self.retry_timeout;
            let Some(delay) = retry_delay(&response).filter(|it| is_repeatable && is_in_time(it))
            else {
                if let Some(at) = repeated_at {
                    response.extensions_mut().insert::<BootInstant>(at);
                }
                return Ok(response);
            };
            drop(response);
            sleep(delay).await;
            repeated_at = Some(BootInstant::now());
        }
    }

    /// Sends a request, with `token` instead of its own if there is one.
    pub(crate) async fn send_once(
        &self,
        request: &mut ApiRequest,
        token: Option<&str>,
    ) -> Result<Response, Error> {
        let token = token.unwrap_or(&request.token);
        let verb = verb(&request.method);
        let url = self.url(request)?;
        let mut http_request = Request::new(match &mut request.body {
            Body::Whole(bytes) => Body::Whole(bytes.clone()),
            stream @ Body::Pieces(_) => std::mem::replace(stream, Body::Whole(Bytes::new())),
        });
        *http_request.method_mut() = request.method.clone();
        *http_request.headers_mut() = self.headers(token)?;
        for &(name, ref value) in &request.headers {
            let value = value.parse().map_err(|_| Error::Header(name))?;
            http_request.headers_mut().insert(name, value);
        }
        *http_request.uri_mut() =
            (url.as_str().parse()).map_err(|_| Error::Address(url.to_string()))?;
        let failed = |why| Error::Request { verb, url: url.to_string(), why };
        let response = self.transport.send(http_request);
        let response = self.unless_idle(&request.sent, response).await;
        let error = response.as_ref().and_then(|it| it.as_ref().err());
        *self.fault.lock() = error.and_then(ConnectionFault::within);
        let mut response = match response {
            Some(response) => response.map_err(|why| failed(why.to_string()))?,
            None => return Err(failed("i/o timeout".to_owned())),
        };
        let has_token = !token.is_empty() || !self.config.token.is_empty();
        self.acl_notices.on_head(&request.method, has_token, &mut response);
        Ok(response)
    }

    fn url(&self, request: &ApiRequest) -> Result<Url, Error> {
        let text = format!("{}{}", self.config.address.base(), request.path);
        let mut url = Url::parse(&text).map_err(|_| Error::Address(text))?;
        if !request.parameters.is_empty() {
            url.query_pairs_mut().extend_pairs(&request.parameters);
        }
        Ok(url)
    }

    /// Waits for `work`; `None` if neither side transfers data for the silence timeout.
    async fn unless_idle<T>(&self, sent: &AtomicU64, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let mut before = sent.load(Ordering::Relaxed);
        loop {
            if let Ok(done) = timeout(self.config.silence_timeout, &mut work).await {
                return Some(done);
            }
            let now = sent.load(Ordering::Relaxed);
            if now == before {
                return None;
            }
            before = now;
        }
    }

    /// Sends a request that must succeed with status 200.
    pub(crate) async fn send_ok(&self, request: ApiRequest) -> Result<Response, Error> {
        let response = self.send(request).await?;
        if response.status() == StatusCode::OK {
            Ok(response)
        } else {
            Err(self.unexpected(response).await)
        }
    }

    /// Returns the error for a response with an unexpected status, with the beginning of its body.
    pub(crate) async fn unexpected(&self, mut response: Response) -> Error {
        let code = response.status().as_u16();
        Error::Unexpected { code, body: self.error_text(&mut response).await }
    }

    /// Reads the beginning of the body of a response that is no success.
    pub(crate) async fn error_text(&self, response: &mut Response) -> String {
        const TEXT_MAX: usize = 64 << 10;
        let mut text = BytesMut::new();
        while let Ok(Some(chunk)) = self.chunk(response).await {
            text.extend_from_slice(&chunk[..chunk.len().min(TEXT_MAX - text.len())]);
            if text.len() == TEXT_MAX {
                break;
            }
        }
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Reads the whole body of a response.
    pub(crate) async fn bytes(&self, mut response: Response) -> Result<Bytes, Error> {
        let mut body = BytesMut::new();
        while let Some(chunk) = self.chunk(&mut response).await? {
            if (body.len() + chunk.len()) as u64 > self.config.answer_size_max {
                return Err(Error::TooLarge(self.config.answer_size_max));
            }
            body.extend_from_slice(&chunk);
        }
        self.acl_notices.on_body(&response, &body);
        Ok(body.freeze())
    }

    /// Returns the next chunk of a response's body.
    pub(crate) async fn chunk(&self, response: &mut Response) -> Result<Option<Bytes>, Error> {
        match timeout(self.config.silence_timeout, next_chunk(response)).await {
            Ok(chunk) => chunk,
            Err(_) => Err(Error::Body("i/o timeout".to_owned())),
        }
    }

    /// Decodes the body of a response from JSON.
    pub(crate) async fn json<T: DeserializeOwned>(&self, response: Response) -> Result<T, Error> {
        let body = self.bytes(response).await?;
        serde_json::from_slice(&body).map_err(|error| Error::Decode(error.to_string()))
    }

    /// Sends a read whose response is JSON; `null` becomes the default value.
    pub(crate) async fn read<T: DeserializeOwned + Default>(
        &self,
        request: ApiRequest,
        options: &QueryOptions,
    ) -> Result<Answer<T>, Error> {
        let request = request.parameters(options.parameters()).token(&options.token);
        let response = self.send_ok(request).await?;
        let meta = Self::meta(&response);
        let value = self.json::<Option<T>>(response).await?;
        Ok(Answer { value: value.unwrap_or_default(), meta })
    }

    /// Returns the metadata in the headers of a response.
    pub(crate) fn meta(response: &Response) -> Meta {
        Meta::from_headers(response.headers())
    }

    fn headers(&self, token: &str) -> Result<HeaderMap, Error> {
        const TOKEN: HeaderName = HeaderName::from_static("x-consul-token");
        let token = if token.is_empty() { &self.config.token } else { token };
        let mut headers = HeaderMap::new();
        if !token.is_empty() {
            let mut value = HeaderValue::from_str(token).map_err(|_| Error::Header("token"))?;
            value.set_sensitive(true);
            headers.insert(TOKEN, value);
        }
        if let Some(Credentials { user, password }) = &self.config.credentials {
            let both = format!("{user}:{}", password.as_deref().unwrap_or_default());
            let both = base64_simd::STANDARD.encode_to_string(both.as_bytes());
            let value = HeaderValue::try_from(format!("Basic {both}"));
            let mut value = value.map_err(|_| Error::Header("user and password"))?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        Ok(headers)
    }
}

/// Returns the next chunk of a response's body, without a timeout.
pub(crate) async fn next_chunk(response: &mut Response) -> Result<Option<Bytes>, Error> {
    let piece = response.body_mut().try_next().await;
    piece.map_err(|error| Error::Body(error.to_string()))
}

/// Returns the method as Consul 0.7.1's error messages write it.
pub(crate) fn verb(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "Get",
        "PUT" => "Put",
        "POST" => "Post",
        "DELETE" => "Delete",
        "PATCH" => "Patch",
        _ => "Request",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run<T>(work: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(work)
    }

    #[test]
    fn an_idle_connection_times_out() {
        // It accepts connections and never responds.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let config = Config {
            address: address.parse().unwrap(),
            silence_timeout: Duration::from_millis(20),
            ..Config::default()
        };
        let client = Client::new(config).unwrap();
        let why = run(client.agent_stats()).unwrap_err().to_string();
        assert_eq!(why, format!("Get http://{address}/v1/agent/self: i/o timeout"));
    }

    #[test]
    fn an_upload_in_progress_does_not_time_out() {
        let client =
            Client::new(Config { silence_timeout: Duration::from_millis(20), ..Config::default() })
                .unwrap();
        let sent = AtomicU64::new(0);
        let pieces = async {
            for _ in 0..10 {
                tokio::time::sleep(Duration::from_millis(10)).await;
                sent.fetch_add(1, Ordering::Relaxed);
            }
        };
        run(async {
            tokio::time::pause();
            assert_eq!(client.unless_idle(&sent, pieces).await, Some(()));
            assert_eq!(client.unless_idle(&sent, std::future::pending::<()>()).await, None);
        });
    }

    #[test]
    fn secrets_stay_out_of_debug_output() {
        let config = Config {
            token: "secret".to_owned(),
            credentials: Some(Credentials {
                user: "me".to_owned(),
                password: Some("secret".to_owned()),
            }),
            ..Config::default()
        };
        let shown = format!("{config:?} {:?}", config.credentials);
        assert!(!shown.contains("secret"), "{shown}");
    }
}
