//! How full the cluster is.

use super::Observed;

/// The leader's report of the capacity. Sizes are in bytes.
#[derive(Debug, Clone, Default)]
pub struct Capacity {
    /// The size of the state.
    pub used: u64,
    /// `None` if no server knows its memory or its disk.
    pub limit: Option<CapacityLimit>,
    /// The percentage of a limit from which operators are warned.
    pub warning_percent: u64,
    /// The percentage from which writers are refused.
    pub refusal_percent: u64,
    /// The size of each kind of data.
    pub kinds: Vec<(&'static str, u64)>,
    /// The largest folders. They are read only when a warning is due.
    pub folders: Option<Observed<Folders>>,
    /// The fastest writers, refused ones first.
    pub writers: Vec<Writer>,
    /// The name of each server that has reported its disk, and the largest state that the disk can hold.
    pub disks: Vec<(String, u64)>,
}

/// The largest state that the cluster takes.
#[derive(Debug, Clone)]
pub struct CapacityLimit {
    /// Its size.
    pub bytes: u64,
    /// What decides it, as in "the memory of s1".
    pub cause: String,
    /// How to raise it, as an imperative.
    pub remedy: &'static str,
}

/// The largest folders and keys at the top level.
#[derive(Debug, Clone, Default)]
pub struct Folders {
    /// Their names and sizes, largest first.
    pub largest: Vec<(String, u64)>,
    /// Whether the token may read only some keys.
    pub is_filtered: bool,
}

/// A token at a machine that has grown the state, or was refused.
#[derive(Debug, Clone, Default)]
pub struct Writer {
    /// The accessor of the token; `None` without ACLs.
    pub accessor: Option<String>,
    /// Its description; empty if the caller may not read it.
    pub description: String,
    /// The machine.
    pub address: String,
    /// The bytes that it has added.
    pub growth: u64,
    /// Its refused writes.
    pub refused: u64,
}
