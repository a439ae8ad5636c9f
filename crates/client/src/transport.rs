//! The transport of requests: HTTP over sockets, or a replacement for simulations and tests.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::{fmt, io};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, TryStreamExt};

use crate::Address;
use crate::error::{self, Error};
use crate::request::Config;

/// A body as a stream of chunks. An error ends it.
pub struct Pieces(BoxStream<'static, io::Result<Bytes>>);

impl Pieces {
    /// Wraps a stream of chunks.
    pub fn new(pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> Self {
        Self(pieces.boxed())
    }
}

impl Stream for Pieces {
    type Item = io::Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl fmt::Debug for Pieces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pieces")
    }
}

/// A complete request, including the token.
pub type Request = http::Request<Body>;

/// The head of a response, with its body as a stream.
pub type Response = http::Response<Pieces>;

/// The body of a request.
pub enum Body {
    /// The complete body; its length is sent in the header.
    Whole(Bytes),
    /// A body that is produced while it is sent.
    Pieces(Pieces),
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Without the content, which may be secret.
            Self::Whole(bytes) => write!(f, "Whole({} bytes)", bytes.len()),
            Self::Pieces(pieces) => pieces.fmt(f),
        }
    }
}

/// Sends requests to an agent.
///
/// Clients use HTTP over sockets unless they are created with
///  [`Client::with_transport`](crate::Client::with_transport), as in simulations.
pub trait Transport: fmt::Debug + Send + Sync {
    /// Sends a request, and returns when the head of the response has arrived, whatever its status.
    ///
    /// If the future is dropped, the request may or may not have reached the agent. The text of an error is shown
    ///  behind the method and the URL, so it should contain only the reason.
    fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>>;
}

/// HTTP over sockets. Connections are reused.
#[derive(Debug)]
pub(crate) struct HttpTransport {
    http: reqwest::Client,
    /// The address, as error messages show it.
    dialled: String,
}

impl HttpTransport {
    pub(crate) fn new(config: &Config) -> Result<Self, Error> {
        let tls = config.tls.client_config(&config.address)?;
        let mut builder = reqwest::Client::builder()
            .no_proxy()
            // A redirect would carry the token elsewhere; the API has no use for one.
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(config.connect_timeout)
            .tls_backend_preconfigured(tls);
        if let Address::Unix(path) = &config.address {
            builder = builder.unix_socket(path.clone());
        }
        let http = builder.build().map_err(|_| Error::Address(config.address.base()))?;
        Ok(Self { http, dialled: config.address.dialled() })
    }
}

impl Transport for HttpTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>> {
        let failed = |error| error::unanswered(&error, &self.dialled);
        async move {
            let request = reqwest::Request::try_from(request).map_err(failed)?;
            let mut response = self.http.execute(request).await.map_err(failed)?;
            let (status, headers) = (response.status(), std::mem::take(response.headers_mut()));
            let dialled = self.dialled.clone();
            let broken = move |error| io::Error::other(error::reason(&error, &dialled));
            let body = Pieces::new(response.bytes_stream().map_err(broken));
            let mut response = Response::new(body);
            *response.status_mut() = status;
            *response.headers_mut() = headers;
            Ok(response)
        }
        .boxed()
    }
}

impl From<Body> for reqwest::Body {
    fn from(body: Body) -> Self {
        match body {
            Body::Whole(bytes) => bytes.into(),
            Body::Pieces(pieces) => Self::wrap_stream(pieces),
        }
    }
}

#[cfg(test)]
mod tests {

    use locks::Mutex;

    use super::*;
    use crate::{Client, Credentials, KvPut, PutCondition, WriteOptions};

    /// Responds with `true` in two chunks, and records the requests.
    #[derive(Debug, Default)]
    struct Echo {
        requests: Mutex<Vec<String>>,
    }

    impl Transport for std::sync::Arc<Echo> {
        fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>> {
            async move {
                let line = format!(
                    "{} {} {:?} {:?} {:?}",
                    request.method(),
                    request.uri(),
                    request.headers().get("x-consul-token"),
                    request.headers().get("authorization"),
                    request.body()
                );
                self.requests.lock().push(line);
                if request.uri().path() == "/v1/kv/gone" {
                    return Err(io::Error::other("unreachable"));
                }
                let pieces = [Bytes::from("tr"), Bytes::from("ue")].map(Ok);
                Ok(Response::new(Pieces::new(futures::stream::iter(pieces))))
            }
            .boxed()
        }
    }

    fn put(key: &str) -> KvPut {
        KvPut {
            key: key.to_owned(),
            value: Bytes::from("blue"),
            flags: 0,
            condition: PutCondition::Unchanged(7),
        }
    }

    #[tokio::test]
    async fn a_client_uses_the_given_transport() {
        let echo = std::sync::Arc::new(Echo::default());
        let config = Config {
            token: "secret".to_owned(),
            credentials: Some(Credentials {
                user: "me".to_owned(),
                password: Some("pass".to_owned()),
            }),
            ..Config::default()
        };
        let client = Client::with_transport(std::sync::Arc::clone(&echo), config).unwrap();
        let options = WriteOptions { datacenter: "d c".to_owned(), ..WriteOptions::default() };
        assert!(client.kv_put(&put("a b"), &options).await.unwrap());
        let requests = echo.requests.lock().clone();
        assert_eq!(
            requests,
            [
                "PUT http://127.0.0.1:8500/v1/kv/a%20b?dc=d+c&cas=7 Some(Sensitive) Some(Sensitive) Whole(4 bytes)"
            ]
        );
        let reason = client.kv_put(&put("gone"), &WriteOptions::default()).await.unwrap_err();
        assert_eq!(reason.to_string(), "Put http://127.0.0.1:8500/v1/kv/gone?cas=7: unreachable");
    }
}
