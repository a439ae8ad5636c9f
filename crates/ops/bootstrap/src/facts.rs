//! What a server without a leader knows when it decides.
//!
//! All times are durations by a monotonic clock, so no two clocks have to agree.

use std::time::Duration;

use backup::Pulse;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// All that the decision rests on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// What a person has asked for.
    pub command: Option<Command>,
    /// What this server may do by itself.
    pub policy: Policy,
    /// This server.
    pub own: Report,
    /// The other servers that have answered.
    pub peers: Vec<Report>,
    /// The addresses of running servers that tell nothing, as those with another token.
    pub strangers: Vec<String>,
    /// The stores of the configuration, and those that a source names.
    pub stores: Vec<StoreFacts>,
    /// Their latest point, unless they are empty or conflict.
    pub latest: Option<LatestPoint>,
    /// Why they have no single latest point.
    pub conflict: Option<String>,
    /// What the state at that point says, or why it can't be built; `None` until this server has tried.
    pub inspection: Option<Result<Inspection, String>>,
}

impl Facts {
    /// Returns this server and its peers.
    pub fn servers(&self) -> impl Iterator<Item = &Report> {
        std::iter::once(&self.own).chain(&self.peers)
    }

    /// Returns the agents that have called any of them.
    pub fn witnesses(&self) -> impl Iterator<Item = &Witness> {
        self.servers().flat_map(|server| &server.witnesses)
    }

    /// Returns the servers that have a log.
    pub fn survivors(&self) -> impl Iterator<Item = (&Report, &Log)> {
        self.servers().filter_map(|server| Some((server, server.log.as_ref()?)))
    }

    /// Returns the stores that have a backup.
    pub fn backups(&self) -> impl Iterator<Item = (&StoreFacts, &Backup)> {
        self.stores.iter().filter_map(|store| match &store.state {
            StoreState::Backup(backup) => Some((store, backup)),
            StoreState::Unreadable(_) | StoreState::Empty | StoreState::Removed(_) => None,
        })
    }
}

/// A person's command. It needs only one server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command {
    /// `-init`.
    Init,
    /// `-init -restore`, which has chosen its store and its point.
    Restore,
    /// `consul operator recover`.
    Recover,
}

/// What a server's settings and its token allow without a person.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Policy {
    /// `recovery.after`.
    pub recovery_after: Option<Duration>,
    /// Whether the token may still found a cluster.
    pub may_found: bool,
}

/// What a server says about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Tells this process from others, which may have its name.
    pub id: Uuid,
    /// The node's name.
    pub node: String,
    /// The address of its server port.
    pub address: String,
    /// Its setting `voters`.
    pub voters: Option<usize>,
    /// Whether it leads, or hears from a leader.
    pub has_leader: bool,
    /// Whether it has joined a cluster. Otherwise it is *empty*.
    pub is_member: bool,
    /// Its generation.
    pub generation: Option<Generation>,
    /// Its log, if that has a configuration. It is then a *survivor*.
    pub log: Option<Log>,
    /// The time since it has last seen a sign of the cluster's life; `None` if it has seen none.
    pub quiet: Option<Duration>,
    /// How long it has been open for calls of client agents.
    pub listened: Duration,
    /// The agents that have called it lately.
    pub witnesses: Vec<Witness>,
    /// Why it can take part in no attempt without a person.
    pub obstacle: Option<String>,
    /// The attempt to which it has promised itself.
    pub promise: Option<Attempt>,
}

/// A generation of the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    /// Orders generations from older to newer.
    pub rank: u64,
    /// Its id.
    pub id: u32,
}

/// What a survivor has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Log {
    /// The term of its last entry.
    pub term: u64,
    /// The index of that entry.
    pub index: u64,
    /// Whether it votes.
    pub is_voter: bool,
    /// The number of voters in its configuration.
    pub voter_count: usize,
    /// The time since it had a leader, unless it has started since.
    pub leader_ago: Option<Duration>,
    /// The number of roots that its authority has had.
    pub root_count: usize,
    /// Whether its cluster accepts the token of its settings.
    pub accepts_token: bool,
    /// The stores in which it knows of a backup.
    pub stores: Vec<String>,
    /// Its comparison with the stores.
    pub comparison: Option<Comparison>,
}

/// Whether a survivor has all writes of the stores.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// The index of their latest point, as it has read them.
    pub index: u64,
    /// The result.
    pub has_all: bool,
}

/// What an agent knows of the cluster that it has joined.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Witness {
    /// The node's name.
    pub node: String,
    /// The newest generation that it has used.
    pub generation: Option<Generation>,
    /// The number of roots that it knows.
    pub root_count: usize,
    /// The time since it had a leader, unless it has started since.
    pub leader_ago: Option<Duration>,
}

/// One server's try at founding or recovering the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempt {
    /// Its id.
    pub id: Uuid,
    /// The node that carries it out.
    pub node: String,
    /// What it recovers from; `None` for a founding.
    pub source: Option<Source>,
    /// The store in which it makes its claim; `None` if there is none with a conditional create.
    pub arbiter: Option<String>,
    /// Whether a person has asked for it.
    pub is_commanded: bool,
}

/// Where a recovery takes the state from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// The log of the server that carries it out.
    Survivor,
    /// The latest point of this store.
    Store(String),
}

/// What one store shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreFacts {
    /// Its URL or its directory.
    pub url: String,
    /// Its contents.
    pub state: StoreState,
    /// Whether a survivor or another store says that it has a backup.
    pub expects_backup: bool,
    /// Whether a person's command can do without it.
    pub is_optional: bool,
    /// The attempt whose claim has not expired, with its node.
    pub claim: Option<(Uuid, String)>,
}

impl StoreFacts {
    /// Returns those of a store about which nothing else is known.
    pub fn new(url: String, state: StoreState) -> Self {
        Self { url, state, expects_backup: false, is_optional: false, claim: None }
    }
}

/// The contents of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreState {
    /// They are unknown, for this reason.
    Unreadable(String),
    /// It has no backup.
    Empty,
    /// The cluster has stopped using it, and went on with these stores.
    Removed(Vec<String>),
    /// It has a backup.
    Backup(Backup),
}

/// The backup in a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Backup {
    /// The highest index that it has.
    pub index: u64,
    /// The cluster's heartbeat.
    pub pulse: Pulse,
    /// The highest rank of a generation that has written to it.
    pub rank: u64,
    /// The ids of those generations.
    pub generations: Vec<u32>,
}

/// The latest point of all stores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LatestPoint {
    /// The first store that has it.
    pub store: String,
    /// Its index.
    pub index: u64,
    /// Whether it needs a key.
    pub is_encrypted: bool,
}

/// What only the decrypted state of a backup says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inspection {
    /// The number of roots that its authority has had.
    pub root_count: usize,
    /// Whether its cluster accepts this server's token.
    pub accepts_token: bool,
    /// The stores in its settings.
    pub stores: Vec<String>,
}
