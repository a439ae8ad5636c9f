//! What a server knows of its machine, for the capacity of the cluster.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Returns bytes of memory; `None` if they are unknown.
pub type MemoryProbe = Arc<dyn Fn() -> Option<u64> + Send + Sync>;

/// A server's own part of the capacity. By default, only its disk counts.
#[derive(Clone, Default)]
pub struct CapacityConfig {
    /// The memory that the process may take. It is asked again and again, since the limit of a container may change.
    pub memory: Option<MemoryProbe>,
    /// The memory that the process takes at the moment.
    pub used_memory: Option<MemoryProbe>,
    /// Replaces the capacity that follows from the memory.
    pub max_state_bytes: MaxStateBytes,
}

impl CapacityConfig {
    /// Returns the sizes of the caches and buffers for the present memory. Each takes its size when the server starts.
    pub(crate) fn shares(&self) -> model::MemoryShares {
        model::MemoryShares::of_server(self.memory.as_ref().and_then(|probe| probe()))
    }
}

impl std::fmt::Debug for CapacityConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CapacityConfig")
            .field("max_state_bytes", &self.max_state_bytes)
            .finish_non_exhaustive()
    }
}

/// The setting `limits.max_state_bytes`, which a reload replaces. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct MaxStateBytes(Arc<AtomicU64>);

impl MaxStateBytes {
    /// Creates the setting; 0 leaves it unset.
    pub fn new(bytes: u64) -> Self {
        Self(Arc::new(AtomicU64::new(bytes)))
    }

    /// Replaces it. The cluster follows within seconds.
    pub fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }
}
