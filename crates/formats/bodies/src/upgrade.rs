//! `/v1/operator/upgrade`: where an upgrade stands.

use model::upgrade::{Clients, Server, Status};
use serde::{Deserialize, Serialize};

use crate::values::list;

/// Where the upgrade of a datacenter stands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "Upgrade", rename_all = "PascalCase", default)]
pub struct UpgradeStatus {
    /// The release of the server that has answered.
    pub release: String,
    /// Whether the upgrade to that release is finished.
    pub finished: bool,
    /// The servers that the last step needs.
    pub servers: Vec<UpgradeServer>,
    /// The running client agents, by release.
    pub clients: Vec<UpgradeClients>,
}

impl From<&Status> for UpgradeStatus {
    fn from(status: &Status) -> Self {
        Self {
            release: status.release.clone(),
            finished: status.is_finished,
            servers: list(&status.servers),
            clients: list(&status.clients),
        }
    }
}

/// A server in an upgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct UpgradeServer {
    /// The name of its node.
    pub name: String,
    /// The release that it has last reported.
    pub release: Option<String>,
    /// Whether gossip lists it as alive.
    pub alive: bool,
    /// Whether it is too old to take part.
    pub refused: bool,
}

impl From<&Server> for UpgradeServer {
    fn from(server: &Server) -> Self {
        Self {
            name: server.name.clone(),
            release: server.release.clone(),
            alive: server.is_alive,
            refused: server.is_refused,
        }
    }
}

/// The client agents of one release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct UpgradeClients {
    /// `None` for those that announce none.
    pub release: Option<String>,
    /// Their number.
    pub count: u64,
}

impl From<&Clients> for UpgradeClients {
    fn from(clients: &Clients) -> Self {
        Self { release: clients.release.clone(), count: clients.count }
    }
}
