//! Deterministic simulation: a disk and a network with faults from a seed, a checking state machine, and whole clusters.
//!
//! A cluster runs in one thread on tokio's paused clock, so that the same seed results in the same events, bit for bit.
//! [`Trace`] computes their hash to verify that. [`run`] simulates a cluster with crashes, torn writes and partitions, and
//! checks it at the end.

mod cluster;
mod disk;
mod machine;
mod network;
mod operator;
#[cfg(test)]
mod slow_tests;

use std::sync::Arc;

use locks::Mutex;
use tokio::time::Instant;

pub use cluster::{Report, Violation, run};
pub use disk::{Crash, DiskFault, SimDisk, Storage};
pub use machine::{AgreementChecker, ListMachine};
pub use network::{SimNetwork, SimTransport};

/// Hash of all events with their times.
#[derive(Clone, Debug)]
pub struct Trace {
    state: Arc<Mutex<TraceState>>,
}

#[derive(Debug)]
struct TraceState {
    hash: u64,
    events: u64,
    started: Instant,
}

/// Parameters of FNV-1a, 64 bits. The hash needn't resist attacks.
const HASH_START: u64 = 0xcbf2_9ce4_8422_2325;
const HASH_FACTOR: u64 = 0x0100_0000_01b3;

/// Longer parts enter the hash as their checksum, which is faster to compute.
const HASHED_BYTES_MAX: usize = 32 << 10;

impl Trace {
    /// Starts a trace. Must be called within a tokio runtime.
    pub fn begin() -> Self {
        let state = TraceState { hash: HASH_START, events: 0, started: Instant::now() };
        Self { state: Arc::new(Mutex::new(state)) }
    }

    /// Adds an event. Kinds and parts are hashed, so changing their text changes the hash of a seed.
    pub fn event(&self, kind: &str, parts: &[&[u8]]) {
        let mut state = self.state.lock();
        let time = state.started.elapsed().as_nanos().to_le_bytes();
        let mut hash = state.hash;
        for part in [kind.as_bytes(), &time].iter().chain(parts) {
            let checksum =
                (part.len() > HASHED_BYTES_MAX).then(|| crc32fast::hash(part).to_le_bytes());
            for byte in checksum.as_ref().map_or(*part, |checksum| &checksum[..]) {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(HASH_FACTOR);
            }
            hash = (hash ^ part.len() as u64).wrapping_mul(HASH_FACTOR);
        }
        state.hash = hash;
        state.events += 1;
    }

    /// Returns the hash and the number of events so far.
    pub fn hash(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.hash, state.events)
    }
}
