//! Fault-injecting TCP and UDP proxies. Each agent advertises the address of its relay.
//!
//! A relay identifies the sender of a datagram by its source address, and that of a connection by
//! finding the peer socket in `/proc`. Traffic from other senders is forwarded unchanged.
//!
//! Connections can be cut, stalled or delayed. Datagrams can also be dropped, duplicated and
//! reordered.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::agent::AgentSpec;
use crate::cluster::random_loopback;
use crate::ports::Ports;
use crate::rng::{Rng, random_u64};

/// The maximum number of datagrams in flight. Further ones are dropped, as under congestion.
const IN_FLIGHT_MAX: usize = 10_000;

/// Connections that one relay serves at a time; further ones wait.
const CONNECTIONS_MAX: usize = 1_000;

/// Whether a link carries traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// Traffic is delivered.
    Open,
    /// Connections are closed and datagrams are dropped.
    Cut,
    /// Connections stay open but block, and datagrams are dropped.
    Stalled,
}

/// The one-way network path from one agent to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    /// Whether the link carries traffic.
    pub flow: Flow,
    /// The added latency.
    pub delay: Duration,
    /// The percentage of datagrams that are dropped.
    pub loss_percent: u64,
    /// The percentage of datagrams that are delivered twice.
    pub duplicate_percent: u64,
    /// The percentage of datagrams that get an extra delay, which reorders them.
    pub reorder_percent: u64,
}

impl Link {
    /// A healthy link.
    pub const OPEN: Self = Self {
        flow: Flow::Open,
        delay: Duration::ZERO,
        loss_percent: 0,
        duplicate_percent: 0,
        reorder_percent: 0,
    };
    /// A link that closes connections.
    pub const CUT: Self = Self { flow: Flow::Cut, ..Self::OPEN };
    /// A link that silently delivers nothing.
    pub const STALLED: Self = Self { flow: Flow::Stalled, ..Self::OPEN };
    /// A degraded link that is still usable.
    pub const LOSSY: Self = Self {
        flow: Flow::Open,
        delay: Duration::from_millis(3),
        loss_percent: 10,
        duplicate_percent: 10,
        reorder_percent: 20,
    };
}

/// The maximum extra delay of a reordered datagram, in milliseconds.
const REORDER_DELAY_MAX_MS: u64 = 40;

#[derive(Debug)]
struct State {
    links: BTreeMap<(usize, usize), Link>,
    pids: BTreeMap<usize, u32>,
    rng: Rng,
}

/// State shared by all relays.
#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Notifies of link changes. The value becomes true on shutdown.
    changed: watch::Sender<bool>,
    /// Each agent's bind address, which identifies its datagrams.
    hosts: Vec<IpAddr>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The link between two agents. Unknown senders get an open link.
    fn link(&self, from: Option<usize>, to: usize) -> Link {
        let link = from.and_then(|from| self.state().links.get(&(from, to)).copied());
        link.unwrap_or(Link::OPEN)
    }

    fn sender_of_datagram(&self, from: SocketAddr) -> Option<usize> {
        self.hosts.iter().position(|host| *host == from.ip())
    }

    /// The agent that owns the peer socket of a connection.
    fn sender_of_connection(&self, peer: SocketAddr, local: SocketAddr) -> Option<usize> {
        let inode = inode(peer, local)?;
        let expected = format!("socket:[{inode}]");
        let pids = self.state().pids.clone();
        let owner = pids.into_iter().find(|(_, pid)| {
            let files = std::fs::read_dir(format!("/proc/{pid}/fd"));
            files.is_ok_and(|files| {
                files.flatten().any(|file| {
                    let target = std::fs::read_link(file.path()).unwrap_or_default();
                    target.as_os_str() == expected.as_str()
                })
            })
        });
        owner.map(|(index, _)| index)
    }
}

/// The inode of the socket that is bound to `peer` and connected to `local`.
fn inode(peer: SocketAddr, local: SocketAddr) -> Option<String> {
    let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let (peer, local) = (proc_format(peer)?, proc_format(local)?);
    table.lines().find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let is_match = fields.next()? == peer && fields.next()? == local;
        // State, queues, timer, retransmissions, owner, timeout, inode.
        is_match.then(|| fields.nth(6).map(ToOwned::to_owned)).flatten()
    })
}

/// Formats an address as in `/proc/net/tcp`.
fn proc_format(address: SocketAddr) -> Option<String> {
    match address.ip() {
        IpAddr::V4(ip) => {
            let number = u32::from_ne_bytes(ip.octets());
            Some(format!("{number:08X}:{:04X}", address.port()))
        }
        IpAddr::V6(_) => None,
    }
}

/// The relays of a cluster, served by a thread of their own until they are dropped.
#[derive(Debug)]
pub struct Relays {
    shared: Arc<Shared>,
    /// The gossip and RPC addresses of each agent's relay.
    addresses: Vec<(SocketAddr, SocketAddr)>,
    thread: Option<JoinHandle<()>>,
}

/// The listening sockets of one relay.
struct Listeners {
    datagrams: UdpSocket,
    gossip: TcpListener,
    rpc: TcpListener,
}

impl Relays {
    /// Starts one relay per agent.
    ///
    /// # Panics
    /// If a socket cannot be bound.
    pub fn start(specs: &[AgentSpec]) -> Self {
        let shared = Arc::new(Shared {
            state: Mutex::new(State {
                links: BTreeMap::new(),
                pids: BTreeMap::new(),
                rng: Rng::new(random_u64()),
            }),
            changed: watch::Sender::new(false),
            hosts: specs.iter().map(|spec| spec.address.into()).collect(),
        });
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let mut addresses = Vec::new();
        let mut serving = Vec::new();
        for (to, spec) in specs.iter().enumerate() {
            let address = random_loopback();
            let ports = Ports::free(address);
            let serf = SocketAddr::from((address, ports.serf));
            let server = SocketAddr::from((address, ports.server));
            let listeners = runtime.block_on(Listeners::open(serf, server));
            serving.push((to, listeners.expect("binding the relay's sockets"), spec.clone()));
            addresses.push((serf, server));
        }
        let local = Arc::clone(&shared);
        let thread = std::thread::spawn(move || {
            runtime.block_on(async {
                for (to, listeners, spec) in serving {
                    listeners.serve(&local, to, &spec);
                }
                let mut changed = local.changed.subscribe();
                let _ = changed.wait_for(|is_over| *is_over).await;
            });
            // Dropping the runtime cancels the remaining tasks.
        });
        Self { shared, addresses, thread: Some(thread) }
    }

    /// The gossip and RPC addresses of each agent's relay.
    pub fn addresses(&self) -> Vec<(SocketAddr, SocketAddr)> {
        self.addresses.clone()
    }

    /// Records the process ID of the agent at `index`.
    pub fn set_pid(&self, index: usize, pid: u32) {
        self.shared.state().pids.insert(index, pid);
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<(usize, usize), Link>)) {
        change(&mut self.shared.state().links);
        self.shared.changed.send_modify(|_| {});
    }

    /// Sets the link from one agent to another, in that direction only.
    pub fn set(&self, from: usize, to: usize, link: Link) {
        self.change(|links| {
            links.insert((from, to), link);
        });
    }

    /// Sets all links.
    pub fn set_all(&self, link: Link) {
        let count = self.addresses.len();
        self.change(|links| {
            for from in 0..count {
                for to in (0..count).filter(|to| *to != from) {
                    links.insert((from, to), link);
                }
            }
        });
    }

    /// Sets all links to and from one agent.
    pub fn isolate(&self, index: usize, link: Link) {
        let count = self.addresses.len();
        self.change(|links| {
            for other in (0..count).filter(|other| *other != index) {
                links.insert((index, other), link);
                links.insert((other, index), link);
            }
        });
    }

    /// Resets all links to [`Link::OPEN`].
    pub fn heal(&self) {
        self.change(BTreeMap::clear);
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        self.shared.changed.send_replace(true);
        if let Some(thread) = self.thread.take() {
            // A panic in the relay thread has already failed the test.
            let _ = thread.join();
        }
    }
}

impl Listeners {
    async fn open(serf: SocketAddr, server: SocketAddr) -> io::Result<Self> {
        Ok(Self {
            datagrams: UdpSocket::bind(serf).await?,
            gossip: TcpListener::bind(serf).await?,
            rpc: TcpListener::bind(server).await?,
        })
    }

    fn serve(self, shared: &Arc<Shared>, to: usize, spec: &AgentSpec) {
        for (listener, target) in [(self.gossip, spec.serf()), (self.rpc, spec.server())] {
            tokio::spawn(forward_connections(Arc::clone(shared), listener, to, target));
        }
        let datagrams = Arc::new(self.datagrams);
        tokio::spawn(forward_datagrams(Arc::clone(shared), datagrams, to, spec.serf()));
    }
}

async fn forward_datagrams(
    shared: Arc<Shared>,
    local: Arc<UdpSocket>,
    to: usize,
    target: SocketAddr,
) {
    let permits = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    let mut bytes = vec![0; 1 << 16];
    loop {
        let Ok((length, from)) = local.recv_from(&mut bytes).await else {
            // An earlier datagram hit a closed port. The socket is still usable.
            tokio::task::yield_now().await;
            continue;
        };
        let link = shared.link(shared.sender_of_datagram(from), to);
        let (copies, extra_delay) = {
            let rng = &mut shared.state().rng;
            let lost = link.flow != Flow::Open || rng.percent(link.loss_percent);
            let copies = match (lost, rng.percent(link.duplicate_percent)) {
                (true, _) => 0,
                (false, true) => 2,
                (false, false) => 1,
            };
            let extra_delay =
                rng.percent(link.reorder_percent).then(|| rng.between(1, REORDER_DELAY_MAX_MS));
            (copies, extra_delay.map_or(Duration::ZERO, Duration::from_millis))
        };
        let datagram: Arc<[u8]> = bytes[..length].into();
        for _ in 0..copies {
            let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
                continue;
            };
            let (local, datagram) = (Arc::clone(&local), Arc::clone(&datagram));
            let delay = link.delay + extra_delay;
            tokio::spawn(async move {
                if !delay.is_zero() {
                    sleep(delay).await;
                }
                // A send error counts as packet loss.
                let _ = local.send_to(&datagram, target).await;
                drop(permit);
            });
        }
    }
}

async fn forward_connections(
    shared: Arc<Shared>,
    listener: TcpListener,
    to: usize,
    target: SocketAddr,
) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
            return;
        };
        let Ok((peer, address)) = listener.accept().await else {
            continue;
        };
        let local = listener.local_addr().unwrap_or(target);
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            // Reading `/proc` takes milliseconds, in which no other traffic would pass.
            let finder = Arc::clone(&shared);
            let from = spawn_blocking(move || finder.sender_of_connection(address, local)).await;
            let Ok(from) = from else { return };
            // Both sockets are closed whatever the result.
            let _ = forward_connection(&shared, peer, from, to, target).await;
            drop(permit);
        });
    }
}

/// Proxies a connection until it is closed or either direction is cut.
async fn forward_connection(
    shared: &Shared,
    peer: TcpStream,
    from: Option<usize>,
    to: usize,
    target: SocketAddr,
) -> io::Result<()> {
    let Some(from) = from else {
        let mut peer = peer;
        let mut upstream = TcpStream::connect(target).await?;
        tokio::io::copy_bidirectional(&mut peer, &mut upstream).await?;
        return Ok(());
    };
    peer.set_nodelay(true)?;
    let mut changed = shared.changed.subscribe();
    if wait_until_open(shared, &mut changed, from, to).await.is_none() {
        return Ok(());
    }
    let upstream = TcpStream::connect(target).await?;
    upstream.set_nodelay(true)?;
    let (peer_reader, peer_writer) = peer.into_split();
    let (upstream_reader, upstream_writer) = upstream.into_split();
    let forth = pump(shared, peer_reader, upstream_writer, from, to);
    let back = pump(shared, upstream_reader, peer_writer, to, from);
    // A cut closes both directions. A half-close lets the other direction finish.
    tokio::try_join!(forth, back).map(drop)
}

/// Waits while the link is stalled. Returns `None` if it is cut.
async fn wait_until_open(
    shared: &Shared,
    changed: &mut watch::Receiver<bool>,
    from: usize,
    to: usize,
) -> Option<Link> {
    loop {
        changed.borrow_and_update();
        let link = shared.link(Some(from), to);
        match link.flow {
            Flow::Open => return Some(link),
            Flow::Cut => return None,
            Flow::Stalled => changed.changed().await.ok()?,
        }
    }
}

async fn pump(
    shared: &Shared,
    mut reader: OwnedReadHalf,
    mut writer: OwnedWriteHalf,
    from: usize,
    to: usize,
) -> io::Result<()> {
    let cut = || io::Error::from(io::ErrorKind::ConnectionAborted);
    let mut changed = shared.changed.subscribe();
    let mut bytes = vec![0; 1 << 16];
    loop {
        let length = tokio::select! {
            biased;
            changed = changed.changed() => {
                changed.map_err(|_| cut())?;
                if shared.link(Some(from), to).flow == Flow::Cut {
                    return Err(cut());
                }
                continue;
            }
            read = reader.read(&mut bytes) => read?,
        };
        let link = wait_until_open(shared, &mut changed, from, to).await;
        let link = link.ok_or_else(cut)?;
        if !link.delay.is_zero() {
            sleep(link.delay).await;
        }
        if length == 0 {
            return writer.shutdown().await;
        }
        writer.write_all(&bytes[..length]).await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_inode_of_the_peer_socket() {
        let listener = std::net::TcpListener::bind((random_loopback(), 0)).unwrap();
        let upstream = listener.local_addr().unwrap();
        let stream = std::net::TcpStream::connect(upstream).unwrap();
        let found = inode(stream.local_addr().unwrap(), upstream).unwrap();
        let local = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let mut targets = local.map(|file| std::fs::read_link(file.path()).unwrap_or_default());
        let expected = format!("socket:[{found}]");
        assert!(targets.any(|target| target.as_os_str() == expected.as_str()));
        assert_eq!(inode(upstream, upstream), None);
    }
}
