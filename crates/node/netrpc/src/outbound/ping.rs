//! The call `Status.Ping`, on each kind of connection that HashiCorp's agents make. It needs no token and no leader.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rpc::{Dialer, HashicorpProtocol, MaybeTlsStream};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::framing::EMPTY_BODY;
use crate::reader;

/// The largest response.
const RESPONSE_MAX: usize = 4 << 10;

/// A kind of connection to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport<'a> {
    /// With or without TLS, as the dialer is configured.
    Configured,
    /// Without TLS.
    Plaintext,
    /// With the dialer's TLS settings. With a domain, the server's certificate must be valid for `server.<datacenter>.<domain>`.
    Tls(Option<&'a str>),
    /// With TLS and no certificate, as an agent that asks for one with `auto_encrypt`.
    AutoEncrypt,
}

/// Why a server has not answered a ping.
#[derive(Debug, thiserror::Error)]
pub enum PingError {
    /// The connection or its handshake has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The dialer uses no TLS.
    #[error("this server has no verify_outgoing, and so can't verify a certificate")]
    NoTls,
    /// The certificate lacks this name.
    #[error("its certificate is not valid for {0}")]
    Name(String),
    /// The server has closed the connection, or responded with an error.
    #[error("{0}")]
    Call(Box<dyn std::error::Error + Send + Sync>),
    /// The dialer's timeout has passed.
    #[error("no response within {0:?}")]
    TimedOut(Duration),
}

/// Pings a server of the dialer's datacenter on a connection of its own.
///
/// # Errors
/// If the server doesn't answer on this kind of connection.
pub async fn ping(
    dialer: &Dialer,
    address: SocketAddr,
    transport: Transport<'_>,
) -> Result<(), PingError> {
    let pinged =
        tokio::time::timeout(dialer.timeout, Box::pin(attempt(dialer, address, transport)));
    pinged.await.unwrap_or(Err(PingError::TimedOut(dialer.timeout)))
}

async fn attempt(
    dialer: &Dialer,
    address: SocketAddr,
    transport: Transport<'_>,
) -> Result<(), PingError> {
    let mut socket = TcpStream::connect(address).await?;
    let mut stream = match transport {
        Transport::Plaintext => MaybeTlsStream::Plain(socket),
        Transport::Configured | Transport::Tls(_) => {
            dialer.secure(socket, &dialer.datacenter).await?
        }
        Transport::AutoEncrypt => {
            socket.write_u8(HashicorpProtocol::InsecureCalls.byte()).await?;
            // Only a server that issues certificates completes this handshake, and it takes no other call there.
            // `Transport::Tls` verifies the same certificate.
            tls::connect_unverified(socket).await.map_err(io::Error::other)?;
            return Ok(());
        }
    };
    if let Transport::Tls(domain) = transport {
        let MaybeTlsStream::Tls(secured) = &stream else { return Err(PingError::NoTls) };
        let datacenter = &dialer.datacenter;
        if let Some(domain) = domain.filter(|it| !secured.peer().is_server_of(datacenter, it)) {
            let domain = domain.trim_end_matches('.');
            return Err(PingError::Name(format!("server.{datacenter}.{domain}")));
        }
    }
    stream.write_u8(HashicorpProtocol::Calls.byte()).await?;
    let answered = reader::call(stream, "Status.Ping", &EMPTY_BODY, RESPONSE_MAX).await;
    answered.map(drop).map_err(|error| PingError::Call(error.into()))
}
