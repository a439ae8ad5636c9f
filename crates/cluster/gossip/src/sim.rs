//! A seeded simulation of unreliable networks and stalled processes, on tokio's paused clock.
//!
//! All members of a simulated pool run in one thread. A [`Net`] carries their datagrams and requests with loss,
//! delay, duplication, and partitions in one or both directions. [`Net::starve`] stalls a member as an
//! overloaded machine would: its task doesn't run, while the others continue and its packets queue up.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use locks::{Mutex, MutexGuard};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use crate::network::{Incoming, Network, NetworkFuture};

/// Maximum number of queued packets per member. Further datagrams are lost, as with a socket's buffer.
const INBOX_MAX: usize = 512;

/// Conditions of the simulated links.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LinkConditions {
    /// Probability that a datagram is lost.
    pub loss: f64,
    /// Probability that a datagram arrives twice.
    pub duplication: f64,
    /// Minimum delay.
    pub delay_min: Duration,
    /// Maximum delay. Different delays reorder packets.
    pub delay_max: Duration,
}

impl LinkConditions {
    /// Normal conditions within a datacenter.
    pub const LAN: Self = Self {
        loss: 0.0,
        duplication: 0.0,
        delay_min: Duration::from_micros(200),
        delay_max: Duration::from_millis(2),
    };
}

/// The network of a simulated pool.
#[derive(Debug, Clone)]
pub struct Net {
    state: Arc<Mutex<State>>,
    arrivals: Arc<Notify>,
    #[expect(dead_code, reason = "held so that the task ends with the last handle")]
    delivery: Arc<DeliveryTask>,
}

/// The task that delivers packets when their delay is over.
#[derive(Debug)]
struct DeliveryTask(JoinHandle<()>);

impl Drop for DeliveryTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[derive(Debug)]
struct State {
    rng: ChaCha8Rng,
    conditions: LinkConditions,
    endpoints: BTreeMap<SocketAddr, Endpoint>,
    processes_started: u64,
    /// Processes that were killed.
    killed: BTreeSet<u64>,
    /// Partitioned links, as source and destination.
    cut: BTreeSet<(SocketAddr, SocketAddr)>,
    in_flight: BTreeMap<(Instant, u64), (SocketAddr, Incoming)>,
    sequence: u64,
    started: Instant,
    hash: u64,
    delivered: u64,
    delivered_bytes: u64,
}

#[derive(Debug, Default)]
struct Endpoint {
    /// The process that listens on this address.
    process: u64,
    inbox: VecDeque<Incoming>,
    waker: Option<Waker>,
    /// End of the current stall of its process.
    starved_until: Option<Instant>,
}

impl Net {
    /// Creates a network with normal conditions. It needs a runtime with a paused clock.
    pub fn new(seed: u64) -> Self {
        let state = Arc::new(Mutex::new(State {
            rng: ChaCha8Rng::seed_from_u64(seed),
            conditions: LinkConditions::LAN,
            endpoints: BTreeMap::new(),
            processes_started: 0,
            killed: BTreeSet::new(),
            cut: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            sequence: 0,
            started: Instant::now(),
            hash: 0xcbf2_9ce4_8422_2325,
            delivered: 0,
            delivered_bytes: 0,
        }));
        let arrivals = Arc::new(Notify::new());
        #[expect(
            clippy::disallowed_methods,
            reason = "the network owns this task and aborts it when it goes"
        )]
        let task = tokio::spawn(deliver_packets(Arc::clone(&state), Arc::clone(&arrivals)));
        Self { state, arrivals, delivery: Arc::new(DeliveryTask(task)) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Creates a member's endpoint. A process that used the address before is killed.
    pub fn endpoint(&self, address: SocketAddr) -> Arc<dyn Network> {
        self.kill(address);
        let mut state = self.state();
        state.processes_started += 1;
        let process = state.processes_started;
        let end = Endpoint { process, ..Endpoint::default() };
        state.endpoints.insert(address, end);
        Arc::new(SimNetwork { address, process, net: self.clone() })
    }

    /// Kills a member: its task never runs again.
    pub fn kill(&self, address: SocketAddr) {
        let mut state = self.state();
        if let Some(end) = state.endpoints.remove(&address) {
            state.killed.insert(end.process);
        }
    }

    /// Sends a request. Returns `None` if it is lost.
    fn request(
        &self,
        from: SocketAddr,
        process: u64,
        to: SocketAddr,
        bytes: Bytes,
    ) -> io::Result<Option<oneshot::Receiver<Bytes>>> {
        let (response, answered) = oneshot::channel();
        {
            let mut state = self.state();
            if !state.is_running(from, process) || state.is_cut(from, to) || state.is_cut(to, from)
            {
                return Ok(None);
            }
            if !state.endpoints.contains_key(&to) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let arrival = Incoming::Request { from, bytes, reply: response };
            state.dispatch(to, arrival);
        }
        self.arrivals.notify_one();
        Ok(Some(answered))
    }

    /// Sets the conditions of all links.
    pub fn set_conditions(&self, conditions: LinkConditions) {
        self.state().conditions = conditions;
    }

    /// Drops all packets from one group of addresses to the other.
    pub fn cut(&self, from: &[SocketAddr], to: &[SocketAddr]) {
        let mut state = self.state();
        for from in from {
            state.cut.extend(to.iter().map(|to| (*from, *to)));
        }
    }

    /// Removes all partitions.
    pub fn heal(&self) {
        self.state().cut.clear();
    }

    /// Stalls a member's process for this long.
    pub fn starve(&self, address: SocketAddr, pause: Duration) {
        let until = Instant::now() + pause;
        if let Some(end) = self.state().endpoints.get_mut(&address) {
            end.starved_until = Some(until);
        }
    }

    /// Returns a hash of all deliveries with their times and destinations. It is the same for the same seeds.
    pub fn hash(&self) -> u64 {
        self.state().hash
    }

    /// Returns the number of delivered packets.
    pub fn delivered(&self) -> u64 {
        self.state().delivered
    }

    /// Returns the total size of delivered datagrams, requests and responses, without IP, UDP and TCP headers.
    pub fn delivered_bytes(&self) -> u64 {
        self.state().delivered_bytes
    }
}

impl State {
    fn is_running(&self, address: SocketAddr, process: u64) -> bool {
        self.endpoints.get(&address).is_some_and(|end| end.process == process)
    }

    fn dispatch(&mut self, to: SocketAddr, arrival: Incoming) {
        let delay = self.delay();
        self.sequence += 1;
        let key = (Instant::now() + delay, self.sequence);
        self.in_flight.insert(key, (to, arrival));
    }

    fn delay(&mut self) -> Duration {
        let LinkConditions { delay_min, delay_max, .. } = self.conditions;
        if delay_min >= delay_max {
            return delay_min;
        }
        self.rng.random_range(delay_min..delay_max)
    }

    fn happens(&mut self, probability: f64) -> bool {
        probability > 0.0 && self.rng.random_bool(probability.min(1.0))
    }

    fn is_cut(&self, from: SocketAddr, to: SocketAddr) -> bool {
        self.cut.contains(&(from, to))
    }

    fn deliver(&mut self, at: Instant, to: SocketAddr, arrival: Incoming) {
        let (from, bytes) = match &arrival {
            Incoming::Datagram { from, bytes } | Incoming::Request { from, bytes, .. } => {
                (*from, bytes)
            }
        };
        if self.is_cut(from, to) {
            return;
        }
        let time = at.saturating_duration_since(self.started).as_nanos();
        let mut hash = crc32fast::Hasher::new();
        hash.update(&time.to_le_bytes());
        hash.update(from.to_string().as_bytes());
        hash.update(to.to_string().as_bytes());
        hash.update(bytes);
        self.hash = (self.hash ^ u64::from(hash.finalize())).wrapping_mul(0x0100_0000_01b3);
        self.delivered += 1;
        self.delivered_bytes += bytes.len() as u64;
        let Some(end) = self.endpoints.get_mut(&to) else {
            return;
        };
        if end.inbox.len() >= INBOX_MAX && matches!(arrival, Incoming::Datagram { .. }) {
            return;
        }
        end.inbox.push_back(arrival);
        if let Some(waker) = end.waker.take() {
            waker.wake();
        }
    }
}

/// Delivers packets in flight.
async fn deliver_packets(state: Arc<Mutex<State>>, arrivals: Arc<Notify>) {
    loop {
        let mut changed = pin!(arrivals.notified());
        changed.as_mut().enable();
        let next = {
            let mut state = state.lock();
            let now = Instant::now();
            while let Some(first) = state.in_flight.first_entry() {
                if first.key().0 > now {
                    break;
                }
                let ((at, _), (to, arrival)) = first.remove_entry();
                state.deliver(at, to, arrival);
            }
            state.in_flight.keys().next().map(|(at, _)| *at)
        };
        match next {
            Some(at) => {
                tokio::select! {
                    biased;
                    () = sleep_until(at) => {}
                    () = changed => {}
                }
            }
            None => changed.await,
        }
    }
}

/// A member's endpoint in a simulated network.
#[derive(Debug)]
struct SimNetwork {
    address: SocketAddr,
    process: u64,
    net: Net,
}

impl Network for SimNetwork {
    fn local(&self) -> SocketAddr {
        self.address
    }

    fn send(&self, to: SocketAddr, datagram: Bytes) {
        assert!(datagram.len() <= crate::network::DATAGRAM_SIZE_MAX, "no member could read it");
        let mut state = self.net.state();
        let state = &mut *state;
        // A killed process sends nothing, even if its task still runs.
        if !state.is_running(self.address, self.process) || state.is_cut(self.address, to) {
            return;
        }
        let (loss, repetition) = (state.conditions.loss, state.conditions.duplication);
        if state.happens(loss) {
            return;
        }
        let copies = 1 + usize::from(state.happens(repetition));
        for _ in 0..copies {
            let arrival = Incoming::Datagram { from: self.address, bytes: datagram.clone() };
            state.dispatch(to, arrival);
        }
        self.net.arrivals.notify_one();
    }

    fn exchange(
        &self,
        to: SocketAddr,
        request: Bytes,
        limit: Duration,
    ) -> NetworkFuture<'static, io::Result<Bytes>> {
        let (net, from, process) = (self.net.clone(), self.address, self.process);
        Box::pin(async move {
            let exchange = async {
                let Some(answered) = net.request(from, process, to, request)? else {
                    return std::future::pending().await;
                };
                let Ok(response) = answered.await else {
                    return Err(io::ErrorKind::ConnectionReset.into());
                };
                let delay = net.state().delay();
                sleep(delay).await;
                if net.state().is_cut(to, from) {
                    return std::future::pending().await;
                }
                net.state().delivered_bytes += response.len() as u64;
                Ok(response)
            };
            tokio::time::timeout(limit, exchange)
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        })
    }

    fn receive(&self) -> NetworkFuture<'_, Incoming> {
        Box::pin(poll_fn(|context| {
            let mut state = self.net.state();
            let end = state.endpoints.get_mut(&self.address);
            let Some(end) = end.filter(|end| end.process == self.process) else {
                return Poll::Pending;
            };
            match end.inbox.pop_front() {
                Some(arrival) => Poll::Ready(arrival),
                None => {
                    end.waker = Some(context.waker().clone());
                    Poll::Pending
                }
            }
        }))
    }

    fn try_receive(&self) -> Option<Incoming> {
        let mut state = self.net.state();
        let end = state.endpoints.get_mut(&self.address)?;
        (end.process == self.process).then(|| end.inbox.pop_front())?
    }

    fn close(&self) -> NetworkFuture<'_, ()> {
        let mut state = self.net.state();
        if state.is_running(self.address, self.process) {
            state.endpoints.remove(&self.address);
        }
        drop(state);
        Box::pin(std::future::ready(()))
    }

    fn run(&self, task: NetworkFuture<'static, ()>) -> NetworkFuture<'static, ()> {
        Box::pin(Process {
            task,
            net: self.net.clone(),
            address: self.address,
            process: self.process,
            pause: None,
        })
    }
}

/// A member's task, which doesn't run while it is stalled.
struct Process {
    task: NetworkFuture<'static, ()>,
    net: Net,
    address: SocketAddr,
    process: u64,
    pause: Option<Pin<Box<Sleep>>>,
}

impl Future for Process {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let (is_killed, until) = {
            let state = self.net.state();
            let end = state.endpoints.get(&self.address);
            let end = end.filter(|end| end.process == self.process);
            let is_killed = state.killed.contains(&self.process);
            (is_killed, end.and_then(|end| end.starved_until))
        };
        if is_killed {
            return Poll::Pending;
        }
        if let Some(until) = until
            && until > Instant::now()
        {
            let mut pause = Box::pin(sleep_until(until));
            let _ = pause.as_mut().poll(context);
            self.pause = Some(pause);
            return Poll::Pending;
        }
        self.pause = None;
        self.task.as_mut().poll(context)
    }
}
