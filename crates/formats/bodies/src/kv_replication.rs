//! `/v1/operator/replication`: the replication of keys from other datacenters.

use model::{KvReplicationState, KvReplicationStatus};
use serde::{Deserialize, Serialize};

use crate::values::{text, texts};

/// Where the replication of one prefix stands.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "KVReplication", rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct KvReplication {
    /// The datacenter that has the keys.
    pub source_datacenter: String,
    /// Their prefix there.
    pub prefix: String,
    /// The prefix of the copies.
    pub target_prefix: String,
    /// The prefixes that are not copied.
    pub exclude: Vec<String>,
    /// `copying`, `current`, `failing` or `stopped`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["copying", "current", "failing", "stopped"])))]
    pub state: String,
    /// The source's index up to which the copies are complete.
    pub replicated_index: u64,
    /// How far the copies are behind.
    pub lag_seconds: f64,
    /// The number of copies.
    pub keys: u64,
    /// The number of copies whose deletion waits for an operator.
    pub held_deletions: u64,
    /// The first of those.
    pub held_keys: Vec<String>,
    /// Why the last attempt has failed, or empty.
    pub last_error: String,
    /// The next step for the operator; empty if none is needed.
    pub advice: String,
}

impl KvReplication {
    /// Describes a replication.
    pub fn new(status: &KvReplicationStatus, advice: String) -> Self {
        let state = match status.state {
            KvReplicationState::Copying => "copying",
            KvReplicationState::Current => "current",
            KvReplicationState::Failing => "failing",
            KvReplicationState::Stopped => "stopped",
        };
        Self {
            source_datacenter: text(&status.source.datacenter),
            prefix: text(&status.source.prefix),
            target_prefix: text(&status.target_prefix),
            exclude: texts(&status.source.exclude),
            state: state.to_owned(),
            replicated_index: status.replicated_index,
            lag_seconds: status.lag.as_secs_f64(),
            keys: status.keys,
            held_deletions: status.held,
            held_keys: texts(&status.held_keys),
            last_error: status.last_error.clone(),
            advice,
        }
    }
}
