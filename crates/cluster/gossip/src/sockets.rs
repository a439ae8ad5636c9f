//! The network of real members: a UDP and a TCP socket on the same port.
//!
//! A connection carries one request and one response.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use locks::Mutex;
use platform::sockets::{Families, canonical, tcp_and_udp};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Mutex as AsyncMutex, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::config::PoolKind;
use crate::connections::{Connections, Slot};
use crate::keyring::{KeyChange, KeyChangeResult};
use crate::member_file::{PendingWrite, WriteResult};
use crate::metrics::Metrics;
use crate::network::{EXCHANGE_SIZE_MAX, Incoming, Network, NetworkFuture, RECEIVED_SIZE_MAX};
use crate::serf::Framing;

/// Maximum number of requests queued for the member's task. Further connections wait.
const REQUESTS_WAITING_MAX: usize = 16;

/// Timeout for the first bytes of a request.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of an incoming connection as a whole.
const SERVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Size by which read buffers grow.
const READ_SIZE: usize = 64 << 10;

/// The length of the kernel's queue of connections to accept.
const BACKLOG: i32 = 1024;

/// The UDP and TCP sockets of a member.
#[derive(Debug)]
pub struct Sockets {
    local: SocketAddr,
    udp: UdpSocket,
    requests: AsyncMutex<mpsc::Receiver<Incoming>>,
    tasks: Mutex<JoinSet<()>>,
    metrics: &'static Metrics,
}

impl Sockets {
    /// Binds both sockets of a LAN pool to an address. Port 0 picks a port that is free for both.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::bind_for(PoolKind::Lan, address, Families::System)
    }

    /// Like [`bind`](Self::bind), with the metrics of this kind of pool. A wildcard listens on these families.
    pub fn bind_for(kind: PoolKind, address: SocketAddr, families: Families) -> io::Result<Self> {
        let metrics = Metrics::of(kind);
        let (tcp, udp) = tcp_and_udp(address, families, BACKLOG, |_| Ok(()))?;
        let (tcp, udp) = (TcpListener::from_std(tcp)?, UdpSocket::from_std(udp)?);
        let (sender, requests) = mpsc::channel(REQUESTS_WAITING_MAX);
        let mut tasks = JoinSet::new();
        let local = tcp.local_addr()?;
        tasks.spawn(accept(tcp, sender, metrics));
        Ok(Self {
            local,
            udp,
            requests: AsyncMutex::new(requests),
            tasks: Mutex::new(tasks),
            metrics,
        })
    }

    /// Returns the bound address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn datagram(&self, buffer: &[u8], (length, from): (usize, SocketAddr)) -> Incoming {
        self.metrics.udp_received.increment(length as u64);
        Incoming::Datagram {
            from: canonical(from),
            bytes: Bytes::copy_from_slice(&buffer[..length]),
        }
    }
}

impl Network for Sockets {
    fn local(&self) -> SocketAddr {
        self.local
    }

    fn send(&self, to: SocketAddr, datagram: Bytes) {
        // On macOS, a socket of both families takes only IPv6 addresses.
        let to = match to {
            SocketAddr::V4(to) if self.local.is_ipv6() => {
                (to.ip().to_ipv6_mapped(), to.port()).into()
            }
            SocketAddr::V4(_) | SocketAddr::V6(_) => to,
        };
        // A full buffer or a missing route loses the datagram, as any network may.
        match self.udp.try_send_to(&datagram, to) {
            Ok(length) => self.metrics.udp_sent.increment(length as u64),
            Err(error) => tracing::trace!(%to, %error, "failed to send a datagram"),
        }
    }

    fn exchange(
        &self,
        to: SocketAddr,
        request: Bytes,
        limit: Duration,
    ) -> NetworkFuture<'static, io::Result<Bytes>> {
        exchange(to, request, limit, self.metrics)
    }

    fn receive(&self) -> NetworkFuture<'_, Incoming> {
        Box::pin(async move {
            // One byte more than the limit, so that a longer datagram is recognized instead of truncated.
            let mut buffer = [0; RECEIVED_SIZE_MAX + 1];
            let mut requests = self.requests.lock().await;
            loop {
                tokio::select! {
                    biased;
                    received = self.udp.recv_from(&mut buffer) => match received {
                        Ok(received) => return self.datagram(&buffer, received),
                        // Linux reports ICMP errors of earlier datagrams here, such as closed ports.
                        Err(error) => tracing::trace!(%error, "failed to receive a datagram"),
                    },
                    Some(request) = requests.recv() => return request,
                }
            }
        })
    }

    fn try_receive(&self) -> Option<Incoming> {
        let mut buffer = [0; RECEIVED_SIZE_MAX + 1];
        if let Ok(received) = self.udp.try_recv_from(&mut buffer) {
            return Some(self.datagram(&buffer, received));
        }
        self.requests.try_lock().ok()?.try_recv().ok()
    }

    fn close(&self) -> NetworkFuture<'_, ()> {
        Box::pin(async move {
            let mut tasks = std::mem::take(&mut *self.tasks.lock());
            tasks.shutdown().await;
        })
    }

    fn write_member_file(
        &self,
        write: PendingWrite,
    ) -> NetworkFuture<'static, Option<WriteResult>> {
        Box::pin(run_blocking("known members", move || write.run()))
    }

    fn change_keys(&self, change: KeyChange) -> NetworkFuture<'static, Option<KeyChangeResult>> {
        Box::pin(run_blocking("keyring", move || change.run()))
    }
}

/// Sends a request over a new connection, and returns the response.
pub(crate) fn exchange(
    to: SocketAddr,
    request: Bytes,
    limit: Duration,
    metrics: &'static Metrics,
) -> NetworkFuture<'static, io::Result<Bytes>> {
    Box::pin(async move {
        let exchange = async {
            let mut stream = TcpStream::connect(to).await?;
            metrics.tcp_connect.increment(1);
            write_message(&mut stream, &request, metrics).await?;
            read_message(&mut stream, BytesMut::new(), |_| Ok(())).await
        };
        timeout(limit, exchange).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    })
}

/// Runs blocking disk access on a thread of its own.
async fn run_blocking<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (done, result) = oneshot::channel();
    let run = move || {
        // The receiver may have been dropped.
        let _ = done.send(work());
    };
    let name = name.to_owned();
    std::thread::Builder::new().name(name).spawn(run).ok()?;
    result.await.ok()
}

/// Accepts connections until it is aborted.
async fn accept(
    listener: TcpListener,
    requests: mpsc::Sender<Incoming>,
    metrics: &'static Metrics,
) {
    let open = Arc::new(Connections::default());
    let mut tasks = JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        let (stream, from) = match listener.accept().await {
            Ok((stream, from)) => (stream, canonical(from)),
            Err(error) => {
                tracing::warn!(%error, "failed to accept a gossip connection");
                // Likely out of file descriptors, which are released as connections end.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        metrics.tcp_accept.increment(1);
        let slot = loop {
            match open.acquire(from.ip()) {
                Some(slot) => break slot,
                None => open.ended.notified().await,
            }
        };
        let id = slot.id();
        let requests = requests.clone();
        let task = tasks.spawn(async move {
            let served = serve(stream, from, &requests, &slot, metrics);
            if let Ok(Err(error)) = timeout(SERVE_TIMEOUT, served).await {
                tracing::debug!(%from, %error, "gossip connection failed");
            }
        });
        open.set_task(id, task);
    }
}

async fn serve(
    mut stream: TcpStream,
    from: SocketAddr,
    requests: &mpsc::Sender<Incoming>,
    slot: &Slot,
    metrics: &Metrics,
) -> io::Result<()> {
    let mut first = BytesMut::new();
    let begun = timeout(BEGIN_TIMEOUT, stream.read_buf(&mut first));
    begun.await.map_err(|_| io::ErrorKind::TimedOut)??;
    slot.reserve(first.len())?;
    let bytes = read_message(&mut stream, first, |more| slot.reserve(more)).await?;
    slot.mark_complete();
    let (response, answered) = oneshot::channel();
    let request = Incoming::Request { from, bytes, reply: response };
    if requests.send(request).await.is_ok()
        && let Ok(response) = answered.await
    {
        slot.release_memory();
        write_message(&mut stream, &response, metrics).await?;
    }
    Ok(())
}

/// Reads the rest of a message, and tells `reserve` the size of each part.
async fn read_message(
    stream: &mut TcpStream,
    mut bytes: BytesMut,
    reserve: impl Fn(usize) -> io::Result<()>,
) -> io::Result<Bytes> {
    let mut framing = Framing::default();
    loop {
        let length = framing
            .length(&bytes)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        if let Some(length) = length.filter(|it| *it <= bytes.len()) {
            return Ok(bytes.split_to(length).freeze());
        }
        bytes.reserve(bytes.len().clamp(1024, READ_SIZE));
        match stream.read_buf(&mut bytes).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => reserve(read)?,
        }
    }
}

async fn write_message(stream: &mut TcpStream, bytes: &[u8], metrics: &Metrics) -> io::Result<()> {
    if bytes.len() > EXCHANGE_SIZE_MAX {
        return Err(io::Error::other(format!(
            "message of {} bytes exceeds the limit of {EXCHANGE_SIZE_MAX}",
            bytes.len()
        )));
    }
    stream.write_all(bytes).await?;
    metrics.tcp_sent.increment(bytes.len() as u64);
    // The other side may have reset the connection by now, which the next read reports.
    let _ = stream.shutdown().await;
    Ok(())
}
