//! The last step of an upgrade, after which no server can return to the release before.

use serde::{Deserialize, Serialize};

/// The release whose features this program has.
pub const RELEASE: &str = "0.8.0";

/// The oldest release that works beside this program.
pub const PREVIOUS_RELEASE: &str = "0.7.0";

/// Returns the message about an agent of a release before [`PREVIOUS_RELEASE`].
pub fn too_old(agent: impl std::fmt::Display) -> String {
    format!(
        "{agent} runs a release before {PREVIOUS_RELEASE}; upgrade all agents to {PREVIOUS_RELEASE} first, \
         or stop them all and start them with {RELEASE}"
    )
}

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
    /// The release that gossip lists it with.
    pub release: Option<String>,
    /// Whether gossip lists it as alive.
    pub is_alive: bool,
    /// Whether it is too old to take part.
    pub is_refused: bool,
}

/// The client agents of one release.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Clients {
    /// `None` for HashiCorp's agents.
    pub release: Option<String>,
    /// Their number.
    pub count: u64,
}
