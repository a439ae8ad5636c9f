//! The network interface of a member: datagrams that may get lost, and requests over connections.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::keyring::{KeyChange, KeyChangeResult};
use crate::member_file::{PendingWrite, WriteResult};

/// The maximum size of a datagram that is sent, in bytes.
pub const DATAGRAM_SIZE_MAX: usize = 1400;

/// The same for one that is accepted. memberlist aims at 1,400 too, but doesn't count a checksum and the first length
/// (`sendMsg` and `rawSendMsgPacket` in its `net.go`).
pub(crate) const RECEIVED_SIZE_MAX: usize = 2048;

/// The maximum size of a request or response over a connection, in bytes: enough for 30,000 members with full
/// tags.
pub const EXCHANGE_SIZE_MAX: usize = 16 << 20;

/// The future returned by the methods of [`Network`].
pub type NetworkFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The transport of a member: sockets, or a simulation.
pub trait Network: fmt::Debug + Send + Sync + 'static {
    /// Returns the address that this member listens on.
    fn local(&self) -> SocketAddr;

    /// Sends a datagram without waiting. It may get lost.
    fn send(&self, to: SocketAddr, datagram: Bytes);

    /// Connects, sends a request, and waits for the response.
    ///
    /// The response has at most [`EXCHANGE_SIZE_MAX`] bytes. Memory grows with the bytes received, not with the
    /// announced length.
    fn exchange(
        &self,
        to: SocketAddr,
        request: Bytes,
        timeout: Duration,
    ) -> NetworkFuture<'static, io::Result<Bytes>>;

    /// Waits for the next datagram or request. Cancel safe.
    fn receive(&self) -> NetworkFuture<'_, Incoming>;

    /// Returns the next datagram or request if one has already arrived, so that it is handled before overdue
    /// timers fire.
    fn try_receive(&self) -> Option<Incoming>;

    /// Stops listening. Nothing is received after this.
    fn close(&self) -> NetworkFuture<'_, ()>;

    /// Writes to the member file. Returns `None` if the result is unknown.
    ///
    /// Sockets run the write on a thread, so that a slow disk doesn't make a member look dead. A simulation
    /// runs it inline.
    fn write_member_file(
        &self,
        write: PendingWrite,
    ) -> NetworkFuture<'static, Option<WriteResult>> {
        let written = write.run();
        Box::pin(async move { Some(written) })
    }

    /// Changes the keyring and its file. Returns `None` if the result is unknown.
    ///
    /// This waits for the disk, so the same holds as for [`write_member_file`](Self::write_member_file): all
    /// members change their keys at the same moment, and none of them may look dead meanwhile.
    fn change_keys(&self, change: KeyChange) -> NetworkFuture<'static, Option<KeyChangeResult>> {
        let changed = change.run();
        Box::pin(async move { Some(changed) })
    }

    /// Wraps the member's task. A simulation stalls the task here, as an overloaded machine would.
    fn run(&self, task: NetworkFuture<'static, ()>) -> NetworkFuture<'static, ()> {
        task
    }
}

/// A received datagram or request.
#[derive(Debug)]
pub enum Incoming {
    /// A datagram.
    Datagram {
        /// The source address, which may be forged.
        from: SocketAddr,
        /// The content.
        bytes: Bytes,
    },
    /// A request over a connection.
    Request {
        /// The address of the client.
        from: SocketAddr,
        /// The content, at most [`EXCHANGE_SIZE_MAX`] bytes.
        bytes: Bytes,
        /// Sends the response. If it is dropped, the connection is closed without a response.
        reply: oneshot::Sender<Bytes>,
    },
}
