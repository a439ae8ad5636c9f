//! The client side over TCP: a pool of connections to servers, opened on demand.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use locks::{Mutex, MutexGuard};
use model::{Error, Text};
use protocol::{Call, FeatureLevel, Leveled as _};
use tls::Tls;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::agreement::{self, Agreement};
use crate::dialer::Dialer;
use crate::outbound::{self, CallKind, Connection, ResponseFuture, SendError};
use crate::preface::Protocol;
use crate::proof::KeyProof;
use crate::{
    ByteStream, CallError, Connect, Envelope, Hop, Request, Response, RestoreOptions,
    RestoreSummary, RpcClient, SaveOptions, ServerAddress, ServerError, SnapshotStream, snapshots,
};

/// The settings of a [`Pool`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolConfig {
    /// The timeout of connecting, TLS handshake included; default 3 s.
    pub connect_timeout: Duration,
    /// How long a server may take to respond, in addition to the wait of a blocking query; default 60 s.
    ///
    /// Servers hold requests for 7 s while there is no leader; the rest is for slow disks.
    pub response_timeout: Duration,
    /// How long an unused connection is kept; default 120 s, less than the server's idle timeout of ten minutes.
    pub idle_timeout: Duration,
    /// After a failed connection attempt, how long calls fail without another attempt. Doubles up to [`Self::retry_delay_max`]; default 50 ms.
    pub retry_delay_min: Duration,
    /// See [`Self::retry_delay_min`]; default 500 ms.
    pub retry_delay_max: Duration,
    /// The address from which to connect, if the server can be reached from there; by default the system chooses.
    pub source: Option<std::net::IpAddr>,
    /// The level at which it calls. Only a simulation of the previous release has another than the newest.
    pub level: FeatureLevel,
}

impl Default for PoolConfig {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(3),
            response_timeout: Duration::from_secs(60),
            idle_timeout: Duration::from_secs(120),
            retry_delay_min: Duration::from_millis(50),
            retry_delay_max: Duration::from_millis(500),
            source: None,
            level: FeatureLevel::NEWEST,
        }
    }
}

/// The upper bound on the wait for a Raft response. Callers apply shorter timeouts.
const RAFT_TIMEOUT: Duration = Duration::from_secs(900);

/// How long a shutdown waits for snapshots that are being sent.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// How many connections a call tries. The first may just have been closed because it was idle; the next one is new.
const SEND_ATTEMPTS: usize = 3;

/// The number of slots above which those without an open connection are removed.
const SLOTS_MAX: usize = 4096;

/// A pool of connections to servers. Clones share it.
///
/// Each server has one connection for requests and one for Raft messages, so that a long response doesn't delay heartbeats. Each snapshot has a connection of its own.
/// Urgent requests get another one only during congestion, because servers could not afford two for every agent.
#[derive(Debug, Clone)]
pub struct Pool(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    connector: Arc<dyn Connect>,
    config: PoolConfig,
    runtime: Handle,
    requests_runtime: Handle,
    slots: Mutex<Slots>,
    proof: std::sync::OnceLock<KeyProof>,
}

#[derive(Debug, Default)]
struct Slots {
    by_server: BTreeMap<SlotKey, Slot>,
    tasks: JoinSet<()>,
    is_closed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SlotKey {
    address: SocketAddr,
    protocol: Protocol,
    /// TLS has verified the connection for this name only.
    datacenter: Text,
    /// Whether it is the connection on which urgent requests pass a congested one.
    is_bypass: bool,
}

impl SlotKey {
    fn new(address: SocketAddr, protocol: Protocol, datacenter: &str) -> Self {
        Self { address, protocol, datacenter: datacenter.into(), is_bypass: false }
    }
}

fn requests_key(server: &ServerAddress) -> SlotKey {
    SlotKey::new(server.address, Protocol::Requests, &server.datacenter)
}

/// The latest connection to a server for one protocol.
#[derive(Debug, Clone)]
struct Slot {
    connection: Arc<Connection>,
    /// Never polled for Raft messages, which have a format of their own.
    agreement: Agreement,
    /// The number of consecutive failed attempts before this one.
    failures: u32,
}

impl Pool {
    /// Creates a pool. Its tasks run on the current runtime.
    ///
    /// `datacenter` is the local datacenter.
    pub fn new(config: PoolConfig, tls: Option<Tls>, datacenter: &str) -> Self {
        Self::with_requests_on(Handle::current(), config, tls, datacenter)
    }

    /// Like [`Self::new`], but the connections for requests run on `runtime`.
    pub fn with_requests_on(
        runtime: Handle,
        config: PoolConfig,
        tls: Option<Tls>,
        datacenter: &str,
    ) -> Self {
        let dialer = Dialer {
            tls,
            datacenter: datacenter.to_owned(),
            timeout: config.connect_timeout,
            source: config.source,
        };
        Self::with_connector(runtime, config, Arc::new(dialer))
    }

    /// Like [`Self::with_requests_on`], over the streams of `connector`.
    pub fn with_connector(
        runtime: Handle,
        config: PoolConfig,
        connector: Arc<dyn Connect>,
    ) -> Self {
        Self(Arc::new(Inner {
            connector,
            config,
            runtime: Handle::current(),
            requests_runtime: runtime,
            slots: Mutex::default(),
            proof: std::sync::OnceLock::new(),
        }))
    }

    /// Begins the connections for Raft messages with this proof, if there is one. Only the first proof counts.
    #[must_use]
    pub fn with_proof(self, proof: Option<KeyProof>) -> Self {
        if let Some(proof) = proof {
            self.0.proof.get_or_init(|| proof);
        }
        self
    }

    /// Sends a Raft message to the server at this address, and returns its response.
    ///
    /// Drop the future to cancel the call.
    ///
    /// # Errors
    /// If there is no response. Servers never reject Raft messages.
    pub fn send_raft_message(
        &self,
        address: SocketAddr,
        node: &str,
        message: Bytes,
    ) -> impl Future<Output = Result<Bytes, CallError>> + Send + 'static {
        let deadline = Instant::now() + RAFT_TIMEOUT;
        let key = SlotKey::new(address, Protocol::Raft, "");
        let attempt = |_| {
            let sent = self.slot(&key).and_then(|slot| {
                self.send(&key, &slot.connection, message.clone(), deadline, CallKind::Repeatable)
            });
            sent.transpose()
        };
        let sent =
            (0..SEND_ATTEMPTS).find_map(attempt).unwrap_or_else(|| Err(closes_at_once(&key)));
        let response = sent.map_err(|error| match error {
            CallError::NotSent(reason) => CallError::not_sent(format!("{node}: {reason}")),
            CallError::OutcomeUnknown(_) | CallError::Server(_) => error,
        });
        let pool = self.clone();
        async move {
            let response = response?.await;
            // Dropping the last handle closes all connections, so the call keeps one.
            drop(pool);
            response.map(|message| Bytes::from(message.into_vec()))
        }
    }

    /// Spawns a task that is aborted when the pool shuts down.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut slots = self.slots();
        if !slots.is_closed {
            while slots.tasks.try_join_next().is_some() {}
            slots.tasks.spawn_on(scheduler::profile::label("rpc client", task), &self.0.runtime);
        }
    }

    /// Returns the latest connection for requests to this server, without opening one.
    pub(crate) fn requests_connection(&self, server: &ServerAddress) -> Option<Arc<Connection>> {
        self.latest(&requests_key(server))
    }

    /// Fails unless this server takes calls. The connection for requests is opened if necessary.
    pub(crate) async fn agree(&self, server: &ServerAddress) -> Result<(), CallError> {
        agreement::require(self.slot(&requests_key(server))?.agreement, &server.node)
            .await
            .map(drop)
    }

    fn latest(&self, key: &SlotKey) -> Option<Arc<Connection>> {
        self.slots().by_server.get(key).map(|slot| Arc::clone(&slot.connection))
    }

    pub(crate) fn connector(&self) -> &dyn Connect {
        &*self.0.connector
    }

    /// Closes all connections and waits for their tasks. Later calls fail.
    pub async fn shutdown(&self) {
        let mut tasks = {
            let mut slots = self.slots();
            slots.is_closed = true;
            for slot in slots.by_server.values() {
                slot.connection.stop();
            }
            std::mem::take(&mut slots.tasks)
        };
        // A snapshot task waits for its reader, which may never continue.
        let drained =
            timeout(SHUTDOWN_TIMEOUT, async { while tasks.join_next().await.is_some() {} });
        if drained.await.is_err() {
            tasks.shutdown().await;
        }
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.0.slots.lock()
    }

    /// Queues a message. `None` if the connection is closed, so that another must be opened.
    fn send(
        &self,
        key: &SlotKey,
        connection: &Arc<Connection>,
        message: Bytes,
        deadline: Instant,
        kind: CallKind,
    ) -> Result<Option<ResponseFuture>, CallError> {
        let request_max = key.protocol.request_max();
        if message.len() > request_max {
            // Servers refuse larger requests.
            let text = format!("request exceeds the maximum of {request_max} bytes");
            return Err(ServerError::Failed(Error::Invalid(text)).into());
        }
        match connection.send(message, deadline, kind) {
            Ok(response) => Ok(Some(response)),
            Err(SendError::Full(limit)) => Err(CallError::NotSent(limit.error())),
            Err(SendError::Closed) => {
                self.remove_closed(key, connection);
                Ok(None)
            }
        }
    }

    /// Returns the connection for this key, which is opened if necessary.
    fn slot(&self, key: &SlotKey) -> Result<Slot, CallError> {
        let mut slots = self.slots();
        if slots.is_closed {
            return Err(CallError::not_sent("this agent is stopping"));
        }
        let mut failures = 0;
        if let Some(slot) = slots.by_server.get(key) {
            match slot.connection.closed() {
                None => return Ok(slot.clone()),
                Some(closed) if closed.was_connected => {}
                Some(closed) => {
                    let config = &self.0.config;
                    let delay = config
                        .retry_delay_min
                        .saturating_mul(1 << slot.failures.min(16))
                        .min(config.retry_delay_max);
                    if closed.at.elapsed() < delay {
                        return Err(CallError::not_sent(closed.reason));
                    }
                    failures = slot.failures + 1;
                }
            }
        } else if slots.by_server.len() >= SLOTS_MAX {
            slots.by_server.retain(|_, slot| slot.connection.closed().is_none());
        }
        let connection = Connection::new(key.protocol);
        let task = self.drive(Arc::clone(&connection), key);
        let task = scheduler::profile::label("rpc client", task);
        // Removes finished tasks.
        while slots.tasks.try_join_next().is_some() {}
        let is_raft = key.protocol == Protocol::Raft;
        slots
            .tasks
            .spawn_on(task, if is_raft { &self.0.runtime } else { &self.0.requests_runtime });
        let agreement = agreement::start(Arc::clone(&connection), &self.0.config);
        let slot = Slot { connection, agreement, failures };
        slots.by_server.insert(key.clone(), slot.clone());
        Ok(slot)
    }

    /// Removes a connection that accepts no more calls, so that the next call opens another.
    fn remove_closed(&self, key: &SlotKey, connection: &Arc<Connection>) {
        let mut slots = self.slots();
        if let Some(slot) = slots.by_server.get(key)
            && Arc::ptr_eq(&slot.connection, connection)
            // A failed attempt stays in its slot for the retry delay.
            && connection.closed().is_none_or(|closed| closed.was_connected)
        {
            slots.by_server.remove(key);
        }
    }

    fn drive(
        &self,
        connection: Arc<Connection>,
        key: &SlotKey,
    ) -> impl Future<Output = ()> + Send + 'static + use<> {
        let (address, datacenter) = (key.address, key.datacenter.to_str_lossy().into_owned());
        let proof = self.0.proof.get().filter(|_| key.protocol == Protocol::Raft).cloned();
        let connect_timeout = self.0.config.connect_timeout;
        let connector = Arc::clone(&self.0.connector);
        let idle_timeout = self.0.config.idle_timeout;
        let pool = Arc::downgrade(&self.0);
        async move {
            let dial: BoxFuture<'_, _> = match &proof {
                Some(proof) => Box::pin(proof.connect(&*connector, address, connect_timeout)),
                None => connector.connect(address, &datacenter),
            };
            let on_death = move || {
                if let Some(pool) = pool.upgrade() {
                    Self(pool).verify_all();
                }
            };
            outbound::run(connection, dial, idle_timeout, on_death).await;
        }
    }

    /// Pings all connections. A firewall that has forgotten one has often forgotten the idle ones too, and each would cost a write.
    fn verify_all(&self) {
        let all: Vec<_> =
            self.slots().by_server.values().map(|slot| Arc::clone(&slot.connection)).collect();
        all.iter().for_each(|connection| connection.verify());
    }

    /// Sends a call. The first poll sends it, unless the connection is new.
    ///
    /// The call is boxed and dropped once it is sent, so that the future of a blocking query needs no room for it.
    async fn request(
        self,
        mut key: SlotKey,
        node: Box<str>,
        call: Box<Call>,
    ) -> Result<Response, CallError> {
        let deadline = Instant::now() + self.response_timeout(&call.request);
        let kind = match &call.request {
            request if request.is_blocking() => CallKind::Blocking,
            request if request.is_idempotent() => CallKind::Repeatable,
            _ => CallKind::Write,
        };
        key.is_bypass =
            call.request.is_urgent() && self.latest(&key).is_some_and(|it| it.is_congested());
        for _ in 0..SEND_ATTEMPTS {
            let Slot { connection, agreement, .. } = self.slot(&key)?;
            let level = agreement::require(agreement, &node).await?;
            // The server would skip the fields that it lacks.
            call.request.level().require(&node, Some(level)).map_err(ServerError::Failed)?;
            let message = call.encode().map_err(|it| CallError::not_sent(it.to_string()))?;
            if let Some(response) = self.send(&key, &connection, message.into(), deadline, kind)? {
                drop(call);
                let reply = response.await?.decode().await;
                return Ok(reply.map_err(|error| CallError::outcome_unknown(error.to_string()))??);
            }
        }
        Err(closes_at_once(&key))
    }

    /// How long the server may take to respond.
    fn response_timeout(&self, request: &Request) -> Duration {
        let wait = match request {
            Request::Read(_, options) if options.index > 0 => options.wait,
            Request::Read(..) | Request::Write(..) | Request::Operate(..) | Request::Ping => {
                Duration::ZERO
            }
        };
        // Bounded, so that the sum can't overflow.
        wait.min(Duration::from_secs(24 * 60 * 60)) + self.0.config.response_timeout
    }
}

fn closes_at_once(key: &SlotKey) -> CallError {
    CallError::not_sent(format!("connections to {} close immediately", key.address))
}

impl RpcClient for Pool {
    fn call_with_envelope(
        &self,
        server: &ServerAddress,
        hop: Hop,
        request: Request,
        envelope: Envelope,
    ) -> BoxFuture<'static, Result<Response, CallError>> {
        let call = Box::new(envelope.wrap(hop, request));
        Box::pin(self.clone().request(requests_key(server), server.node.as_str().into(), call))
    }

    fn level(&self, server: &ServerAddress) -> BoxFuture<'static, Result<FeatureLevel, CallError>> {
        let (pool, key) = (self.clone(), requests_key(server));
        // The handshake of an idle connection may be that of a program that has ended.
        let ping = self.call(server, Hop::First, Request::Ping);
        Box::pin(async move {
            let pong = ping.await;
            let level = pool.slot(&key)?.agreement.await.map_err(CallError::NotSent)?;
            if level < FeatureLevel::PREVIOUS { Ok(level) } else { pong.map(|_| level) }
        })
    }

    fn save(
        &self,
        server: &ServerAddress,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, CallError>> {
        Box::pin(snapshots::save(self.clone(), server.clone(), hop, options))
    }

    fn restore(
        &self,
        server: &ServerAddress,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, CallError>> {
        let (pool, server) = (self.clone(), server.clone());
        Box::pin(snapshots::restore(pool, server, hop, options, archive))
    }

    fn last_received(&self, server: &ServerAddress) -> Option<Instant> {
        self.requests_connection(server)?.last_received()
    }

    fn disconnect(&self, server: &ServerAddress) {
        for is_bypass in [false, true] {
            let key = SlotKey { is_bypass, ..requests_key(server) };
            if let Some(connection) = self.latest(&key)
                && connection.last_received().is_some()
            {
                connection.stop();
                self.remove_closed(&key, &connection);
            }
        }
    }
}
