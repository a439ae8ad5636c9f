//! The network of real members: a UDP and a TCP socket on the same port.
//!
//! A connection carries one request and one response, each with a length prefix of four bytes.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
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
use crate::network::{
    DATAGRAM_SIZE_MAX, EXCHANGE_SIZE_MAX, Incoming, Network, NetworkFuture, RequestFilter,
};

/// Maximum number of requests queued for the member's task. Further connections wait.
const REQUESTS_WAITING_MAX: usize = 16;

/// Timeout for the first bytes of a request, which name its pool.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout of an incoming connection as a whole.
const SERVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Size by which read buffers grow.
const READ_SIZE: usize = 64 << 10;

/// Maximum number of attempts to find a port that is free for both UDP and TCP.
const BIND_ATTEMPTS: usize = 16;

/// The UDP and TCP sockets of a member.
#[derive(Debug)]
pub struct Sockets {
    local: SocketAddr,
    udp: UdpSocket,
    requests: AsyncMutex<mpsc::Receiver<Incoming>>,
    tasks: Mutex<JoinSet<()>>,
    request_filter: Arc<OnceLock<RequestFilter>>,
    metrics: &'static Metrics,
}

impl Sockets {
    /// Binds both sockets of a LAN pool to an address. Port 0 picks a port that is free for both.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::bind_for(PoolKind::Lan, address).await
    }

    /// Like [`bind`](Self::bind), with the metrics of this kind of pool.
    pub async fn bind_for(kind: PoolKind, address: SocketAddr) -> io::Result<Self> {
        let metrics = Metrics::of(kind);
        let mut attempts = if address.port() == 0 { BIND_ATTEMPTS } else { 1 };
        let (tcp, udp) = loop {
            attempts -= 1;
            let tcp = TcpListener::bind(address).await?;
            match UdpSocket::bind(tcp.local_addr()?).await {
                Ok(udp) => break (tcp, udp),
                Err(error) if attempts == 0 => return Err(error),
                Err(_) => {}
            }
        };
        let (sender, requests) = mpsc::channel(REQUESTS_WAITING_MAX);
        let mut tasks = JoinSet::new();
        let local = tcp.local_addr()?;
        let request_filter = Arc::new(OnceLock::new());
        tasks.spawn(accept(tcp, sender, Arc::clone(&request_filter), metrics));
        Ok(Self {
            local,
            udp,
            requests: AsyncMutex::new(requests),
            tasks: Mutex::new(tasks),
            request_filter,
            metrics,
        })
    }

    /// Returns the bound address.
    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    fn datagram(&self, buffer: &[u8], (length, from): (usize, SocketAddr)) -> Incoming {
        self.metrics.udp_received.increment(length as u64);
        Incoming::Datagram { from, bytes: Bytes::copy_from_slice(&buffer[..length]) }
    }
}

impl Network for Sockets {
    fn local(&self) -> SocketAddr {
        self.local
    }

    fn send(&self, to: SocketAddr, datagram: Bytes) {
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
        let metrics = self.metrics;
        Box::pin(async move {
            let exchange = async {
                let mut stream = TcpStream::connect(to).await?;
                metrics.tcp_connect.increment(1);
                write_frame(&mut stream, &request, metrics).await?;
                read_frame(&mut stream).await
            };
            timeout(limit, exchange).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        })
    }

    fn receive(&self) -> NetworkFuture<'_, Incoming> {
        Box::pin(async move {
            // One byte more than the limit, so that a longer datagram is recognized instead of truncated.
            let mut buffer = [0; DATAGRAM_SIZE_MAX + 1];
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
        let mut buffer = [0; DATAGRAM_SIZE_MAX + 1];
        if let Ok(received) = self.udp.try_recv_from(&mut buffer) {
            return Some(self.datagram(&buffer, received));
        }
        self.requests.try_lock().ok()?.try_recv().ok()
    }

    fn set_request_filter(&self, request_filter: RequestFilter) {
        // The filter is set once, since sockets belong to one member.
        let _ = self.request_filter.set(request_filter);
    }

    fn close(&self) -> NetworkFuture<'_, ()> {
        Box::pin(async move {
            let mut tasks =
                std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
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
    request_filter: Arc<OnceLock<RequestFilter>>,
    metrics: &'static Metrics,
) {
    let open = Arc::new(Connections::default());
    let mut tasks = JoinSet::new();
    loop {
        while tasks.try_join_next().is_some() {}
        let (stream, from) = match listener.accept().await {
            Ok(accepted) => accepted,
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
        let (requests, request_filter) = (requests.clone(), Arc::clone(&request_filter));
        let task = tasks.spawn(async move {
            let served = serve(stream, from, &requests, &request_filter, &slot, metrics);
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
    request_filter: &OnceLock<RequestFilter>,
    slot: &Slot,
    metrics: &Metrics,
) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    let begun = async {
        let length = read_length(&mut stream).await?;
        let beginning = length.min(RequestFilter::PREFIX_SIZE);
        slot.reserve(beginning)?;
        read_up_to(&mut stream, &mut bytes, beginning).await?;
        Ok::<usize, io::Error>(length)
    };
    let length = timeout(BEGIN_TIMEOUT, begun)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
    let is_rejected =
        request_filter.get().is_some_and(|request_filter| request_filter.rejects(&bytes));
    if !is_rejected {
        while bytes.len() < length {
            let next = (length - bytes.len()).min(READ_SIZE);
            slot.reserve(next)?;
            let wanted = bytes.len() + next;
            read_up_to(&mut stream, &mut bytes, wanted).await?;
        }
        slot.mark_complete();
    }
    let missing = length - bytes.len();
    let (response, answered) = oneshot::channel();
    let request = Incoming::Request { from, bytes: bytes.freeze(), reply: response };
    if requests.send(request).await.is_ok()
        && let Ok(response) = answered.await
    {
        slot.release_memory();
        write_frame(&mut stream, &response, metrics).await?;
        // The rest of the request is read and dropped: if the connection were closed before, the client would
        // never read the response.
        let rest = &mut stream.take(missing as u64);
        tokio::io::copy_buf(
            &mut tokio::io::BufReader::with_capacity(4096, rest),
            &mut tokio::io::sink(),
        )
        .await?;
    }
    Ok(())
}

async fn write_frame(stream: &mut TcpStream, bytes: &[u8], metrics: &Metrics) -> io::Result<()> {
    if bytes.len() > EXCHANGE_SIZE_MAX {
        return Err(io::Error::other(format!(
            "message of {} bytes exceeds the limit of {EXCHANGE_SIZE_MAX}",
            bytes.len()
        )));
    }
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(bytes).await?;
    metrics.tcp_sent.increment(bytes.len() as u64 + 4);
    stream.shutdown().await
}

/// Reads a message with its length prefix. Memory grows with the bytes received, not with the announced length.
async fn read_frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let length = read_length(stream).await?;
    let mut bytes = BytesMut::new();
    read_up_to(stream, &mut bytes, length).await?;
    Ok(bytes.freeze())
}

async fn read_length(stream: &mut TcpStream) -> io::Result<usize> {
    let length = usize::try_from(stream.read_u32().await?).map_err(io::Error::other)?;
    if length > EXCHANGE_SIZE_MAX {
        return Err(io::Error::other(format!(
            "message of {length} bytes exceeds the limit of {EXCHANGE_SIZE_MAX}"
        )));
    }
    Ok(length)
}

async fn read_up_to(stream: &mut TcpStream, bytes: &mut BytesMut, length: usize) -> io::Result<()> {
    while bytes.len() < length {
        let missing = length - bytes.len();
        bytes.reserve(missing.min(READ_SIZE));
        let read = (&mut *stream).take(missing as u64).read_buf(bytes).await?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}
