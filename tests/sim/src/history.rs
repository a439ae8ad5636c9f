//! The record of client requests and their results, which is the input of the checkers.
//!
//! A history does not depend on servers, networks or disks, so the checkers' tests can build one
//! directly.

pub mod backups;
pub mod datacenters;
pub mod locks;
pub(crate) mod overload;

use std::fmt;

/// Simulated time in nanoseconds since the start of the run.
pub type Moment = u64;

/// A written value. Each is unique, so that a read identifies the write it observed.
pub type Value = u64;

/// A session, numbered in the order in which creations were acknowledged.
pub type SessionNumber = u32;

/// A request on one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Reads the key.
    Get,
    /// Writes the key unconditionally.
    Put(Value),
    /// Writes the key if its modify index matches (check-and-set).
    Cas {
        /// The expected modify index; 0 for an absent key.
        expected: u64,
        /// The value that was read with that index.
        seen: Option<Value>,
        /// The value to write.
        value: Value,
    },
    /// Deletes the key.
    Delete,
    /// Deletes the key if its modify index matches.
    DeleteCas {
        /// The expected modify index.
        expected: u64,
    },
    /// Writes the key and acquires its lock.
    Lock {
        /// The acquiring session.
        session: SessionNumber,
        /// The value to write.
        value: Value,
    },
    /// Writes the key and releases its lock.
    Unlock {
        /// The releasing session.
        session: SessionNumber,
        /// The value to write.
        value: Value,
    },
}

/// A request that can affect every key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GlobalAction {
    /// Creates a session.
    Begin(SessionNumber),
    /// Destroys a session, which unlocks or deletes its keys.
    End {
        /// The session.
        session: SessionNumber,
        /// Whether the session's behaviour is `delete` rather than `release`.
        deletes: bool,
    },
    /// Restores a whole archive, which replaces all keys and removes all sessions, unless [`History::restores_spare_living`].
    Restore(Generation),
    /// Restores only the client keys. Locks and sessions stay.
    RestorePart {
        /// The archive's generation.
        generation: Generation,
        /// Whether keys that are missing from the archive are kept.
        merges: bool,
    },
}

/// A restore, numbered in the order of attempts, from 1.
pub type Generation = u64;

/// The observed state of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Row {
    /// The value.
    pub value: Value,
    /// The modify index.
    pub modify: u64,
    /// The lock holder; [`Row::UNKNOWN_SESSION`] if the history does not know that session.
    pub session: Option<SessionNumber>,
    /// Number of lock acquisitions since the last plain write.
    pub lock_index: u64,
}

impl Row {
    /// A session whose creation was never answered.
    pub const UNKNOWN_SESSION: SessionNumber = SessionNumber::MAX;
}

/// The result that a client received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// No definite result: the operation may have taken effect, or may do so at any later time.
    Unknown,
    /// Whether the condition held and the write was applied.
    Applied(bool),
    /// The session does not exist.
    NoSession,
    /// The result of a read.
    Found(Option<Row>),
}

/// One client's request on one key, with its result.
#[derive(Clone, PartialEq, Eq)]
pub struct Operation {
    /// The client's number.
    pub client: u64,
    /// The key's number.
    pub key: u32,
    /// The request.
    pub action: Action,
    /// When the request was sent.
    pub called: Moment,
    /// When the response arrived; meaningless if the outcome is unknown.
    pub returned: Moment,
    /// The result.
    pub outcome: Outcome,
}

impl fmt::Debug for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, key, action, called, returned, outcome } = self;
        write!(
            f,
            "[{:.6} s to {:.6} s] client {client}, key {key}: {action:?} -> {outcome:?}",
            seconds(*called),
            seconds(*returned)
        )
    }
}

/// Converts a moment to seconds, for messages.
pub(crate) fn seconds(moment: Moment) -> f64 {
    std::time::Duration::from_nanos(moment).as_secs_f64()
}

/// A request that can affect every key, with its timing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GlobalOperation {
    /// The request.
    pub action: GlobalAction,
    /// When the request was sent.
    pub called: Moment,
    /// When the response arrived.
    pub returned: Moment,
    /// Whether the request was acknowledged, and so is known to have taken effect.
    pub is_known: bool,
}

/// A sample of one server's local state, taken with a stale read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateSample {
    /// The server's slot.
    pub server: usize,
    /// The server's incarnation, which increases with each start.
    pub incarnation: u64,
    /// When the sample was taken.
    pub at: Moment,
    /// The applied index.
    pub index: u64,
    /// The generation in the marker keys; 0 before the first restore.
    pub generation: Generation,
    /// The clients' keys that exist, by key.
    pub rows: Vec<(u32, Row)>,
}

/// A stale blocking query for one key at one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    /// The server's slot.
    pub server: usize,
    /// The server's incarnation, which increases with each start.
    // The field name is part of the trace hash, through `Debug`.
    pub incarnation: u64,
    /// The key's number.
    pub key: u32,
    /// The index that the query waited to be exceeded.
    pub index: u64,
    /// Whether the key existed before the query.
    pub existed: bool,
    /// When the query was sent.
    pub called: Moment,
    /// When the query returned.
    pub returned: Moment,
}

/// A key that is written once, to detect lost writes. Only a restore may remove it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Canary {
    /// Its number.
    pub number: u64,
    /// When the write was sent.
    pub called: Moment,
    /// When it was acknowledged.
    pub acknowledged: Moment,
}

/// A start of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    /// The server's slot.
    pub server: usize,
    /// When the server started.
    pub at: Moment,
    /// Index of the newest checkpoint on its disk when it stopped; 0 if the disk was lost or
    /// damaged.
    pub synced: u64,
    /// The applied index right after the start.
    pub applied: u64,
}

/// A period in which a server's messages were held back, but not dropped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pause {
    /// The server's slot.
    pub server: usize,
    /// Start of the pause.
    pub from: Moment,
    /// End of the pause.
    pub to: Moment,
}

/// Everything that the clients observed in a run.
#[derive(Debug, Default, Clone)]
pub struct History {
    /// Starts of servers.
    pub starts: Vec<Start>,
    /// Operations on single keys, in any order.
    pub operations: Vec<Operation>,
    /// Operations on all keys.
    pub global_operations: Vec<GlobalOperation>,
    /// Samples of the servers' local states.
    pub samples: Vec<StateSample>,
    /// Stale blocking queries.
    pub waits: Vec<Waiting>,
    /// Periods in which a server could not respond.
    pub pauses: Vec<Pause>,
    /// Acknowledged canary writes.
    pub canaries: Vec<Canary>,
    /// The canaries that exist at the end.
    pub kept: std::collections::BTreeSet<u64>,
    /// Whether a restore gives changed keys a new index, as it does once the upgrade is finished.
    pub restores_renew_indexes: bool,
    /// Whether a restore leaves sessions and held keys alone, as it does once the upgrade to 0.8.0 is finished.
    pub restores_spare_living: bool,
}
