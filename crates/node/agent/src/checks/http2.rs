//! HTTP/2 connections, and the check that sends a PING frame (RFC 9113, section 6.7). Its status is
//! passing if the server acknowledges the frame, else critical.
//!
//! Connections without TLS use prior knowledge (section 3.3).

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use h2::client::{Builder, SendRequest};
use tokio::time::timeout;

use super::exchange::Connection;
use super::target::{ConnectError, Target};
use super::{Probe, ProbeResult, dial};

/// The largest size of the headers, and of the trailers, of a response.
const HEADERS_SIZE_MAX: u32 = 32 << 10;

/// The future that reads and writes the frames of a connection.
type Driver = h2::client::Connection<Box<dyn Connection>>;

/// Why an exchange over HTTP/2 failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Http2Error {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("{}; verify that the port serves HTTP/2, and whether it needs TLS", cause(.0))]
    Protocol(#[from] h2::Error),
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("the connection does not support pings")]
    NoPings,
}

fn cause(error: &h2::Error) -> String {
    error.get_io().map_or_else(|| error.to_string(), dial::error_text)
}

/// Opens a connection. It closes when the sender is dropped.
pub(super) async fn connect(target: &Target) -> Result<(SendRequest<Bytes>, Driver), Http2Error> {
    let stream = target.connect(Some("h2")).await?;
    let mut builder = Builder::new();
    builder.enable_push(false).max_header_list_size(HEADERS_SIZE_MAX);
    builder.handshake(stream).await.map_err(Http2Error::Protocol)
}

/// Drives the connection until `exchange` completes.
pub(super) async fn drive<T, E: From<h2::Error>>(
    driver: Driver,
    exchange: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let mut exchange = pin!(exchange);
    let closed = tokio::select! { biased;
        done = &mut exchange => return done,
        closed = driver => closed,
    };
    // The response may have arrived before the end. If not, the connection's error is the cause.
    exchange.await.map_err(|error| closed.err().map_or(error, E::from))
}

/// Runs a probe within the timeout of its target.
pub(super) async fn with_timeout<E: From<Http2Error>>(
    target: &Target,
    probe: BoxFuture<'_, Result<(), E>>,
) -> Result<(), E> {
    let outcome = timeout(target.timeout, probe).await;
    outcome.unwrap_or_else(|_| Err(Http2Error::Timeout(target.timeout).into()))
}

#[derive(Debug)]
pub(super) struct H2Ping(pub(super) Target);

impl H2Ping {
    async fn ping(&self) -> Result<(), Http2Error> {
        let (_sender, mut driver) = connect(&self.0).await?;
        let mut pings = driver.ping_pong().ok_or(Http2Error::NoPings)?;
        let pong =
            async { pings.ping(h2::Ping::opaque()).await.map(drop).map_err(Http2Error::Protocol) };
        drive(driver, pong).await
    }
}

impl Probe for H2Ping {
    fn check(&self) -> BoxFuture<'_, ProbeResult> {
        Box::pin(async {
            match with_timeout(&self.0, self.ping().boxed()).await {
                Ok(()) => ProbeResult::passing("HTTP2 ping was successful"),
                Err(error) => ProbeResult::critical(format!("HTTP2 ping failed: {error}")),
            }
        })
    }
}
