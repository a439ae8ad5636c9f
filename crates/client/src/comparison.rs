//! The call that compares the servers' states: `/v1/operator/verify`.

use serde::{Deserialize, Serialize};

use crate::{Client, Error, QueryOptions};

/// The result of a comparison of the servers' states.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StateComparison {
    /// Whether a server's state is known to differ.
    pub mismatch: bool,
    /// The log index at which the states were compared.
    pub log_index: u64,
    /// The voters and learners.
    pub servers: Vec<ComparedServer>,
}

/// A server's result in a comparison.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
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

impl Client {
    /// Makes the leader compare the states of the servers now.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn verify_states(&self, options: &QueryOptions) -> Result<StateComparison, Error> {
        self.operator_read("/v1/operator/verify", options).await
    }
}
