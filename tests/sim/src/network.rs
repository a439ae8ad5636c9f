//! The simulated network for Raft messages, RPCs and gossip, with faults drawn from a seed.
//!
//! A link connects two slots. Messages are dropped, and delayed and thereby reordered. Raft
//! messages are also duplicated. RPCs are not, because their real transport delivers in order and
//! once. However, the response to an executed RPC can be lost without notice to the caller.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::sim::Trace;
use consensus::{Peer, Transport, TransportError, TransportFuture};
use futures::future::BoxFuture;
use gossip::sim::{LinkConditions, Net};
use locks::{Mutex, MutexGuard};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{
    ByteStream, CallError, Envelope, Hop, Request, Response, RestoreOptions, RestoreSummary,
    RpcClient, RpcHandler, SaveOptions, ServerAddress, SnapshotStream,
};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

/// Timeout of an RPC.
const DEADLINE: Duration = Duration::from_secs(4);

/// How long a request for the next version of the tokens blocks.
const ACL_VERSION_WAIT: Duration = Duration::from_secs(5);

/// How long a connection may be silent before it counts as broken.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Maximum message delay on a healthy network, in milliseconds.
const DELAY_MAX_MS: u64 = 2;

/// Returns the RPC address of a slot.
pub(crate) fn address(slot: usize) -> String {
    format!("{}:8300", pool_address(slot).ip())
}

/// Returns the gossip address of a slot.
pub(crate) fn pool_address(slot: usize) -> SocketAddr {
    let host = u16::try_from(slot + 1).expect("slot numbers fit in two bytes");
    let [high, low] = host.to_be_bytes();
    SocketAddr::from(([10, 0, high, low], 8301))
}

/// Returns the servers in the first `count` slots, for a client agent without gossip.
pub(crate) fn server_addresses(count: usize, datacenter: &str) -> Vec<ServerAddress> {
    let server = |slot| {
        Some(ServerAddress {
            address: address(slot).parse().ok()?,
            node: format!("server-{slot}"),
            datacenter: datacenter.to_owned(),
        })
    };
    (0..count).filter_map(server).collect()
}

/// Returns the slot that has this address.
fn slot_of(address: &str) -> Option<usize> {
    slot_at(address.parse().ok()?)
}

/// Like [`slot_of`], for a parsed address.
pub(crate) fn slot_at(address: SocketAddr) -> Option<usize> {
    let SocketAddr::V4(address) = address else { return None };
    let [10, 0, high, low] = address.ip().octets() else { return None };
    usize::from(u16::from_be_bytes([high, low])).checked_sub(1)
}

/// Running totals of the calls that client agents made, and of the gossip that members received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    /// Operations and pings.
    pub(crate) other_calls: u64,
    pub(crate) gossip_packets: u64,
    pub(crate) gossip_bytes: u64,
}

/// Connects the servers of a cluster. Clones share the network.
#[derive(Clone)]
pub(crate) struct Network {
    links: Arc<Mutex<Links>>,
    resumed: Arc<Notify>,
    /// The gossip network, which gets the same faults.
    pool: Net,
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Network")
    }
}

struct Links {
    rng: ChaCha8Rng,
    trace: Trace,
    servers: BTreeMap<usize, Arc<dyn RpcHandler>>,
    /// Links that are cut, as `(from, to)`.
    cut: BTreeSet<(usize, usize)>,
    /// Slots whose connections are all reset, until then.
    resetting: BTreeMap<usize, Instant>,
    /// Slots whose calls arrive at another slot.
    redirected: BTreeMap<usize, usize>,
    /// Slots whose messages are held back, with the start of the pause.
    paused: BTreeMap<usize, Instant>,
    /// Finished pauses, as `(slot, start, end)`.
    pauses: Vec<(usize, Instant, Instant)>,
    /// The probability that the sender of a lost message gets an error.
    reset: f64,
    loss: f64,
    duplication: f64,
    delay_max_ms: u64,
    calls: Traffic,
}

/// The outcome of sending a message.
enum Delivery {
    /// The message arrives.
    Delivered,
    /// The message is lost, and the sender gets an error.
    Reset,
    /// The message is lost silently.
    Dropped,
}

impl Network {
    pub(crate) fn new(seed: u64, trace: Trace) -> Self {
        let mut links = Links {
            rng: ChaCha8Rng::seed_from_u64(seed),
            trace,
            servers: BTreeMap::new(),
            cut: BTreeSet::new(),
            resetting: BTreeMap::new(),
            redirected: BTreeMap::new(),
            paused: BTreeMap::new(),
            pauses: Vec::new(),
            reset: 0.2,
            loss: 0.0,
            duplication: 0.0,
            delay_max_ms: DELAY_MAX_MS,
            calls: Traffic::default(),
        };
        Self {
            pool: Net::new(links.rng.random()),
            links: Arc::new(Mutex::new(links)),
            resumed: Arc::default(),
        }
    }

    /// Returns a slot's endpoint on the gossip network.
    pub(crate) fn pool_endpoint(&self, slot: usize) -> Arc<dyn gossip::Network> {
        self.pool.endpoint(pool_address(slot))
    }

    /// Returns the hash of all gossip traffic.
    pub(crate) fn pool_hash(&self) -> u64 {
        self.pool.hash()
    }

    /// Returns the traffic since the start.
    pub(crate) fn traffic(&self) -> Traffic {
        Traffic {
            gossip_packets: self.pool.delivered(),
            gossip_bytes: self.pool.delivered_bytes(),
            ..self.links().calls
        }
    }

    /// Counts a call, unless a server forwards it.
    fn count_call(&self, from: usize, request: &Request) {
        let mut links = self.links();
        if links.servers.contains_key(&from) {
            return;
        }
        match request {
            Request::Read(..) => links.calls.reads += 1,
            Request::Write(..) => links.calls.writes += 1,
            Request::Operate(..) | Request::Ping => links.calls.other_calls += 1,
        }
    }

    fn links(&self) -> MutexGuard<'_, Links> {
        self.links.lock()
    }

    /// Makes the server in a slot reachable.
    pub(crate) fn connect(&self, slot: usize, server: Arc<dyn RpcHandler>) {
        self.links().servers.insert(slot, server);
    }

    /// Returns when the pings on a connection to this address would show that its process has ended.
    async fn until_replaced(&self, address: SocketAddr) {
        let process = || Some(Arc::downgrade(&self.server(slot_at(address)?)?));
        let called = process();
        loop {
            sleep(SILENCE_MAX / 2).await;
            if !called.as_ref().zip(process()).is_some_and(|(called, now)| called.ptr_eq(&now)) {
                return;
            }
        }
    }

    /// Makes a slot unreachable.
    pub(crate) fn disconnect(&self, slot: usize) {
        self.links().servers.remove(&slot);
        self.pool.kill(pool_address(slot));
        self.resume(slot);
    }

    /// Cuts a link in one direction, until [`Network::heal`].
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.links().cut.insert((from, to));
        self.pool.cut(&[pool_address(from)], &[pool_address(to)]);
    }

    /// Resets every connection from and to a slot for a while, as if its process had died. Gossip goes on.
    pub(crate) fn reset_connections(&self, slot: usize, length: Duration) {
        self.links().resetting.insert(slot, Instant::now() + length);
    }

    /// Delivers the calls for a slot to another one, until [`Network::heal`].
    pub(crate) fn redirect(&self, slot: usize, to: usize) {
        self.links().redirected.insert(slot, to);
    }

    /// Makes every lost message vanish without an error, for the rest of the run.
    pub(crate) fn disable_resets(&self) {
        self.links().reset = 0.0;
    }

    /// Restores all links.
    pub(crate) fn heal(&self) {
        self.links().cut.clear();
        self.links().resetting.clear();
        self.links().redirected.clear();
        self.pool.heal();
    }

    /// Sets the probabilities of loss and duplication, and the maximum delay.
    pub(crate) fn set_quality(&self, loss: f64, duplication: f64, delay_max_ms: u64) {
        let mut links = self.links();
        links.loss = loss;
        links.duplication = duplication;
        links.delay_max_ms = delay_max_ms;
        self.pool.set_conditions(LinkConditions {
            loss,
            duplication,
            delay_min: Duration::ZERO,
            delay_max: Duration::from_millis(delay_max_ms),
        });
    }

    /// Resets loss, duplication and delay to those of a healthy network.
    pub(crate) fn reset_quality(&self) {
        self.set_quality(0.0, 0.0, DELAY_MAX_MS);
    }

    /// Holds back a slot's traffic. The caller must call [`Network::resume`] after `length`.
    pub(crate) fn pause(&self, slot: usize, length: Duration) {
        let mut links = self.links();
        links.paused.entry(slot).or_insert_with(Instant::now);
        drop(links);
        self.pool.starve(pool_address(slot), length);
    }

    /// Releases the traffic of a paused slot.
    pub(crate) fn resume(&self, slot: usize) {
        let mut links = self.links();
        if let Some(since) = links.paused.remove(&slot) {
            links.pauses.push((slot, since, Instant::now()));
            drop(links);
            self.resumed.notify_waiters();
        }
    }

    /// Returns the finished pauses, as `(slot, start, end)`.
    pub(crate) fn pauses(&self) -> Vec<(usize, Instant, Instant)> {
        self.links().pauses.clone()
    }

    /// Waits until a slot is not paused.
    pub(crate) async fn wait_until_resumed(&self, slot: usize) {
        loop {
            let resumed = self.resumed.notified();
            if !self.links().paused.contains_key(&slot) {
                return;
            }
            resumed.await;
        }
    }

    /// Draws the outcome of a message and waits for its delay.
    async fn transmit(&self, from: usize, to: usize, kind: &str, payload: &[u8]) -> Delivery {
        let (outcome, delay) = {
            let mut guard = self.links();
            let links = &mut *guard;
            let is_lost = links.loss > 0.0 && links.rng.random_bool(links.loss);
            let is_reset =
                |slot| links.resetting.get(&slot).is_some_and(|end| Instant::now() < *end);
            let outcome = if is_reset(from) || is_reset(to) {
                Delivery::Reset
            } else if !is_lost && !links.cut.contains(&(from, to)) {
                Delivery::Delivered
            } else if links.rng.random_bool(links.reset) {
                Delivery::Reset
            } else {
                Delivery::Dropped
            };
            let delay = links.rng.random_range(0..=links.delay_max_ms);
            let head = [
                u8::try_from(from).unwrap_or(u8::MAX),
                u8::try_from(to).unwrap_or(u8::MAX),
                u8::from(matches!(outcome, Delivery::Delivered)),
            ];
            links.trace.event(kind, &[&head, payload]);
            (outcome, delay)
        };
        self.wait_until_resumed(from).await;
        if delay > 0 {
            sleep(Duration::from_millis(delay)).await;
        }
        self.wait_until_resumed(to).await;
        outcome
    }

    fn server(&self, slot: usize) -> Option<Arc<dyn RpcHandler>> {
        let links = self.links();
        links.servers.get(links.redirected.get(&slot).unwrap_or(&slot)).cloned()
    }

    /// Draws whether a stopped server refuses the connection, as a host does when only the process
    /// has died.
    fn is_refused(&self) -> bool {
        self.links().rng.random_bool(0.5)
    }

    /// Returns a slot's Raft transport.
    pub(crate) fn transport(&self, from: usize) -> Arc<dyn Transport> {
        Arc::new(Endpoint { network: self.clone(), from })
    }

    /// Returns a slot's RPC client.
    pub(crate) fn calls(&self, from: usize) -> Arc<dyn RpcClient> {
        Arc::new(Endpoint { network: self.clone(), from })
    }
}

#[derive(Clone, Debug)]
struct Endpoint {
    network: Network,
    from: usize,
}

impl Endpoint {
    /// Delivers a Raft message and sends back the response or the error. `answer` is `None` for a
    /// duplicate.
    async fn deliver(
        self,
        to: usize,
        message: Bytes,
        answer: Option<oneshot::Sender<Result<Bytes, TransportError>>>,
    ) {
        let Self { network, from } = self;
        let unreachable = || Err(TransportError::Unreachable(String::from("connection lost")));
        let reply = match network.transmit(from, to, "message", &message).await {
            Delivery::Dropped => return hang(answer).await,
            Delivery::Reset => unreachable(),
            Delivery::Delivered => match network.server(to) {
                None if network.is_refused() => unreachable(),
                None => return hang(answer).await,
                Some(server) => {
                    let response = server.raft_message(message).await;
                    drop(server);
                    match network.transmit(to, from, "answer", &response).await {
                        Delivery::Delivered => Ok(response),
                        Delivery::Reset => unreachable(),
                        Delivery::Dropped => return hang(answer).await,
                    }
                }
            },
        };
        if let Some(answer) = answer {
            // The caller may have given up.
            let _ = answer.send(reply);
        }
    }

    /// Runs a call on the target server. It completes there even if the caller stops waiting.
    async fn call_at<T, C>(
        self,
        server: &ServerAddress,
        kind: &'static str,
        deadline: Duration,
        call: C,
    ) -> Result<T, CallError>
    where
        T: Send + 'static,
        C: FnOnce(Arc<dyn RpcHandler>) -> BoxFuture<'static, Result<T, rpc::ServerError>>
            + Send
            + 'static,
    {
        let Self { network, from } = self;
        let address = server.address;
        let Some(to) = slot_at(address) else {
            return Err(CallError::not_sent(format!("no route to {address}")));
        };
        let (answer, answered) = oneshot::channel();
        tokio::spawn(async move {
            let reply = match network.transmit(from, to, kind, &[]).await {
                Delivery::Dropped => return hang(Some(answer)).await,
                // The caller cannot tell whether the request arrived.
                Delivery::Reset => Err(CallError::outcome_unknown("connection lost")),
                Delivery::Delivered => match network.server(to) {
                    None if network.is_refused() => Err(CallError::not_sent("connection refused")),
                    None => return hang(Some(answer)).await,
                    Some(server) => {
                        let reply = call(server).await;
                        match network.transmit(to, from, "reply", &[]).await {
                            Delivery::Delivered => reply.map_err(CallError::Server),
                            Delivery::Reset => Err(CallError::outcome_unknown("connection lost")),
                            Delivery::Dropped => return hang(Some(answer)).await,
                        }
                    }
                },
            };
            let _ = answer.send(reply);
        });
        match timeout(deadline, answered).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => Err(CallError::outcome_unknown("connection lost")),
            Err(_) => Err(CallError::outcome_unknown("no answer in time")),
        }
    }
}

/// Keeps the caller waiting until it gives up, or until the connection has been silent for too long.
async fn hang<T>(answer: Option<oneshot::Sender<T>>) {
    if let Some(mut answer) = answer {
        // Dropping the sender afterwards reports the failure to the caller.
        let _ = timeout(SILENCE_MAX, answer.closed()).await;
    }
}

impl Transport for Endpoint {
    fn call(&self, peer: Peer, message: Bytes) -> TransportFuture {
        let unreachable = || TransportError::Unreachable(String::from("connection lost"));
        let Some(to) = slot_of(&peer.address) else {
            return Box::pin(std::future::ready(Err(unreachable())));
        };
        let is_duplicated = {
            let mut guard = self.network.links();
            let links = &mut *guard;
            links.duplication > 0.0 && links.rng.random_bool(links.duplication)
        };
        if is_duplicated {
            tokio::spawn(self.clone().deliver(to, message.clone(), None));
        }
        let (answer, answered) = oneshot::channel();
        tokio::spawn(self.clone().deliver(to, message, Some(answer)));
        Box::pin(async move { answered.await.unwrap_or_else(|_| Err(unreachable())) })
    }
}

impl RpcClient for Endpoint {
    fn call_with_envelope(
        &self,
        server: &ServerAddress,
        hop: Hop,
        request: Request,
        envelope: Envelope,
    ) -> BoxFuture<'static, Result<Response, CallError>> {
        let (endpoint, server) = (self.clone(), server.clone());
        self.network.count_call(self.from, &request);
        let waits = match &request {
            Request::Read(_, options) if options.index > 0 => options.wait,
            Request::Operate(model::Operation::AclVersion(Some(_)), _) => ACL_VERSION_WAIT,
            Request::Read(..) | Request::Write(..) | Request::Operate(..) | Request::Ping => {
                Duration::ZERO
            }
        };
        let is_poll = matches!(request, Request::Read(model::ReadRequest::ListChanges(_), _));
        Box::pin(async move {
            let sender = pool_address(endpoint.from).ip();
            let call = move |server: Arc<dyn RpcHandler>| {
                envelope.dispatch(sender, &*server, hop, request)
            };
            let network = endpoint.network.clone();
            tokio::select! {
                biased;
                result = endpoint.call_at(&server, "request", DEADLINE + waits, call) => result,
                // Other calls end within seconds anyway.
                () = network.until_replaced(server.address), if is_poll => {
                    Err(CallError::outcome_unknown("connection lost"))
                }
            }
        })
    }

    fn save(
        &self,
        server: &ServerAddress,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, CallError>> {
        let (endpoint, server) = (self.clone(), server.clone());
        Box::pin(async move {
            let call = move |server: Arc<dyn RpcHandler>| server.save(hop, options);
            endpoint.call_at(&server, "save", DEADLINE, call).await
        })
    }

    fn restore(
        &self,
        server: &ServerAddress,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, CallError>> {
        let (endpoint, server) = (self.clone(), server.clone());
        Box::pin(async move {
            let call = move |server: Arc<dyn RpcHandler>| server.restore(hop, options, archive);
            // A restore takes time in proportion to the archive's size.
            endpoint.call_at(&server, "restore", DEADLINE * 3, call).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_map_to_slots() {
        for slot in [0, 4, 255, 1009] {
            assert_eq!(slot_of(&address(slot)), Some(slot));
        }
        for other in ["10.0.0.0:8300", "10.1.0.1:8300", "localhost", ""] {
            assert_eq!(slot_of(other), None, "{other}");
        }
    }
}
