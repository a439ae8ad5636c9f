//! The last step of an upgrade, after which no server can return to the release before.

use serde::{Deserialize, Serialize};

/// The entry that finishes an upgrade.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Finish {
    /// The number of the feature level that all servers have. The leader sets it.
    pub level: usize,
    /// Whether the cluster begins with it. History then has nothing to record.
    pub is_founding: bool,
}

/// Where the upgrade of a datacenter stands.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Status {
    /// The release of the server that answers.
    pub release: String,
    /// Whether the upgrade to that release is finished.
    pub is_finished: bool,
    /// The servers that the last step needs, by name.
    pub servers: Vec<Server>,
    /// The running client agents, oldest release first.
    pub clients: Vec<Clients>,
}

/// A member of the Raft configuration, or a server that would become one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Server {
    /// Its node name.
    pub name: String,
    /// The release that it has last reported.
    pub release: Option<String>,
    /// Whether gossip lists it as alive.
    pub is_alive: bool,
    /// Whether it is too old to take part.
    pub is_refused: bool,
}

/// The client agents of one release.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Clients {
    /// `None` for those that announce none: HashiCorp's, and some of ours before 0.6.0.
    pub release: Option<String>,
    /// Their number.
    pub count: u64,
}
