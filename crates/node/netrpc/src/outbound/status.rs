//! The call `Status.Peers`, on a connection of its own.

use std::net::SocketAddr;
use std::time::Duration;

use rpc::{Dialer, HashicorpProtocol};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout_at};
use wire::msgpack::{DecodeError, Decoder};

use crate::connection_error::ConnectionError;
use crate::framing::EMPTY_BODY;
use crate::reader;

/// The largest response.
const RESPONSE_MAX: usize = 64 << 10;

/// The time for a process that has closed one socket on its way out to close the others.
const EXIT_TIME: Duration = Duration::from_millis(100);

/// Why a server's peers are unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeersError {
    /// Nothing accepts a connection at the address.
    #[error("no connection")]
    Unreachable,
    /// A server runs there.
    #[error("{0}")]
    Unanswered(String),
}

/// Returns the `ip:port` of the Raft peers that a HashiCorp server of the dialer's datacenter knows. It needs no token and no leader.
///
/// # Errors
/// If the server twice gives no answer within the dialer's timeout, or an error.
pub async fn peers(dialer: &Dialer, address: SocketAddr) -> Result<Vec<String>, PeersError> {
    match attempt(dialer, address).await {
        // The port of a process that was just killed accepts a connection, and then resets it.
        Err(PeersError::Unanswered(_)) => {
            sleep(EXIT_TIME).await;
            attempt(dialer, address).await
        }
        result => result,
    }
}

async fn attempt(dialer: &Dialer, address: SocketAddr) -> Result<Vec<String>, PeersError> {
    let deadline = Instant::now() + dialer.timeout;
    let Ok(Ok(stream)) = timeout_at(deadline, TcpStream::connect(address)).await else {
        return Err(PeersError::Unreachable);
    };
    timeout_at(deadline, Box::pin(ask(dialer, stream)))
        .await
        .unwrap_or_else(|_| Err(ConnectionError::NoResponse(dialer.timeout)))
        .map_err(|error| PeersError::Unanswered(error.to_string()))
}

async fn ask(dialer: &Dialer, stream: TcpStream) -> Result<Vec<String>, ConnectionError> {
    let secured = dialer.secure(stream, &dialer.datacenter).await;
    let mut stream = secured.map_err(|error| ConnectionError::Reported(error.to_string()))?;
    reader::write(&mut stream, &[HashicorpProtocol::Calls.byte()]).await?;
    let body = reader::call(stream, "Status.Peers", &EMPTY_BODY, RESPONSE_MAX).await?;
    decode_peers(&body).map_err(ConnectionError::invalid_response)
}

fn decode_peers(body: &[u8]) -> Result<Vec<String>, DecodeError> {
    let mut decoder = Decoder::new(body);
    let mut peers = Vec::new();
    for _ in 0..decoder.array()?.unwrap_or(0) {
        peers.push(String::from_utf8_lossy(decoder.bytes()?).into_owned());
    }
    Ok(peers)
}
