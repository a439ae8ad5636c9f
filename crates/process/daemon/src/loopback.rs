//! A client's way to the HTTP API of its own agent, without a socket.

use std::{fmt, io};

use client::{Body, Pieces, Request, Response, Transport};
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryStreamExt as _, stream};
use http::{HeaderName, HeaderValue};
use http_server::{ResponseBody, Service as _, ServiceResponse};

/// Calls the handlers on the caller's thread.
pub(super) struct Loopback(pub(super) api::Router);

impl fmt::Debug for Loopback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Loopback")
    }
}

impl Transport for Loopback {
    fn send(&self, request: Request) -> BoxFuture<'_, io::Result<Response>> {
        self.call(request).boxed()
    }
}

impl Loopback {
    async fn call(&self, request: Request) -> io::Result<Response> {
        let (head, Body::Whole(body)) = request.into_parts() else {
            return Err(io::Error::other("an agent sends no stream to itself"));
        };
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let headers = head
            .headers
            .iter()
            .filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
        let request =
            http_server::Request::new(&head.method, target, &Vec::from_iter(headers), body);
        let answer = match self.0.call(request.ok_or(io::ErrorKind::InvalidInput)?) {
            ServiceResponse::Ready(answer) => answer,
            ServiceResponse::LongPoll(answer) => answer.await,
            // Such a request must complete even if its caller is gone.
            ServiceResponse::Deferred(answer) => tokio::spawn(answer).await?,
        };
        let mut response = http::Response::builder().status(answer.status);
        for (name, value) in answer.headers() {
            let name = HeaderName::try_from(name).map_err(io::Error::other)?;
            response = response
                .header(name, HeaderValue::try_from(value.to_string()).map_err(io::Error::other)?);
        }
        let body = match answer.body {
            ResponseBody::Full(bytes) => Pieces::new(stream::iter([Ok(bytes)])),
            ResponseBody::Stream(chunks) => Pieces::new(chunks.map_err(io::Error::other)),
        };
        response.body(body).map_err(io::Error::other)
    }
}
