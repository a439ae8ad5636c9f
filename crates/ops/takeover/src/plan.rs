//! What is known about one takeover. The operator's directory, the tickets and our log each have a copy.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Server {
    /// Its node name.
    pub name: String,
    /// Its Raft id.
    pub id: String,
    /// Its RPC address.
    pub address: String,
}

/// Lists servers for a message, with control characters escaped.
pub fn names<'a>(servers: impl IntoIterator<Item = &'a Server>) -> String {
    let name = |it: &Server| format!("{} ({})", it.name.escape_debug(), it.address.escape_debug());
    Vec::from_iter(servers.into_iter().map(name)).join(", ")
}

/// HashiCorp's servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Servers {
    /// The one that was last seen leading.
    pub leader: Server,
    /// The others.
    pub followers: Vec<Server>,
    /// The term in which it led.
    pub term: u64,
    /// The commit index of the last state, once that is verified.
    pub saved: u64,
}

impl Servers {
    /// Returns the followers, and then the leader.
    pub fn all(&self) -> impl Iterator<Item = &Server> {
        self.followers.iter().chain([&self.leader])
    }

    /// Returns how many servers can be missing from a majority.
    pub(crate) fn spare(&self) -> usize {
        self.followers.len() / 2
    }
}

/// The last step of a takeover that is complete.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Stage {
    /// The way back is written or complete, so the next takeover begins afresh.
    HandedBack,
    /// The checks have passed.
    #[default]
    Checked,
    /// The old servers are frozen, and their last state is verified.
    Saved,
    /// The new servers have that state. Only their log tells whether they serve.
    Restored,
    /// The new servers serve, in the pool of the old ones.
    Joined,
    /// The old servers are gone, and clients have been served.
    Done,
}

/// How far a way back has come. Only a committed entry of our log changes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum WayBack {
    /// Our servers have never served, and never will under this plan. The old ones go on with their own directories.
    Abandoned,
    /// Our servers acknowledge no write, and no old server has their state yet.
    Begun,
    /// Old servers may run with the state of ours.
    Releasing,
}

/// The record that the old leader led at a moment from which nothing could commit without it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Witness {
    /// The ids of the voters that had stopped before.
    pub stopped: BTreeSet<String>,
    /// The ids of the other voters, with the leader.
    pub running: BTreeSet<String>,
    /// The leader's commit index. A lower one later shows a restart.
    pub committed: u64,
}

/// A takeover. Stored plans may lack the fields with a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Plan {
    /// How far it has come.
    pub stage: Stage,
    /// Whether old followers were seen running while the new servers were in use.
    pub was_split: bool,
    /// Unused, since each command asks the old leader itself. The format of the file requires it.
    pub is_in_doubt: bool,
    /// The datacenter's name.
    pub datacenter: String,
    /// The datacenter that manages the ACLs, if it is another.
    pub primary: Option<String>,
    /// The HTTP address of the old server with which it began.
    pub from: String,
    /// The old servers.
    pub servers: Servers,
    /// The new servers, once the takeover is complete.
    pub successors: Vec<Server>,
    /// The LAN addresses to join, in the order of the attempts.
    pub lan: Vec<String>,
    /// The WAN addresses to join.
    pub wan: Vec<String>,
    /// A random id. Each attempt has its own.
    #[serde(default)]
    pub id: String,
    /// Whether our servers take the machines of the old ones.
    #[serde(default)]
    pub is_in_place: bool,
    /// The release of the old leader.
    #[serde(default)]
    pub release: String,
    /// The settings of the old cluster's autopilot.
    #[serde(default)]
    pub autopilot: Option<serde_json::Value>,
    /// The data directories of the old servers, by id.
    #[serde(default)]
    pub data_dirs: BTreeMap<String, String>,
    /// The ids of the old servers that make up the freeze: replaced in place, and otherwise not running.
    #[serde(default)]
    pub stopped: BTreeSet<String>,
    /// The proof that [`Servers::leader`] is the last one.
    #[serde(default)]
    pub witness: Option<Witness>,
    /// The commit index of the snapshot in the operator's directory, or 0. It is never taken from another copy of the plan.
    #[serde(default)]
    pub snapshot_index: u64,
    /// With new machines, the ids of the old servers that can't start any more.
    #[serde(default)]
    pub fenced: BTreeSet<String>,
    /// The way back, if one has begun.
    #[serde(default)]
    pub way_back: Option<WayBack>,
    /// The Raft term that the old servers get on the last way back. It also tells one way back from another.
    #[serde(default)]
    pub back_term: u64,
    /// In place, the ids of our servers that have given up their directories.
    #[serde(default)]
    pub released: BTreeSet<String>,
}

impl Plan {
    /// Returns a changed copy.
    pub(crate) fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut plan = self.clone();
        change(&mut plan);
        plan
    }

    /// Whether old servers may run again, so that this attempt can't go on.
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.way_back, Some(WayBack::Abandoned | WayBack::Releasing))
    }

    /// Returns the old servers that are not known to be fenced.
    pub(crate) fn unfenced(&self) -> impl Iterator<Item = &Server> {
        self.servers.all().filter(|it| !self.is_in_place && !self.fenced.contains(&it.id))
    }
}
