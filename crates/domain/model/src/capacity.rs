//! The size of the state, and how large the servers let it become.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Error;

/// The memory that a server takes without data.
pub const PROCESS_BYTES: u64 = 64 << 20;

/// The percentage of the capacity from which operators are warned.
pub const WARNING_PERCENT: u64 = 70;

/// The percentage from which each writer may grow the state only by an allowance.
pub const ALLOWANCE_PERCENT: u64 = 75;

/// The percentage from which only the writes of the reserve may grow the state.
pub const RESERVE_PERCENT: u64 = 95;

/// The memory that the state takes on each server, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateSize {
    /// Keys with their values.
    pub keys: u64,
    /// Nodes, services, checks and coordinates.
    pub catalog: u64,
    /// Sessions and lock-delays.
    pub sessions: u64,
    /// Tokens, policies, roles, auth methods, and the table of the authority.
    pub tokens: u64,
    /// Prepared queries.
    pub queries: u64,
    /// What is remembered of deletions, such as tombstones.
    pub deletions: u64,
    /// The states that restores have replaced.
    pub kept: u64,
}

impl StateSize {
    /// Returns each kind with its name for messages.
    pub fn kinds(&self) -> [(&'static str, u64); 7] {
        let Self { keys, catalog, sessions, tokens, queries, deletions, kept } = *self;
        [
            ("keys", keys),
            ("catalog", catalog),
            ("sessions", sessions),
            ("tokens", tokens),
            ("queries", queries),
            ("deletions", deletions),
            ("kept states", kept),
        ]
    }

    /// Returns the sum of all kinds.
    pub fn total(&self) -> u64 {
        self.kinds().iter().map(|(_, bytes)| bytes).sum()
    }
}

/// What decides the capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Bound {
    /// The memory of the smallest server.
    Memory,
    /// The disks of a majority.
    Disk,
    /// A server's `limits.max_state_bytes`.
    Setting,
}

/// The largest state that the cluster takes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// Its size, as [`StateSize`] counts it.
    pub bytes: u64,
    /// What decides it.
    pub bound: Bound,
    /// The node name of the server that decides it.
    pub server: String,
}

impl Limit {
    /// Returns a percentage of it, in bytes.
    pub fn percent(&self, percent: u64) -> u64 {
        self.bytes / 100 * percent
    }

    /// Returns its cause for a message, as in "the memory of s1".
    pub fn cause(&self) -> String {
        match self.bound {
            Bound::Memory => format!("the memory of {}", self.server),
            Bound::Disk => format!("the disk of {}", self.server),
            Bound::Setting => format!("limits.max_state_bytes of {}", self.server),
        }
    }

    /// Returns how an operator raises it, as an imperative.
    pub fn remedy(&self) -> &'static str {
        match self.bound {
            Bound::Memory => "give the servers more memory",
            Bound::Disk => "free space on the servers' disks",
            Bound::Setting => "raise that setting",
        }
    }
}

/// What one server has reported. `None` means unknown, as for a server of 0.7.0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerRoom {
    /// Its node name.
    pub name: String,
    /// The memory that its process may take.
    pub memory_bytes: Option<u64>,
    /// Its `limits.max_state_bytes`, if that is set.
    pub max_state_bytes: Option<u64>,
    /// The size of the largest state that its disk can hold.
    pub disk_state_bytes: Option<u64>,
}

/// A token at a machine that has grown the state, or was refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Writer {
    /// The accessor of its latest token; `None` without ACLs, and for the leader's own work.
    pub accessor: Option<Uuid>,
    /// The description of that token; empty unless the caller may read ACLs.
    pub description: String,
    /// The machine.
    pub address: String,
    /// The bytes that it has added since the leader began to count.
    pub growth_bytes: u64,
    /// Its refused writes in that time.
    pub refused: u64,
}

/// How full a cluster is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    /// The size of the state.
    pub size: StateSize,
    /// `None` if no server knows its memory or its disk.
    pub limit: Option<Limit>,
    /// The members of the Raft configuration.
    pub servers: Vec<ServerRoom>,
    /// The fastest writers, refused ones first. The leader counts from half of the capacity on.
    pub writers: Vec<Writer>,
    /// The part of the kept states that makes room on demand, and so counts against no writer.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub spare_bytes: u64,
}

impl Capacity {
    /// Returns what counts against the limit.
    pub fn used_bytes(&self) -> u64 {
        self.size.total().saturating_sub(self.spare_bytes)
    }

    /// Returns the used percentage of the limit, rounded down. It may exceed 100.
    pub fn percent(&self) -> Option<u64> {
        let limit = self.limit.as_ref()?;
        Some(self.used_bytes().saturating_mul(100) / limit.bytes.max(1))
    }

    /// Returns whether operators are to be warned.
    pub fn is_warning(&self) -> bool {
        self.percent() >= Some(WARNING_PERCENT)
    }
}

/// Checks that a server with a state of `used_bytes` has the memory for a restore that loads another of `loaded_bytes`.
///
/// # Errors
/// [`Error::Full`] with the memory that the server needs.
pub fn require_memory_to_load(
    (server, memory_bytes): (&str, u64),
    used_bytes: u64,
    loaded_bytes: u64,
) -> Result<(), Error> {
    let state_bytes = used_bytes.saturating_add(loaded_bytes);
    // The log and the buffers have a fifth of the memory. A small snapshot doesn't fill that.
    let data_bytes = state_bytes.saturating_add(loaded_bytes.min(state_bytes / 4));
    if data_bytes <= memory_bytes - PROCESS_BYTES.min(memory_bytes / 2) {
        return Ok(());
    }
    let [memory, needed, used, loaded] =
        [memory_bytes, data_bytes.saturating_add(PROCESS_BYTES), used_bytes, loaded_bytes]
            .map(|bytes| bytes.div_ceil(1 << 20));
    Err(Error::Full(format!(
        "the server {server} has {memory} MiB of memory, and needs {needed} MiB to load a state of {loaded} MiB beside the \
         present one of {used} MiB. Give the servers more memory, or first delete data (see consul status); nothing was changed"
    )))
}
