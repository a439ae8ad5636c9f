//! The simulated network, with faults drawn from a seed. A link connects two slots.
//!
//! Gossip has datagrams, which are dropped, delayed and duplicated. Calls and Raft's messages go through the real `rpc`, with
//! its encoding, pools and timeouts. `socket.rs` gives it the byte streams of `tcp.rs`, which cross the links of `links.rs`.

mod links;
mod socket;
mod tcp;
mod traffic;

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use consensus::sim::Trace;
use gossip::sim::{LinkConditions, Net};
use locks::{Mutex, MutexGuard};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{FeatureLevel, ServerAddress};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use self::links::{DELAY_MAX_MS, Links, Thin};
use self::socket::Backlog;
pub(crate) use self::socket::Process;
use self::tcp::Tcp;
pub(crate) use self::traffic::Traffic;

/// The levels that processes draw while they are mixed.
const LEVELS: [FeatureLevel; 2] = [FeatureLevel::PREVIOUS, FeatureLevel::NEWEST];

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
pub(crate) fn slot_at(address: SocketAddr) -> Option<usize> {
    let SocketAddr::V4(address) = address else { return None };
    let [10, 0, high, low] = address.ip().octets() else { return None };
    usize::from(u16::from_be_bytes([high, low])).checked_sub(1)
}

/// Connects the members of a cluster. Clones share the network.
#[derive(Clone)]
pub(crate) struct Network {
    state: Arc<Mutex<State>>,
    resumed: Arc<Notify>,
    /// The gossip network, which gets the same faults.
    pool: Net,
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Network")
    }
}

struct State {
    tcp: Tcp,
    /// The number of the process that runs at each slot.
    processes: BTreeMap<usize, u64>,
    started: u64,
    listeners: BTreeMap<usize, Backlog>,
    has_mixed_levels: bool,
    /// Finished pauses, as `(slot, start, end)`.
    pauses: Vec<(usize, Instant, Instant)>,
    calls: Traffic,
}

impl Network {
    pub(crate) fn new(seed: u64, trace: Trace) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let pool = Net::new(rng.random());
        let (processes, listeners, pauses, calls) = Default::default();
        let tcp = Tcp::new(Links::new(rng), trace);
        let state =
            State { tcp, processes, started: 0, listeners, has_mixed_levels: false, pauses, calls };
        let network = Self { pool, state: Arc::new(Mutex::new(state)), resumed: Arc::default() };
        tokio::spawn(network.clone().deliver());
        network
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Delivers segments for as long as the runtime lives.
    async fn deliver(self) {
        let mut timer = pin!(sleep(Duration::ZERO));
        poll_fn(|cx| {
            loop {
                let mut state = self.state();
                state.tcp.waker = None;
                let next = state.tcp.deliver_due();
                state.tcp.waker = Some(cx.waker().clone());
                let Some(next) = next else { return Poll::<()>::Pending };
                timer.as_mut().reset(next);
                std::task::ready!(timer.as_mut().poll(cx));
            }
        })
        .await;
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
            ..self.state().calls
        }
    }

    /// Makes each process that starts from now on one of either release, as in rolling upgrades and downgrades.
    pub(crate) fn mix_levels(&self) {
        self.state().has_mixed_levels = true;
    }

    /// Returns the lowest level that a process may have.
    pub(crate) fn oldest_level(&self) -> FeatureLevel {
        if self.state().has_mixed_levels { FeatureLevel::PREVIOUS } else { FeatureLevel::NEWEST }
    }

    /// Starts a process at a slot, in place of the one before.
    pub(crate) fn start_process(&self, slot: usize) -> Process {
        let mut guard = self.state();
        let state = &mut *guard;
        state.end_process(slot);
        state.started += 1;
        state.processes.insert(slot, state.started);
        state.tcp.powered.insert(slot);
        let drawn = LEVELS[state.tcp.links.rng.random_range(0..LEVELS.len())];
        let level = if state.has_mixed_levels { drawn } else { FeatureLevel::NEWEST };
        Process { network: self.clone(), slot, number: state.started, level }
    }

    /// Ends the process at a slot. Its machine closes the connections, and refuses new ones.
    pub(crate) fn disconnect(&self, slot: usize) {
        self.state().end_process(slot);
        self.pool.kill(pool_address(slot));
        self.resume(slot);
    }

    /// Makes the machine at a slot silent, until a process starts there.
    pub(crate) fn power_off(&self, slot: usize) {
        self.state().tcp.power_off(slot);
        self.disconnect(slot);
    }

    /// Cuts a link in one direction, until [`Network::heal`].
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.state().tcp.links.cut.insert((from, to));
        self.pool.cut(&[pool_address(from)], &[pool_address(to)]);
    }

    /// Limits the bytes per second of a link in one direction, until [`Network::heal`]. Gossip is not affected.
    pub(crate) fn throttle(&self, from: usize, to: usize, bytes_per_second: u32) {
        let thin = Thin { bytes_per_second, free_at: Instant::now() };
        self.state().tcp.links.thin.insert((from, to), thin);
    }

    /// Lets connections die without notice, as when a firewall forgets them. `is_chosen` gets the slots of both ends.
    pub(crate) fn forget_connections(&self, is_chosen: impl FnMut([usize; 2]) -> bool) {
        self.state().tcp.forget(is_chosen);
    }

    /// Resets every connection from and to a slot for a while, as if its process had died. Gossip goes on.
    pub(crate) fn reset_connections(&self, slot: usize, length: Duration) {
        let tcp = &mut self.state().tcp;
        tcp.links.refusing.insert(slot, Instant::now() + length);
        tcp.reset_misled(Some(slot));
    }

    /// Leads the connections for a slot to another one, until [`Network::heal`].
    pub(crate) fn redirect(&self, slot: usize, to: usize) {
        let tcp = &mut self.state().tcp;
        tcp.links.redirected.insert(slot, to);
        tcp.reset_misled(None);
    }

    /// Makes every lost packet vanish without an error, for the rest of the run.
    pub(crate) fn disable_resets(&self) {
        self.state().tcp.links.reset = 0.0;
    }

    /// Restores all links. Forgotten connections stay dead.
    pub(crate) fn heal(&self) {
        self.heal_among(|_| true);
    }

    /// Restores the links among the chosen slots.
    pub(crate) fn heal_among(&self, is_chosen: impl Fn(usize) -> bool) {
        let stays = |(from, to): &(usize, usize)| !(is_chosen(*from) && is_chosen(*to));
        let cut = {
            let tcp = &mut self.state().tcp;
            tcp.links.cut.retain(stays);
            tcp.links.thin.retain(|link, _| stays(link));
            tcp.links.refusing.retain(|slot, _| !is_chosen(*slot));
            tcp.links.redirected.retain(|slot, _| !is_chosen(*slot));
            tcp.reset_misled(None);
            tcp.links.cut.clone()
        };
        self.pool.heal();
        for (from, to) in cut {
            self.pool.cut(&[pool_address(from)], &[pool_address(to)]);
        }
    }

    /// Sets the probabilities of loss and of the duplication of a datagram, and the maximum delay.
    pub(crate) fn set_quality(&self, loss: f64, duplication: f64, delay_max_ms: u64) {
        self.pool.set_conditions(LinkConditions {
            loss,
            duplication,
            delay_min: Duration::ZERO,
            delay_max: Duration::from_millis(delay_max_ms),
        });
        let links = &mut self.state().tcp.links;
        (links.loss, links.delay_max_ms) = (loss, delay_max_ms);
    }

    /// Resets loss, duplication and delay to those of a healthy network.
    pub(crate) fn reset_quality(&self) {
        self.set_quality(0.0, 0.0, DELAY_MAX_MS);
    }

    /// Keeps a slot's process from reading and writing. The caller must call [`Network::resume`] after `length`.
    pub(crate) fn pause(&self, slot: usize, length: Duration) {
        self.state().tcp.paused.entry(slot).or_insert_with(Instant::now);
        self.pool.starve(pool_address(slot), length);
    }

    /// Lets a paused process go on.
    pub(crate) fn resume(&self, slot: usize) {
        let mut state = self.state();
        if let Some(since) = state.tcp.paused.remove(&slot) {
            state.pauses.push((slot, since, Instant::now()));
            state.tcp.wake(slot);
            drop(state);
            self.resumed.notify_waiters();
        }
    }

    /// Returns the finished pauses, as `(slot, start, end)`.
    pub(crate) fn pauses(&self) -> Vec<(usize, Instant, Instant)> {
        self.state().pauses.clone()
    }

    /// Waits until a slot is not paused.
    pub(crate) async fn wait_until_resumed(&self, slot: usize) {
        loop {
            let resumed = self.resumed.notified();
            if !self.state().tcp.paused.contains_key(&slot) {
                return;
            }
            resumed.await;
        }
    }
}

impl State {
    fn end_process(&mut self, slot: usize) {
        self.processes.remove(&slot);
        self.listeners.remove(&slot);
        self.tcp.close_all(slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_map_to_slots() {
        for slot in [0, 4, 255, 1009] {
            assert_eq!(slot_at(address(slot).parse().unwrap()), Some(slot));
        }
        for other in ["10.0.0.0:8300", "10.1.0.1:8300"] {
            assert_eq!(slot_at(other.parse().unwrap()), None, "{other}");
        }
    }
}
