//! The UDP and TCP sockets, on the same port.
//!
//! One task receives all datagrams, and answers those at once whose answer doesn't have to wait; on a server that is the rule.
//! Each connection has a task of its own, which answers its requests in order.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use locks::watch;
use model::Text;
use platform::sockets::{Families, canonical, tcp_and_udp};
use rpc::Cluster;
use socket2::SockRef;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, timeout, timeout_at};

use crate::Config;
use crate::datagrams::{Client, Datagrams};
use crate::resolver::{Resolver, Response};

/// The length of the kernel's queue of connections to accept.
const BACKLOG: i32 = 128;

/// The size of the kernel's receive buffer for bursts of datagrams, in bytes. The system may limit it further.
const RECEIVE_BUFFER: usize = 1 << 20;

/// The largest request, in bytes. Longer datagrams are cut off, and a longer request over TCP closes the connection.
const REQUEST_MAX: usize = 4096;

/// The largest number of UDP requests that wait for their answers. Further ones are dropped, and clients retry.
const PENDING_MAX: usize = 2048;

/// The largest number of datagrams that are received in one turn of the runtime, before pending answers are sent.
const BURST: usize = 32;

/// The largest number of connections; further ones are closed at once.
const CONNECTIONS_MAX: usize = 256;

/// The largest number of connections from one IP address, so that one client can't use up all of them.
const CONNECTIONS_PER_CLIENT_MAX: usize = 128;

/// How long a connection may take to send its next request or to receive an answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the current token of lookups.
pub type TokenSource = Arc<dyn Fn() -> Text + Send + Sync>;

fn configured_token(config: &Config) -> TokenSource {
    let token = config.token.clone();
    Arc::new(move || token.clone())
}

/// Answers messages that no socket has received, as in the simulation.
#[derive(Debug, Clone)]
pub struct Responder(Arc<Resolver>);

impl Responder {
    /// Creates one that reads from `cluster`.
    pub fn new(config: Config, cluster: Cluster) -> Self {
        let token = configured_token(&config);
        Self(Arc::new(Resolver::new(config, &cluster, token)))
    }

    /// Returns the answer to a datagram from `peer`; `None` if it gets none.
    pub async fn answer(&self, datagram: &[u8], peer: SocketAddr) -> Option<Vec<u8>> {
        match self.0.respond(datagram, Transport::Udp, peer) {
            Response::None => None,
            Response::Ready(answer) => Some(answer),
            Response::Pending(answer) => Some(answer.await),
        }
    }
}

/// The transport of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
        })
    }
}

/// A bound UDP and TCP socket on the same port.
#[derive(Debug)]
pub struct Listener {
    udp: Datagrams,
    tcp: TcpListener,
}

impl Listener {
    /// Binds both sockets to this address; port 0 selects one that is free for both.
    ///
    /// Must be called within the runtime that will serve it.
    ///
    /// # Errors
    /// If one of the sockets can't be bound.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        Self::bind_on(address, Families::System)
    }

    /// Like [`bind`](Self::bind). A wildcard listens on these families.
    ///
    /// # Errors
    /// If one of the sockets can't be bound.
    pub fn bind_on(address: SocketAddr, families: Families) -> io::Result<Self> {
        let (tcp, udp) = tcp_and_udp(address, families, BACKLOG, |it| it.set_tcp_nodelay(true))?;
        SockRef::from(&udp).set_recv_buffer_size(RECEIVE_BUFFER)?;
        let udp = Datagrams::new(UdpSocket::from_std(udp)?)?;
        Ok(Self { udp, tcp: TcpListener::from_std(tcp)? })
    }

    /// The address that the sockets are bound to.
    ///
    /// # Errors
    /// If the system can't report the address.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.tcp.local_addr()
    }

    /// Answers requests until `shutdown` resolves, then stops all tasks.
    pub async fn serve(
        self,
        config: Config,
        cluster: Cluster,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) {
        let token = configured_token(&config);
        // Without its sender, the settings never change.
        self.serve_reloading(watch::channel(config).1, token, cluster, shutdown).await;
    }

    /// Like [`serve`](Self::serve), but new requests follow the latest settings, and use `token` instead of [`Config::token`].
    pub fn serve_reloading(
        self,
        config: watch::Receiver<Config>,
        token: TokenSource,
        cluster: Cluster,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        self.serve_boxed(config, token, cluster, Box::pin(shutdown))
    }

    /// Neither generic nor `async`, so that requests are compiled once, in this crate and with its optimization.
    fn serve_boxed(
        self,
        config: watch::Receiver<Config>,
        token: TokenSource,
        cluster: Cluster,
        shutdown: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.answer_until(config, token, cluster, shutdown))
    }

    async fn answer_until(
        self,
        mut config: watch::Receiver<Config>,
        token: TokenSource,
        cluster: Cluster,
        mut shutdown: BoxFuture<'static, ()>,
    ) {
        let Self { udp, tcp } = self;
        let local = tcp.local_addr().ok();
        let latest = |config: &mut watch::Receiver<Config>| {
            let mut config = config.borrow_and_update().clone();
            config.recursors.retain(|it| !local.is_some_and(|local| is_self(*it, local)));
            Arc::new(Resolver::new(config, &cluster, Arc::clone(&token)))
        };
        let (replace, resolver) = watch::channel(latest(&mut config));
        let reloads = async {
            while config.changed().await.is_ok() {
                replace.send_replace(latest(&mut config));
            }
            std::future::pending::<()>().await;
        };
        // A separate task, so that many datagrams can't hold up connections.
        let mut connection_task = JoinSet::new();
        let accepted = resolver.clone();
        connection_task.spawn(async move { serve_tcp(&tcp, &accepted).await });
        tokio::select! {
            biased;
            () = &mut shutdown => {}
            () = reloads => {}
            () = scheduler::profile::label("dns", serve_udp(&udp, &resolver)) => {}
            _ = connection_task.join_next() => {}
        }
        // This closes all connections, too.
        connection_task.shutdown().await;
    }
}

/// Whether a recursor is this server itself. Requests to it would loop until the limit of pending ones is reached.
fn is_self(recursor: SocketAddr, local: SocketAddr) -> bool {
    let (ip, local_ip) = (recursor.ip(), local.ip());
    // Only local addresses can be bound.
    let is_local = ip == local_ip
        || (ip.is_unspecified() && local_ip.is_loopback())
        || (local_ip.is_unspecified() && std::net::UdpSocket::bind((ip, 0)).is_ok());
    let is_self = is_local && recursor.port() == local.port();
    if is_self {
        tracing::warn!("ignoring recursor {recursor}: it is the DNS address of this agent");
    }
    is_self
}

/// The resolver with the latest settings.
type CurrentResolver = watch::Receiver<Arc<Resolver>>;

/// An answer in progress, with its client.
type PendingAnswer = BoxFuture<'static, (Vec<u8>, Client)>;

/// Answers datagrams; never returns.
async fn serve_udp(socket: &Datagrams, resolver: &CurrentResolver) {
    let mut pending: FuturesUnordered<PendingAnswer> = FuturesUnordered::new();
    let mut buffer = vec![0; REQUEST_MAX];
    loop {
        tokio::select! {
            biased;
            Some((answer, client)) = pending.next(), if !pending.is_empty() => {
                send(socket, &answer, client).await;
            }
            received = socket.receive(&mut buffer) => {
                let mut next = received_datagram(received);
                let mut remaining = BURST;
                while let Some((length, client)) = next {
                    let request = &buffer[..length];
                    let response = resolver.borrow().respond(request, Transport::Udp, canonical(client.address));
                    answer_datagram(socket, response, client, &mut pending).await;
                    remaining -= 1;
                    if remaining == 0 {
                        // A client that keeps the queue filled would otherwise keep the thread.
                        next_turn().await;
                        break;
                    }
                    next = received_datagram(socket.try_receive(&mut buffer));
                }
            }
        }
    }
}

/// Returns when the runtime has checked its timers and sockets.
///
/// [`yield_now`] alone returns at any wake-up of the task, such as by a pending answer. The set gives it a waker of its own.
async fn next_turn() {
    FuturesUnordered::from_iter([yield_now()]).next().await;
}

/// Returns the received datagram, if any, and logs errors.
fn received_datagram(received: io::Result<(usize, Client)>) -> Option<(usize, Client)> {
    match received {
        Ok(received) => Some(received),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
        Err(error) => {
            // This reports a failure to send an earlier answer; the next datagram can still be received.
            tracing::debug!("cannot receive a datagram: {error}");
            None
        }
    }
}

/// Answers a datagram at once if the answer doesn't have to wait, or else adds it to the pending ones.
async fn answer_datagram(
    socket: &Datagrams,
    response: Response,
    client: Client,
    pending: &mut FuturesUnordered<PendingAnswer>,
) {
    match response {
        Response::None => {}
        Response::Ready(answer) => send(socket, &answer, client).await,
        Response::Pending(mut answer) => {
            // Poll once, without waiting.
            match poll_fn(|context| Poll::Ready(answer.poll_unpin(context))).await {
                Poll::Ready(answer) => send(socket, &answer, client).await,
                Poll::Pending if pending.len() < PENDING_MAX => {
                    pending.push(answer.map(move |answer| (answer, client)).boxed());
                }
                Poll::Pending => {
                    tracing::warn!("dropped a DNS request: {PENDING_MAX} are pending already");
                }
            }
        }
    }
}

async fn send(socket: &Datagrams, answer: &[u8], client: Client) {
    if let Err(error) = socket.send(answer, client).await {
        tracing::debug!("cannot answer {}: {error}", client.address);
    }
}

/// Accepts connections; never returns.
async fn serve_tcp(listener: &TcpListener, resolver: &CurrentResolver) {
    let mut open: JoinSet<IpAddr> = JoinSet::new();
    let mut sources: BTreeMap<IpAddr, usize> = BTreeMap::new();
    loop {
        tokio::select! {
            biased;
            Some(ended) = open.join_next(), if !open.is_empty() => {
                // If a task panics, its address is unknown and keeps counting one connection more.
                if let Ok(source) = ended
                    && let Some(count) = sources.get_mut(&source)
                {
                    *count -= 1;
                    if *count == 0 {
                        sources.remove(&source);
                    }
                }
            }
            accepted = listener.accept() => {
                let (stream, peer) = match accepted {
                    Ok((stream, peer)) => (stream, canonical(peer)),
                    Err(error) => {
                        tracing::warn!("cannot accept a connection: {error}");
                        // The usual cause is too many open files; wait until some are closed.
                        tokio::time::sleep(Duration::from_millis(100)).await;
                        continue;
                    }
                };
                let source = peer.ip();
                let count = sources.get(&source).copied().unwrap_or(0);
                if open.len() >= CONNECTIONS_MAX || count >= CONNECTIONS_PER_CLIENT_MAX {
                    tracing::debug!("closed a connection from {peer}: too many are open");
                    continue;
                }
                sources.insert(source, count + 1);
                let resolver = resolver.clone();
                open.spawn(async move {
                    if let Err(error) = scheduler::profile::label("dns", serve_connection(stream, peer, &resolver)).await {
                        tracing::debug!("the connection from {peer} failed: {error}");
                    }
                    source
                });
            }
        }
    }
}

/// Answers the requests of a connection in order, until it ends or times out.
async fn serve_connection(
    mut stream: TcpStream,
    peer: SocketAddr,
    resolver: &CurrentResolver,
) -> io::Result<()> {
    let mut received = Vec::with_capacity(512);
    loop {
        // The whole request must arrive by then, so that slow clients don't keep connections open.
        let deadline = Instant::now() + TIMEOUT;
        let length = loop {
            if let Some(length) = complete_message(&received)? {
                break length;
            }
            if timeout_at(deadline, stream.read_buf(&mut received)).await?? == 0 {
                return Ok(());
            }
        };
        let request = &received[2..2 + length];
        let response = resolver.borrow().respond(request, Transport::Tcp, peer);
        let answer = match response {
            Response::None => return Ok(()),
            Response::Ready(answer) => answer,
            Response::Pending(answer) => answer.await,
        };
        received.drain(..2 + length);
        let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
        let mut framed = Vec::with_capacity(2 + answer.len());
        framed.extend_from_slice(&length.to_be_bytes());
        framed.extend_from_slice(&answer);
        timeout(TIMEOUT, stream.write_all(&framed)).await??;
    }
}

/// Returns the length of the first message if it was received completely.
///
/// # Errors
/// If it is longer than [`REQUEST_MAX`].
fn complete_message(received: &[u8]) -> io::Result<Option<usize>> {
    let Some(length) = received.first_chunk() else {
        return Ok(None);
    };
    let length = usize::from(u16::from_be_bytes(*length));
    if length > REQUEST_MAX {
        let text = "the request is too long";
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    Ok((received.len() >= 2 + length).then_some(length))
}
