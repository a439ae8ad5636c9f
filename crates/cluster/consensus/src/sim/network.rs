//! Simulated network that loses, delays, reorders and duplicates messages, and can be partitioned or throttled.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use locks::{Mutex, MutexGuard};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Trace;
use crate::Consensus;
use crate::peer::{NodeId, Peer};
use crate::tasks::Tasks;
use crate::transport::{Transport, TransportError, TransportFuture};

/// The network between the servers of a cluster. Clones share it.
#[derive(Clone, Debug)]
pub struct SimNetwork {
    state: Arc<Mutex<NetworkState>>,
    /// Messages in flight.
    tasks: Arc<Tasks>,
}

#[derive(Debug)]
struct NetworkState {
    rng: ChaCha8Rng,
    trace: Trace,
    servers: BTreeMap<NodeId, Consensus>,
    /// Links that are cut, each in one direction: sender and receiver.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Paused servers. All messages from and to them are delayed until then.
    paused: BTreeMap<NodeId, Instant>,
    /// Links with little bandwidth, each in one direction.
    thin: BTreeMap<(NodeId, NodeId), ThinLink>,
    loss: f64,
    duplication: f64,
    delay_max: Duration,
}

/// A link that carries one message after the other, whether or not their senders still wait.
#[derive(Debug)]
struct ThinLink {
    bytes_per_second: u32,
    /// When all messages so far have crossed it.
    idle_at: Instant,
    bytes: u64,
}

impl ThinLink {
    /// Returns the time until a message has crossed the link.
    fn queue(&mut self, bytes: usize) -> Duration {
        let length = Duration::from_secs_f64(bytes as f64 / f64::from(self.bytes_per_second));
        self.idle_at = self.idle_at.max(Instant::now()) + length;
        self.bytes += bytes as u64;
        self.idle_at - Instant::now()
    }
}

impl SimNetwork {
    /// Creates a network without faults.
    pub fn new(seed: u64, trace: Trace) -> Self {
        let wires = NetworkState {
            rng: ChaCha8Rng::seed_from_u64(seed),
            trace,
            servers: BTreeMap::new(),
            cut: BTreeSet::new(),
            paused: BTreeMap::new(),
            thin: BTreeMap::new(),
            loss: 0.0,
            duplication: 0.0,
            delay_max: Duration::from_millis(4),
        };
        Self { state: Arc::new(Mutex::new(wires)), tasks: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, NetworkState> {
        self.state.lock()
    }

    /// Returns the transport of one server.
    pub fn transport(&self, from: NodeId) -> SimTransport {
        SimTransport { network: self.clone(), from }
    }

    /// Makes a server reachable.
    pub fn connect(&self, server: &Consensus) {
        self.state().servers.insert(server.id(), server.clone());
    }

    /// Makes a server unreachable.
    pub fn disconnect(&self, id: NodeId) {
        self.state().servers.remove(&id);
    }

    /// Cuts the link from one server to another, in this direction, until [`SimNetwork::heal`].
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.state().cut.insert((from, to));
    }

    /// Limits the link from one server to another, in this direction, until [`SimNetwork::heal`].
    pub fn throttle(&self, from: NodeId, to: NodeId, bytes_per_second: u32) {
        let bytes_per_second = bytes_per_second.max(1);
        let link = ThinLink { bytes_per_second, idle_at: Instant::now(), bytes: 0 };
        self.state().thin.insert((from, to), link);
    }

    /// Returns the bytes that were sent on a link since it was [throttled](Self::throttle).
    pub fn throttled_bytes(&self, from: NodeId, to: NodeId) -> u64 {
        self.state().thin.get(&(from, to)).map_or(0, |link| link.bytes)
    }

    /// Sets the probabilities of loss and duplication, and the maximum delay.
    pub fn set_quality(&self, loss: f64, duplication: f64, delay_max: Duration) {
        let mut wires = self.state();
        wires.loss = loss;
        wires.duplication = duplication;
        wires.delay_max = delay_max;
    }

    /// Delays all messages from and to a server for this time, as if its process were paused.
    pub fn pause(&self, id: NodeId, length: Duration) {
        let end = Instant::now() + length;
        self.state().paused.insert(id, end);
    }

    /// Removes all faults.
    pub fn heal(&self) {
        let mut wires = self.state();
        wires.cut.clear();
        wires.paused.clear();
        wires.thin.clear();
        drop(wires);
        self.set_quality(0.0, 0.0, Duration::from_millis(4));
    }

    /// Returns the delay of a message, or `None` if it is lost.
    fn transmit(&self, from: NodeId, to: NodeId, kind: &str, message: &[u8]) -> Option<Duration> {
        let mut guard = self.state();
        let wires = &mut *guard;
        let is_lost = wires.rng.random_bool(wires.loss);
        let most = u64::try_from(wires.delay_max.as_micros()).unwrap_or(u64::MAX);
        let delay = Duration::from_micros(wires.rng.random_range(0..=most));
        let passes = !is_lost && !wires.cut.contains(&(from, to));
        let ends = [from.to_le_bytes(), to.to_le_bytes()].concat();
        wires.trace.event(kind, &[&ends, &[u8::from(passes)], message]);
        let link = wires.thin.get_mut(&(from, to)).filter(|_| passes);
        passes.then_some(delay + link.map_or(Duration::ZERO, |link| link.queue(message.len())))
    }

    /// Waits until neither server is paused.
    async fn wait_unpaused(&self, from: NodeId, to: NodeId) {
        loop {
            let end = {
                let wires = self.state();
                let end = |id| wires.paused.get(&id).copied();
                end(from).max(end(to))
            };
            match end {
                Some(end) if end > Instant::now() => tokio::time::sleep(PAUSE_TICK).await,
                Some(_) | None => return,
            }
        }
    }

    /// Loses a message: its sender gets an error at once, as from a broken connection, or only after a timeout.
    async fn lose(&self, answer: Option<oneshot::Sender<Bytes>>) {
        let is_silent = self.state().rng.random_bool(0.5);
        if is_silent && answer.is_some() {
            tokio::time::sleep(RESPONSE_TIMEOUT).await;
        }
        drop(answer);
    }

    async fn deliver(
        self,
        from: NodeId,
        to: NodeId,
        message: Bytes,
        answer: Option<oneshot::Sender<Bytes>>,
    ) {
        let Some(delay) = self.transmit(from, to, "message", &message) else {
            self.lose(answer).await;
            return;
        };
        tokio::time::sleep(delay).await;
        self.wait_unpaused(from, to).await;
        // Looked up after the delay: the server may have been restarted since.
        let server = self.state().servers.get(&to).cloned();
        let Some(server) = server else { return };
        let response = server.handle(message).await;
        drop(server);
        let Some(delay) = self.transmit(to, from, "answer", &response) else {
            self.lose(answer).await;
            return;
        };
        tokio::time::sleep(delay).await;
        self.wait_unpaused(to, from).await;
        if let Some(answer) = answer {
            // The caller may have stopped waiting.
            let _ = answer.send(response);
        }
    }
}

/// Interval at which a paused server is checked.
const PAUSE_TICK: Duration = Duration::from_millis(5);

/// Time after which a lost message results in an error.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Transport of one server on the simulated network.
#[derive(Clone, Debug)]
pub struct SimTransport {
    network: SimNetwork,
    from: NodeId,
}

impl Transport for SimTransport {
    fn call(&self, peer: Peer, message: Bytes) -> TransportFuture {
        let (answer, answered) = oneshot::channel();
        let (network, from, to) = (self.network.clone(), self.from, peer.id);
        let is_duplicated = {
            let mut guard = network.state();
            let wires = &mut *guard;
            wires.rng.random_bool(wires.duplication)
        };
        if is_duplicated {
            network.tasks.spawn(network.clone().deliver(from, to, message.clone(), None));
        }
        network.tasks.spawn(network.clone().deliver(from, to, message, Some(answer)));
        Box::pin(async move {
            answered
                .await
                .map_err(|_| TransportError::Unreachable(String::from("the message got lost")))
        })
    }
}
