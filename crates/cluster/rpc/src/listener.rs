//! The server side over TCP: one port for all protocols between members.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd as _, AsRawFd};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use locks::Mutex;
use platform::sockets::{self, Families, canonical};
use tls::{Accepted, HandshakeError, PeerIdentity, Tls};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, timeout};

use crate::dialer::MaybeTlsStream;
use crate::frame::ByteBudget;
use crate::handover::{Admission, HashicorpConnection, HashicorpHandler, HashicorpProtocol};
use crate::inbound::{self, Shared};
use crate::limits::{Budgets, ConnectionPermit, LimitReached, SourceLimits};
use crate::preface::{ENROLLMENT, MEETING, PROOF, Protocol, TLS};
use crate::proof::KeyProof;
use crate::revoked::{self, OnlyGeneration};
use crate::{FeatureLevel, RpcHandler, enrollment, snapshots};

/// The reason why a connection is rejected or ended after its handshake.
const REVOKED: &str = "its certificate belongs to a revoked node";

/// The limits of a [`Listener`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerConfig {
    /// The number of open connections. Further ones are closed at once, and so are those beyond a quarter of the limit from one address.
    /// Default 16,384. Each uses a file descriptor, so the limit has to stay below that of the process.
    pub connections_max: usize,
    /// The number of open file descriptors of the process from which new connections are closed at once. Default: no limit.
    pub descriptors_max: usize,
    /// The number of concurrent requests, blocking queries included; further ones are refused. Default 262,144.
    pub requests_max: usize,
    /// The total size of concurrent requests in bytes, blocking queries included; those from one address may use a quarter of it. Further ones are refused. Default 512 MiB.
    pub request_bytes_max: usize,
    /// The total size of incomplete requests in bytes; those from one address may use half of it. Further ones are refused. Default 256 MiB.
    pub partial_bytes_max: usize,
    /// How long a connection may take to send its preface; default 5 s, and again within TLS.
    pub preface_timeout: Duration,
    /// The level at which it responds. Only a simulation of the previous release has another than the newest.
    pub level: FeatureLevel,
}

impl ListenerConfig {
    pub(crate) fn budgets(&self) -> Budgets {
        Budgets {
            partial: ByteBudget::new(self.partial_bytes_max),
            running: ByteBudget::new(self.request_bytes_max),
        }
    }

    /// Returns whether a new connection stays within so many quarters of the limits.
    fn admits(&self, socket: &impl AsRawFd, connections: usize, quarters: usize) -> bool {
        let share = |limit: usize| limit - limit / 4 * (4 - quarters);
        // A new descriptor has the lowest free number, so all below it are open.
        let open = usize::try_from(socket.as_raw_fd());
        connections < share(self.connections_max)
            && open.is_ok_and(|open| open < share(self.descriptors_max))
    }
}

impl Default for ListenerConfig {
    fn default() -> Self {
        Self {
            connections_max: 16_384,
            descriptors_max: usize::MAX,
            requests_max: 262_144,
            request_bytes_max: 512 << 20,
            partial_bytes_max: 256 << 20,
            preface_timeout: Duration::from_secs(5),
            level: FeatureLevel::NEWEST,
        }
    }
}

/// How long to wait after `accept` failed, as when the process has no free file descriptor.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The length of the accept queue; Linux's default maximum. Thousands of agents connect at once when another server fails.
const BACKLOG: i32 = 4096;

/// Serves a connection that has begun with [`MEETING`].
pub type MeetingHandler = Arc<dyn Fn(TcpStream) -> BoxFuture<'static, ()> + Send + Sync>;

/// Listens for connections of other members.
pub struct Listener {
    socket: TcpListener,
    config: ListenerConfig,
    raft_runtime: Option<Handle>,
    hashicorp: Option<HashicorpHandler>,
    meetings: Option<MeetingHandler>,
    proof: Option<KeyProof>,
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("socket", &self.socket).finish_non_exhaustive()
    }
}

impl Listener {
    /// Binds to an address; port 0 selects a free one.
    ///
    /// # Errors
    /// The operating system's error.
    pub async fn bind(address: SocketAddr, config: ListenerConfig) -> io::Result<Self> {
        Self::bind_on(address, Families::System, config)
    }

    /// Like [`bind`](Self::bind), within the runtime that will serve it. A wildcard listens on these families.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn bind_on(
        address: SocketAddr,
        families: Families,
        config: ListenerConfig,
    ) -> io::Result<Self> {
        let socket = TcpListener::from_std(sockets::tcp(address, families, BACKLOG, |_| Ok(()))?)?;
        Ok(Self {
            socket,
            config,
            raft_runtime: None,
            hashicorp: None,
            meetings: None,
            proof: None,
        })
    }

    /// Moves the connections for Raft messages to this runtime after their handshake.
    #[must_use]
    pub fn with_raft_on(self, runtime: Handle) -> Self {
        Self { raft_runtime: Some(runtime), ..self }
    }

    /// Passes the connections of HashiCorp's agents to this handler. Without one they are closed.
    #[must_use]
    pub fn with_hashicorp(self, handler: HashicorpHandler) -> Self {
        Self { hashicorp: Some(handler), ..self }
    }

    /// Passes the connections of servers without a cluster to this handler. Without one they are closed.
    #[must_use]
    pub fn with_meetings(self, meetings: Option<MeetingHandler>) -> Self {
        Self { meetings, ..self }
    }

    /// Answers callers that prove the gossip key, and refuses Raft messages of the others once `proof` is required.
    #[must_use]
    pub fn with_proof(self, proof: Option<KeyProof>) -> Self {
        Self { proof, ..self }
    }

    /// Returns the address, with the selected port.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Serves connections with this handler until `stop` is ready. Then closes every connection, and returns when no task is left.
    pub fn serve(
        self,
        rpc_handler: Arc<dyn RpcHandler>,
        tls: Option<Tls>,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        self.serve_boxed(rpc_handler, tls, Box::pin(stop))
    }

    /// Neither generic nor `async`, so that connections are compiled once, in this crate and with its optimization.
    fn serve_boxed(
        self,
        rpc_handler: Arc<dyn RpcHandler>,
        tls: Option<Tls>,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.accept_until(rpc_handler, tls, stop))
    }

    async fn accept_until(
        self,
        rpc_handler: Arc<dyn RpcHandler>,
        tls: Option<Tls>,
        mut stop: BoxFuture<'static, ()>,
    ) {
        let Self { socket, config, raft_runtime, hashicorp, meetings, proof } = self;
        let handler = Arc::new(ConnectionHandler {
            shared: Arc::new(Shared::new(&config)),
            preface_timeout: config.preface_timeout,
            raft_runtime: raft_runtime.filter(|it| it.id() != Handle::current().id()),
            rpc_handler,
            tls,
            hashicorp,
            meetings,
            proof,
            last_rejection: Mutex::default(),
            raft_callers: Mutex::default(),
            applicants: enrollment::Pace::default(),
        });
        let limits = SourceLimits::new(config.connections_max, config.budgets());
        let mut connections = JoinSet::new();
        let mut is_full = false;
        loop {
            let accepted = tokio::select! {
                biased;
                () = &mut stop => break,
                Some(ended) = connections.join_next() => {
                    log_panic(ended);
                    continue;
                }
                accepted = socket.accept() => accepted.map(|(stream, peer)| (stream, canonical(peer))),
            };
            match accepted {
                Ok((stream, peer)) if config.admits(&stream, connections.len(), 4) => {
                    is_full = false;
                    // The last quarter is left to servers, and to agents without another way.
                    let is_crowded = !config.admits(&stream, connections.len(), 3);
                    match limits.acquire(peer.ip()) {
                        Ok(permit) => {
                            metrics::counter!("consul.rpc.accept_conn").increment(1);
                            let _ = stream.set_nodelay(true);
                            connections.spawn(scheduler::profile::label(
                                "rpc",
                                Arc::clone(&handler).handle(stream, peer, permit, is_crowded),
                            ));
                        }
                        Err(LimitReached { limit, is_first: is_new }) => {
                            if is_new {
                                let from = peer.ip();
                                tracing::warn!(
                                    "{from} has {limit} open connections, closing further ones"
                                );
                            }
                        }
                    }
                }
                Ok(_) => {
                    if !std::mem::replace(&mut is_full, true) {
                        let limit = connections.len();
                        tracing::warn!(
                            "members have {limit} open connections, closing further ones"
                        );
                    }
                }
                Err(error) if is_connection_error(&error) => {}
                Err(error) => {
                    if !std::mem::replace(&mut is_full, true) {
                        tracing::error!("cannot accept connections from other members: {error}");
                    }
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
        drop(socket);
        connections.abort_all();
        while let Some(ended) = connections.join_next().await {
            log_panic(ended);
        }
    }
}

/// Whether an error of `accept` concerns a single connection that is gone already.
fn is_connection_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::Interrupted
    )
}

fn has_hung_up(error: &io::Error) -> bool {
    is_connection_error(error)
        || matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe)
}

fn log_panic(ended: Result<(), JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!("the task of a connection from another member panicked: {error}");
    }
}

/// Accepts connections and serves their protocols.
struct ConnectionHandler {
    rpc_handler: Arc<dyn RpcHandler>,
    tls: Option<Tls>,
    shared: Arc<Shared>,
    preface_timeout: Duration,
    raft_runtime: Option<Handle>,
    hashicorp: Option<HashicorpHandler>,
    meetings: Option<MeetingHandler>,
    proof: Option<KeyProof>,
    /// HashiCorp's servers whose Raft messages were logged.
    raft_callers: Mutex<BTreeSet<IpAddr>>,
    /// The last warning about a connection, with its time.
    last_rejection: Mutex<Option<(IpAddr, String, Instant)>>,
    applicants: enrollment::Pace,
}

/// The time in which the same rejection is logged once. A barred agent tries many times a second.
const REJECTION_INTERVAL: Duration = Duration::from_secs(10);

/// The number of HashiCorp's servers whose Raft messages are logged.
const RAFT_CALLERS_MAX: usize = 64;

/// The highest type of a message of HashiCorp's Raft, which follows the protocol byte.
const RAFT_TYPE_MAX: u8 = 4;

/// Why a connection was rejected.
struct Rejected(String);

impl<E: fmt::Display> From<E> for Rejected {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

impl ConnectionHandler {
    /// Serves a connection until it ends.
    async fn handle(
        self: Arc<Self>,
        stream: TcpStream,
        peer: SocketAddr,
        permit: ConnectionPermit,
        is_crowded: bool,
    ) {
        match self.admit(stream, &permit, is_crowded).await {
            Ok(reason) => tracing::debug!("connection from {peer} closed: {reason}"),
            Err(Rejected(reason)) => {
                metrics::counter!("consul.rpc.request_error").increment(1);
                let mut last = self.last_rejection.lock();
                let is_repeated = last.as_ref().is_some_and(|(ip, text, at)| {
                    (*ip, text) == (peer.ip(), &reason) && at.elapsed() < REJECTION_INTERVAL
                });
                if !is_repeated {
                    tracing::warn!("rejected a connection from {peer}: {reason}");
                    *last = Some((peer.ip(), reason, Instant::now()));
                }
            }
        }
    }

    async fn admit(
        &self,
        mut stream: TcpStream,
        permit: &ConnectionPermit,
        is_crowded: bool,
    ) -> Result<String, Rejected> {
        // Load balancers open and close connections without sending anything to check the port. That is not worth a log line.
        let Some(first) = self.read_byte(&mut stream).await? else {
            return Ok("no data received".to_owned());
        };
        if first == MEETING {
            if let Some(meet) = &self.meetings {
                meet(stream).await;
            }
            return Ok("a meeting has ended".to_owned());
        }
        if first == ENROLLMENT || first == HashicorpProtocol::InsecureCalls.byte() {
            let acceptor = self.tls.as_ref().and_then(Tls::applicant_acceptor);
            let acceptor =
                acceptor.ok_or("it asks for a certificate, and this server issues none")?;
            let Some(turn) = self.applicants.reserve(tokio::time::Instant::now()) else {
                return Ok("too many agents wait for a certificate".to_owned());
            };
            tokio::time::sleep_until(turn).await;
            let stream = match acceptor.accept(stream).await {
                // An applicant calls several servers at once, and hangs up when one has answered.
                Err(HandshakeError::Failed(error)) if has_hung_up(&error) => {
                    return Ok(error.to_string());
                }
                accepted => accepted?.0,
            };
            if first != ENROLLMENT {
                let stream = MaybeTlsStream::Tls(Box::new(stream));
                return self
                    .hand_over(stream, HashicorpProtocol::InsecureCalls, None, permit)
                    .await;
            }
            return match Box::pin(enrollment::serve(stream, &*self.rpc_handler)).await {
                Ok(outcome) => outcome.map(|()| "certificate issued".to_owned()).map_err(|it| {
                    format!("it asks for a certificate, and none was issued: {it}").into()
                }),
                Err(error) => Ok(error.to_string()),
            };
        }
        if first == TLS {
            let tls = self.tls.as_ref().and_then(|tls| Some((tls, tls.acceptor()?)));
            let (tls, incoming) =
                tls.ok_or("TLS is not available: this server has no certificate")?;
            let (mut stream, identity) = match incoming.accept_even_revoked(stream).await? {
                Accepted::Valid(stream, identity) => (stream, identity),
                Accepted::Revoked(stream, identity) => {
                    let config = tls.config();
                    if identity.is_server_of(&config.datacenter, &config.domain) {
                        let stream = MaybeTlsStream::Tls(Box::new(stream));
                        let told = Box::pin(self.tell_generation(stream, permit));
                        // It is rejected, however that ends.
                        let _ = timeout(revoked::LIFETIME, told).await;
                    }
                    return Err(REVOKED.into());
                }
            };
            let Some(first) = self.read_byte(&mut stream).await? else {
                return Ok("no data received".to_owned());
            };
            let stream = MaybeTlsStream::Tls(Box::new(stream));
            return tokio::select! {
                biased;
                () = tls.revoked(&identity) => Err(REVOKED.into()),
                ended = self.run(stream, first, Some(&identity), permit, is_crowded) => ended,
            };
        }
        if self.tls.as_ref().is_some_and(|tls| !tls.accepts_plaintext()) {
            return Err("TLS is required by verify_incoming".into());
        }
        self.run(MaybeTlsStream::Plain(stream), first, None, permit, is_crowded).await
    }

    /// Serves a [revoked] server, if it asks for the connection of the log.
    async fn tell_generation(
        &self,
        mut stream: MaybeTlsStream,
        permit: &ConnectionPermit,
    ) -> Option<String> {
        let protocol = Protocol::from_byte(stream.read_u8().await.ok()?);
        let protocol = protocol.filter(|it| *it == Protocol::Raft)?;
        stream.read_u8().await.ok().filter(|version| *version == protocol.preface()[1])?;
        let handler = Arc::new(OnlyGeneration(Arc::clone(&self.rpc_handler)));
        let (shared, budgets) = (Arc::clone(&self.shared), permit.budgets.clone());
        Some(inbound::run(stream, permit.address, protocol, handler, shared, budgets, false).await)
    }

    async fn read_byte(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Result<Option<u8>, Rejected> {
        let mut byte = [0];
        let count = timeout(self.preface_timeout, stream.read(&mut byte))
            .await
            .map_err(|_| "timed out waiting for the protocol bytes")??;
        Ok((count > 0).then_some(byte[0]))
    }

    async fn run(
        &self,
        mut stream: MaybeTlsStream,
        first: u8,
        identity: Option<&PeerIdentity>,
        permit: &ConnectionPermit,
        is_crowded: bool,
    ) -> Result<String, Rejected> {
        let is_proved = first == PROOF;
        let first = match &self.proof {
            Some(proof) if is_proved => Box::pin(self.accept_proof(proof, &mut stream)).await?,
            None if is_proved => return Ok("this server has no gossip key to prove".to_owned()),
            Some(_) | None => first,
        };
        if let Some(protocol) = HashicorpProtocol::from_first(first) {
            return self.hand_over(stream, protocol, None, permit).await;
        }
        let protocol =
            Protocol::from_byte(first).ok_or_else(|| format!("unknown protocol byte {first}"))?;
        let version = self.read_byte(&mut stream).await?;
        if let Some(protocol) = version.and_then(|it| HashicorpProtocol::from_second(first, it)) {
            return self.hand_over(stream, protocol, version, permit).await;
        }
        if version != Some(protocol.preface()[1]) {
            if protocol == Protocol::Raft && version.is_some_and(|it| it <= RAFT_TYPE_MAX) {
                return Ok(self.refuse_hashicorp_raft(permit.address));
            }
            return Err("unsupported protocol version".into());
        }
        if protocol == Protocol::Raft && !self.may_use_raft(identity) {
            return Err(
                "Raft requires a server certificate, because verify_server_hostname is set".into(),
            );
        }
        let refused = async {
            match self.proof.as_ref().filter(|_| protocol == Protocol::Raft && !is_proved) {
                Some(proof) => Box::pin(proof.required()).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = refused => Err("Raft requires a proof of the gossip key".into()),
            ended = self.serve_protocol(stream, protocol, permit, is_crowded) => ended,
        }
    }

    /// Verifies the caller's proof of the gossip key, and returns the byte after it.
    async fn accept_proof(
        &self,
        proof: &KeyProof,
        stream: &mut MaybeTlsStream,
    ) -> Result<u8, Rejected> {
        let accepted = timeout(self.preface_timeout, proof.accept(stream)).await;
        let accepted = accepted.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        accepted.map_err(|error| format!("it has not proved the gossip key: {error}"))?;
        Ok(self.read_byte(stream).await?.ok_or("it has sent nothing after its proof")?)
    }

    async fn serve_protocol(
        &self,
        mut stream: MaybeTlsStream,
        protocol: Protocol,
        permit: &ConnectionPermit,
        is_crowded: bool,
    ) -> Result<String, Rejected> {
        if protocol == Protocol::Raft {
            metrics::counter!("consul.rpc.raft_handoff").increment(1);
        }
        let rpc_handler = Arc::clone(&self.rpc_handler);
        let (address, shared, budgets) =
            (permit.address, Arc::clone(&self.shared), permit.budgets.clone());
        let serve = move |stream, handler| {
            inbound::run(stream, address, protocol, handler, shared, budgets, is_crowded)
        };
        match (protocol, &self.raft_runtime) {
            (Protocol::Snapshot, _) => Ok(snapshots::serve(stream, address, rpc_handler).await),
            (Protocol::Raft, Some(runtime)) => {
                let moved = async move {
                    // A socket belongs to the runtime that has registered it.
                    let socket = stream.socket();
                    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
                    io::Result::Ok(serve(stream, rpc_handler).await)
                };
                // The set aborts the task with this one.
                let mut task = JoinSet::new();
                task.spawn_on(scheduler::profile::label("rpc", moved), runtime);
                Ok(task.join_next().await.ok_or("its task is missing")???)
            }
            (Protocol::Raft | Protocol::Requests, _) => Ok(serve(stream, rpc_handler).await),
        }
    }

    async fn hand_over(
        &self,
        stream: MaybeTlsStream,
        protocol: HashicorpProtocol,
        received: Option<u8>,
        permit: &ConnectionPermit,
    ) -> Result<String, Rejected> {
        let handler = self.hashicorp.as_ref().ok_or("this port serves no HashiCorp agents")?;
        let admission =
            Admission { shared: Arc::clone(&self.shared), budgets: permit.budgets.clone() };
        let address = permit.address;
        Ok(handler(HashicorpConnection { stream, protocol, received, address, admission }).await)
    }

    /// Logs the first attempt of each server, which repeats it for as long as it runs.
    fn refuse_hashicorp_raft(&self, address: IpAddr) -> String {
        let mut callers = self.raft_callers.lock();
        if callers.len() < RAFT_CALLERS_MAX && callers.insert(address) {
            tracing::warn!(
                "the HashiCorp server at {address} sends Raft messages, which this server refuses: the two can't share a cluster"
            );
        }
        "Raft messages of a HashiCorp server".to_owned()
    }

    fn may_use_raft(&self, identity: Option<&PeerIdentity>) -> bool {
        let Some(tls) = self.tls.as_ref().filter(|tls| tls.raft_needs_server_certificate()) else {
            return true;
        };
        let config = tls.config();
        identity.is_some_and(|identity| identity.is_server_of(&config.datacenter, &config.domain))
    }
}
