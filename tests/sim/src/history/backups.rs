//! The history of a backup run: the snapshot agents' calls and the contents of the stores.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backup::{Name, Retention};
use bytes::Bytes;

use super::Moment;

/// A unique process number.
pub type Process = u32;

/// A store's position in the settings.
pub type Store = usize;

/// A process's start or exit, or a call to its Consul agent or to a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The process.
    pub process: Process,
    /// When the request was sent.
    pub called: Moment,
    /// When the response arrived, if it did.
    pub returned: Option<Moment>,
    /// The request and its result.
    pub kind: EventKind,
}

/// The kind of an event, with its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// The process started.
    Started,
    /// The process was killed or exited.
    Ended,
    /// A snapshot was requested from the servers.
    Saves,
    /// The process began to upload the snapshot that the servers had last answered with.
    Begins(Name),
    /// The process tried to acquire the lock.
    Acquires {
        /// The session id.
        session: String,
        /// Whether the response confirmed the acquisition.
        acquired: bool,
    },
    /// The lock was released.
    Releases,
    /// The process logged that it gave up the lock after too many failed snapshots.
    GivesUp,
    /// The process reported its check "Saving Snapshots" as passing.
    Passes,
    /// The lock key was read.
    Reads {
        /// Whether the read used the `consistent` mode.
        consistent: bool,
        /// The holder's session: `None` without a response, `Some("")` if the lock is free.
        holder: Option<String>,
    },
    /// A session was renewed.
    Renews {
        /// The session id.
        session: String,
        /// Whether the response said that the session does not exist.
        gone: bool,
    },
    /// The names in a store were listed.
    Lists {
        /// The store.
        store: Store,
        /// The listed names.
        names: Vec<Name>,
    },
    /// The process tried to publish an upload under its final name.
    Publishes {
        /// The store.
        store: Store,
        /// The snapshot's name.
        name: Name,
        /// When the upload finished.
        uploaded: Moment,
        /// When the snapshot became visible, if ever. That may be after the caller stopped waiting.
        visible: Option<Moment>,
    },
    /// The process tried to remove a snapshot.
    Removes {
        /// The store.
        store: Store,
        /// The snapshot's name.
        name: Name,
        /// When the snapshot was removed, if ever.
        gone: Option<Moment>,
    },
}

/// An acknowledged write. Each write has its own key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcknowledgedWrite {
    /// The key's number.
    pub key: u64,
    /// When the request was sent.
    pub called: Moment,
    /// When it was acknowledged.
    pub returned: Moment,
}

/// A closed interval of simulated time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    /// The start.
    pub from: Moment,
    /// The end.
    pub to: Moment,
}

impl Span {
    /// Whether the span overlaps `from..=to`.
    pub fn overlaps(&self, from: Moment, to: Moment) -> bool {
        self.from <= to && from <= self.to
    }
}

/// The content of a published snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotContent {
    /// The store.
    pub store: Store,
    /// The snapshot's name.
    pub name: Name,
    /// The error, if the snapshot cannot be restored.
    pub fault: Option<String>,
    /// The workload's keys in the snapshot.
    pub keys: BTreeSet<u64>,
    /// The number of all keys in the snapshot.
    pub key_count: u64,
}

/// The settings and observations of a backup run.
#[derive(Debug, Clone, Default)]
pub struct BackupHistory {
    /// The configured time between snapshot starts.
    pub interval: Duration,
    /// Whether followers may serve snapshots.
    pub stale: bool,
    /// Consecutive failures after which an agent gives up the lock; 0 means never.
    pub max_failures: u32,
    /// Periods in which a store garbled downloads.
    pub garbled: Vec<Span>,
    /// Whether the machines' clocks may be far apart.
    pub has_clock_skew: bool,
    /// The retention rule of each store.
    pub retentions: Vec<Retention>,
    /// The events, in order of their calls.
    pub events: Vec<Event>,
    /// Number of processes started.
    pub processes: Process,
    /// The contents of the published snapshots.
    pub contents: Vec<SnapshotContent>,
    /// The workload's acknowledged writes.
    pub writes: Vec<AcknowledgedWrite>,
    /// Periods in which a restore took effect, or may have.
    pub restores: Vec<Span>,
    /// Periods in which all servers were replaced by empty ones.
    pub rebuilds: Vec<Span>,
    /// Periods in which the workload's keys were deleted, or may have been.
    pub deletions: Vec<Span>,
    /// Periods with a fault that can keep an agent from saving.
    pub faults: Vec<Span>,
    /// Periods in which processes were suspended.
    pub suspensions: Vec<(Process, Span)>,
    /// The fault-free period at the end of the run.
    pub quiet: Option<Span>,
    /// The keys and bytes of the snapshots and change objects that were uploaded to any store, without damaged copies.
    pub uploads: BTreeSet<(String, Bytes)>,
    /// The keys and bytes of the objects and downloads that a fault has damaged.
    pub damaged: BTreeSet<(String, Bytes)>,
    /// The snapshot that a rebuild from all stores loads at the end of the run.
    pub rebuilt: Option<SnapshotContent>,
    /// How often each fault of a store and each answer to one has occurred.
    pub cases: BTreeMap<String, u64>,
}
