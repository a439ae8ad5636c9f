//! The requests of auth methods. They follow the address rules of HTTP checks, and no redirect.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Method, Response};
use hyper::body::Incoming;
use login::FetchError;
use tokio::runtime::Handle;

use super::exchange::Connection;
use super::http_request::RequestParts;
use super::url::{Scheme, Url};
use super::{Shared, dial, exchange, tls};
use crate::definition::HttpRequest;

/// The time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The longest response.
const BODY_MAX: usize = 1 << 20;

/// Sends the requests of auth methods.
#[derive(Debug, Clone)]
pub struct Fetcher {
    allow_link_local: bool,
    shared: Arc<Shared>,
    runtime: Handle,
}

impl Fetcher {
    /// Creates a fetcher that works on this runtime.
    pub fn new(allow_link_local: bool, runtime: Handle) -> Self {
        Self { allow_link_local, shared: Arc::default(), runtime }
    }

    async fn connect(
        &self,
        url: &Url,
        authorities: model::Text,
    ) -> Result<Box<dyn Connection>, FetchError> {
        let resolver = &self.shared.resolver;
        let found = resolver.addresses(&url.host, url.port).await?;
        let addresses = if self.allow_link_local { found } else { resolver.permitted(found)? };
        let connection = dial::connect(&addresses).await?;
        if url.scheme == Scheme::Http {
            return Ok(Box::new(connection));
        }
        let shared = Arc::clone(&self.shared);
        // Reading the system's authorities takes milliseconds.
        let config = scheduler::offload(scheduler::Priority::Low, move || {
            tls::trusting(&authorities, &shared.tls)
        })
        .await?;
        Ok(Box::new(tls::encrypt(connection, url.server_name(), config).await?))
    }

    async fn send(self, wanted: login::Request) -> Result<Vec<u8>, FetchError> {
        let url = Url::parse(&wanted.url)?;
        let definition = HttpRequest::default();
        let mut request = RequestParts::new(&definition, None)?
            .build(&url, &HeaderValue::from_static("Consul"))?;
        let json = HeaderValue::from_static("application/json");
        request.headers_mut().insert(ACCEPT, json.clone());
        if !wanted.bearer.0.is_empty() {
            request.headers_mut().insert(
                AUTHORIZATION,
                HeaderValue::try_from([b"Bearer ", &*wanted.bearer.0].concat())?,
            );
        }
        if let Some(body) = &wanted.body {
            (*request.method_mut(), *request.body_mut()) = (Method::POST, body.0.to_string());
            request.headers_mut().insert(CONTENT_TYPE, json);
        }
        let connection = self.connect(&url, wanted.authorities).await?;
        let read = async |mut response: Response<Incoming>| -> Result<Vec<u8>, FetchError> {
            if !response.status().is_success() {
                return Err(format!("the response has status {}", response.status()).into());
            }
            let mut body = Vec::new();
            let take = |chunk: &[u8]| {
                body.extend_from_slice(chunk);
                if body.len() > BODY_MAX {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            };
            exchange::read_body(response.body_mut(), take).await?;
            if body.len() > BODY_MAX {
                Err(format!("the response exceeds {BODY_MAX} bytes").into())
            } else {
                Ok(body)
            }
        };
        exchange::send(connection, request, read).await?
    }
}

impl login::Fetch for Fetcher {
    fn fetch(&self, request: login::Request) -> BoxFuture<'static, Result<Vec<u8>, FetchError>> {
        // The set aborts the task with the request that waits for it.
        let mut task = tokio::task::JoinSet::new();
        task.spawn_on(tokio::time::timeout(TIMEOUT, self.clone().send(request)), &self.runtime);
        Box::pin(async move {
            match task.join_next().await {
                Some(Ok(Ok(sent))) => sent,
                _ => Err(format!("no response within {TIMEOUT:?}").into()),
            }
        })
    }
}
