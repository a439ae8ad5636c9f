//! HTTP/2 connections, and the check that sends a PING frame (RFC 9113, section 6.7). Its status is
//! passing if the server acknowledges the frame, else critical.
//!
//! Connections without TLS use prior knowledge (section 3.3).

use std::pin::pin;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use h2::client::{Builder, SendRequest};
use tokio::time::timeout;

use super::exchange::Connection;
use super::target::Target;
use super::{Probe, ProbeResult, dial};

/// The largest size of the headers, and of the trailers, of a response.
const HEADERS_SIZE_MAX: u32 = 32 << 10;

/// The future that reads and writes the frames of a connection.
type Driver = h2::client::Connection<Box<dyn Connection>>;

/// Opens a connection. It closes when the sender is dropped.
pub(super) async fn connect(target: &Target) -> Result<(SendRequest<Bytes>, Driver), String> {
    let stream = target.connect(Some("h2")).await?;
    let mut builder = Builder::new();
    builder.enable_push(false).max_header_list_size(HEADERS_SIZE_MAX);
    builder.handshake(stream).await.map_err(describe)
}

/// Drives the connection until `exchange` completes.
pub(super) async fn drive<T>(
    driver: Driver,
    exchange: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let mut exchange = pin!(exchange);
    let closed = tokio::select! { biased;
        done = &mut exchange => return done,
        closed = driver => closed,
    };
    // The response may have arrived before the end. If not, the connection's error is the cause.
    exchange.await.map_err(|error| closed.err().map_or(error, describe))
}

/// Runs a probe within the timeout of its target.
pub(super) async fn with_timeout(
    target: &Target,
    probe: BoxFuture<'_, Result<(), String>>,
) -> Result<(), String> {
    let outcome = timeout(target.timeout, probe).await;
    outcome.unwrap_or_else(|_| Err(format!("no response within {:?}", target.timeout)))
}

pub(super) fn describe(error: h2::Error) -> String {
    let cause = error.get_io().map_or_else(|| error.to_string(), dial::error_text);
    format!("{cause}; verify that the port serves HTTP/2, and whether it needs TLS")
}

#[derive(Debug)]
pub(super) struct H2Ping(pub(super) Target);

impl H2Ping {
    async fn ping(&self) -> Result<(), String> {
        let (_sender, mut driver) = connect(&self.0).await?;
        let mut pings = driver.ping_pong().ok_or("the connection does not support pings")?;
        let pong = async { pings.ping(h2::Ping::opaque()).await.map(drop).map_err(describe) };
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
