//! The byte streams below calls. An agent has TCP with TLS; the simulation has its own, so that it runs all that is above them.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use crate::liveness::Tracked;
use crate::preface::Protocol;
use crate::{Admission, Dialer, RpcHandler, inbound, snapshots};

/// One end of a connection.
pub trait Socket: AsyncRead + AsyncWrite + Tracked + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Tracked + Send + Unpin> Socket for T {}

/// Opens the connections of a [`Pool`](crate::Pool).
pub trait Connect: fmt::Debug + Send + Sync {
    /// Connects to the server of a datacenter at this address, within a timeout. An empty name means the local datacenter.
    fn connect<'a>(
        &'a self,
        address: SocketAddr,
        datacenter: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Socket>, String>>;
}

impl Connect for Dialer {
    fn connect<'a>(
        &'a self,
        address: SocketAddr,
        datacenter: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn Socket>, String>> {
        Box::pin(async move { Ok(Box::new(self.dial(address, datacenter).await?) as _) })
    }
}

/// Serves a connection of a member that no [`Listener`](crate::Listener) has accepted, and returns why it has ended.
///
/// # Errors
/// If it doesn't begin with one of our protocols.
pub async fn serve_socket(
    mut socket: Box<dyn Socket>,
    peer: IpAddr,
    handler: Arc<dyn RpcHandler>,
    Admission { shared, budgets }: Admission,
) -> io::Result<String> {
    let protocol = Protocol::from_byte(socket.read_u8().await?);
    let version = socket.read_u8().await?;
    let protocol = protocol.filter(|it| it.preface()[1] == version);
    Ok(match protocol.ok_or(io::ErrorKind::InvalidData)? {
        Protocol::Snapshot => snapshots::serve(socket, peer, handler).await,
        protocol => inbound::run(socket, peer, protocol, handler, shared, budgets, false).await,
    })
}
