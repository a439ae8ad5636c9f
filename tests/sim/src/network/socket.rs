//! The streams below the real `rpc`: how a process dials, accepts, reads and writes.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use rpc::{Admission, Connect, FeatureLevel, ListenerConfig, Pool, PoolConfig, RpcHandler};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::links::Fate;
use super::tcp::EndId;
use super::traffic::Counted;
use super::{Network, pool_address, slot_at};

/// When Linux first repeats an attempt to connect (`TCP_TIMEOUT_INIT` in `net/tcp.h`).
const CONNECT_RETRY: Duration = Duration::from_secs(1);

/// The queue of a listener: new connections, each with the slot that has dialled.
pub(super) type Backlog = mpsc::UnboundedSender<(Socket, usize)>;

/// A process at a slot. After its end it opens no more connections.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(super) network: Network,
    pub(crate) slot: usize,
    pub(super) number: u64,
    /// The level of the release that it stands for.
    pub(crate) level: FeatureLevel,
}

impl Process {
    /// Returns its pool of connections.
    pub(crate) fn pool(&self) -> Pool {
        self.pool_over(Arc::new(self.clone()))
    }

    /// Returns a pool of its level that dials with `connector`.
    pub(crate) fn pool_over(&self, connector: Arc<dyn Connect>) -> Pool {
        let config = PoolConfig { level: self.level, ..PoolConfig::default() };
        Pool::with_connector(Handle::current(), config, connector)
    }

    /// Serves connections until the process ends.
    pub(crate) fn listen(&self, handler: Arc<dyn RpcHandler>) {
        let (backlog, mut accepted) = mpsc::unbounded_channel();
        self.network.state().listeners.insert(self.slot, backlog);
        let limits = Admission::new(&ListenerConfig { level: self.level, ..Default::default() });
        let network = self.network.clone();
        tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Some((socket, from)) = accepted.recv().await {
                while let Some(ended) = connections.try_join_next() {
                    let _ = ended.expect("the task of a connection doesn't panic");
                }
                let mut handler = Arc::clone(&handler);
                if !network.state().listeners.contains_key(&from) {
                    handler = Arc::new(Counted { handler, network: network.clone() });
                }
                let (socket, peer) = (Box::new(socket), pool_address(from).ip());
                connections.spawn(rpc::serve_socket(socket, peer, handler, limits.clone()));
            }
        });
    }

    async fn dial(&self, dialled: usize) -> io::Result<Socket> {
        let mut retry = CONNECT_RETRY;
        loop {
            self.network.wait_until_resumed(self.slot).await;
            let round_trip = self.network.state().tcp.links.delay() * 2;
            sleep(round_trip).await;
            if let Some((number, backlog)) = self.shake_hands(dialled)? {
                let end = |side| Socket {
                    network: self.network.clone(),
                    id: (number, side),
                    discards: false,
                };
                // A listener that has just ended drops its end.
                let _ = backlog.send((end(1), self.slot));
                return Ok(end(0));
            }
            sleep(retry).await;
            retry *= 2;
        }
    }

    /// Makes one attempt to connect; `None` if it gets no answer.
    fn shake_hands(&self, dialled: usize) -> io::Result<Option<(u64, Backlog)>> {
        let mut state = self.network.state();
        if state.processes.get(&self.slot) != Some(&self.number) {
            return Ok(None);
        }
        let (from, to) = (self.slot, state.tcp.links.destination(dialled));
        let links = &mut state.tcp.links;
        match (links.fate((from, to)), links.fate((to, from))) {
            (Fate::Rejected, _) => Err(io::ErrorKind::HostUnreachable.into()),
            (Fate::Arrives, Fate::Arrives) if state.tcp.powered.contains(&to) => {
                let backlog =
                    state.listeners.get(&to).ok_or(io::ErrorKind::ConnectionRefused)?.clone();
                Ok(Some((state.tcp.open(from, dialled, to), backlog)))
            }
            _ => Ok(None),
        }
    }
}

impl Connect for Process {
    fn connect<'a>(
        &'a self,
        address: SocketAddr,
        _: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn rpc::Socket>, String>> {
        Box::pin(async move {
            let slot = slot_at(address).ok_or_else(|| format!("no route to {address}"))?;
            let dialled = timeout(PoolConfig::default().connect_timeout, self.dial(slot)).await;
            match dialled.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(socket) => Ok(Box::new(socket) as _),
                Err(error) => Err(format!("dial tcp {address}: {error}")),
            }
        })
    }
}

/// One end of a connection.
pub(super) struct Socket {
    network: Network,
    id: EndId,
    discards: bool,
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.network.state().tcp.poll_read(self.id, cx, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.network.state().tcp.poll_write(self.id, cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.network.state().tcp.finish(self.id);
        Poll::Ready(Ok(()))
    }
}

impl rpc::Tracked for Socket {
    fn delivery(&mut self) -> Option<rpc::Delivery> {
        self.network.state().tcp.delivery(self.id)
    }

    fn discard_undelivered(&mut self) {
        self.discards = true;
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.network.state().tcp.close(self.id, self.discards);
    }
}

#[cfg(test)]
mod tests {
    use consensus::sim::Trace;
    use rpc::Tracked as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::time::Instant;

    use super::*;

    const LONG: Duration = Duration::from_secs(1000);

    /// Returns a network, and both ends of a connection from slot 0 to slot 1.
    async fn connected() -> (Network, Socket, Socket) {
        let network = Network::new(0, Trace::begin());
        network.disable_resets();
        let (backlog, mut accepted) = mpsc::unbounded_channel();
        network.start_process(1);
        network.state().listeners.insert(1, backlog);
        let near = network.start_process(0).dial(1).await.unwrap();
        (network, near, accepted.recv().await.unwrap().0)
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_arrive_in_order_and_once_at_the_speed_of_the_link() {
        for loss in [0.0, 0.2] {
            let (network, mut near, mut far) = connected().await;
            network.set_quality(loss, 0.0, 2);
            network.throttle(0, 1, 100_000);
            let sent = Vec::from_iter((0..250_000_u32).flat_map(u32::to_le_bytes));
            let (began, mut received) = (Instant::now(), Vec::new());
            let write = async {
                near.write_all(&sent).await.unwrap();
                drop(near);
            };
            tokio::join!(write, far.read_to_end(&mut received)).1.unwrap();
            assert!(received == sent);
            assert_eq!(began.elapsed().as_secs() == 10, loss == 0.0, "{:?}", began.elapsed());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cut_delays_bytes_and_a_forgotten_connection_loses_them() {
        let (network, mut near, mut far) = connected().await;
        network.cut(0, 1);
        near.write_u8(1).await.unwrap();
        assert!(timeout(Duration::from_secs(5), far.read_u8()).await.is_err());
        network.heal();
        assert_eq!(far.read_u8().await.unwrap(), 1);
        network.forget_connections(|_| true);
        network.heal();
        near.write_u8(2).await.unwrap();
        assert!(timeout(LONG, far.read_u8()).await.is_err());
        assert!(near.delivery().is_some_and(|it| it.is_in_flight && it.since_ack >= LONG));
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_process_acknowledges_and_a_machine_without_power_does_not() {
        let (network, mut near, mut far) = connected().await;
        network.pause(1, LONG);
        near.write_u8(1).await.unwrap();
        assert!(timeout(LONG, far.read_u8()).await.is_err());
        assert!(!near.delivery().unwrap().is_in_flight);
        network.power_off(1);
        near.write_u8(2).await.unwrap();
        assert!(timeout(LONG, near.read_u8()).await.is_err());
        network.start_process(1);
        assert_eq!(near.read_u8().await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }
}
