//! `/v1/operator/verify`: the comparison of the servers' states.

use model::StateStatus;
use serde::{Deserialize, Serialize};

use crate::values::list;

/// The result of a comparison of the servers' states.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct StateComparison {
    /// Whether a server's state is known to differ.
    pub mismatch: bool,
    /// The log index at which the states were compared.
    pub log_index: u64,
    /// The voters and learners.
    pub servers: Vec<ComparedServer>,
}

impl From<&model::StateComparison> for StateComparison {
    fn from(comparison: &model::StateComparison) -> Self {
        Self {
            mismatch: comparison.has_mismatch(),
            log_index: comparison.log_index,
            servers: list(&comparison.servers),
        }
    }
}

/// A server's result in a comparison.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct ComparedServer {
    /// The name of its node.
    pub name: String,
    /// Its `ip:port`.
    pub address: String,
    /// Whether it is the leader.
    pub leader: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// `equal`, `quarantined`, `rebuilding`, `differs again`, `no majority` or `not compared`.
    pub status: String,
    /// Why it was not compared; empty if it was.
    pub reason: String,
    /// The tables in which it differs.
    pub tables: Vec<String>,
}

impl From<&model::ComparedServer> for ComparedServer {
    fn from(model::ComparedServer { server, status, tables }: &model::ComparedServer) -> Self {
        let reason = if let StateStatus::NotCompared(cause) = status { cause.reason() } else { "" };
        Self {
            name: server.node.clone(),
            address: server.address.clone(),
            leader: server.leader,
            voter: server.voter,
            status: status.name().to_owned(),
            reason: reason.to_owned(),
            tables: tables.clone(),
        }
    }
}
