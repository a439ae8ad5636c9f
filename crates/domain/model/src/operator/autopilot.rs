//! Autopilot: the health of the servers, and the rules by which the leader promotes and removes them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Index, RaftServer, TextMap};

/// The rules of autopilot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotConfig {
    /// Whether the leader removes failed servers.
    pub cleanup_dead_servers: bool,
    /// The longest [`ServerHealth::last_contact`] of a healthy server.
    pub last_contact_threshold: Duration,
    /// The most log entries that a healthy server lacks.
    pub max_trailing_logs: u64,
    /// The number of voters that the cleanup leaves at least.
    pub min_quorum: u64,
    /// How long a new server must be healthy before it votes.
    pub server_stabilization_time: Duration,
    /// The index of the first write; 0 if the rules come from configuration files.
    pub create_index: Index,
    /// The index of the last write.
    pub modify_index: Index,
    /// Only stored, so that clients read it back: there are no upgrade migrations.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub disable_upgrade_migration: bool,
    /// Whether no operator has chosen `cleanup_dead_servers`. The leader then removes a voter only late.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_cleanup_default: bool,
}

impl AutopilotConfig {
    /// Returns the rules that a client means when it has read `current`, and writes these back.
    ///
    /// Clients see the default of the cleanup as `true`, so the same value again is no choice.
    #[must_use]
    pub fn written_back_over(self, current: &Self) -> Self {
        let is_same = self.cleanup_dead_servers == current.cleanup_dead_servers;
        Self { is_cleanup_default: current.is_cleanup_default && is_same, ..self }
    }
}

impl Default for AutopilotConfig {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: Duration::from_millis(200),
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: Duration::from_secs(10),
            create_index: 0,
            modify_index: 0,
            disable_upgrade_migration: false,
            is_cleanup_default: false,
        }
    }
}

/// Replaces the rules of autopilot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AutopilotSet {
    /// The new rules. Their indexes are ignored.
    pub config: AutopilotConfig,
    /// The index that the current rules must have.
    pub cas: Option<Index>,
}

/// A member of the Raft configuration, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServerHealth {
    /// Its name, address and role.
    pub server: RaftServer,
    /// Its gossip status; `none` if it is not a gossip member.
    pub serf_status: String,
    /// The Consul version that it announces.
    pub version: String,
    /// How long its response to a heartbeat is overdue; `None` if it has never responded to this leader.
    pub last_contact: Option<Duration>,
    /// The term of the last entry that it has acknowledged.
    pub last_term: u64,
    /// The log index of that entry.
    pub last_index: u64,
    /// Whether it is alive, responsive and up to date.
    pub healthy: bool,
    /// When `healthy` last changed or the leader was elected, in milliseconds since 1970.
    pub stable_since_ms: u64,
    /// The metadata of its node in the catalog.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub meta: TextMap,
}

/// The health of all members of the Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterHealth {
    /// The voters and learners.
    pub servers: Vec<ServerHealth>,
}

impl ClusterHealth {
    /// Returns whether every server is healthy.
    pub fn is_healthy(&self) -> bool {
        self.servers.iter().all(|server| server.healthy)
    }

    /// Returns the servers that vote.
    pub fn voters(&self) -> impl Iterator<Item = &ServerHealth> {
        self.servers.iter().filter(|it| it.server.voter)
    }

    /// Returns how many healthy voters can fail without the loss of the quorum.
    pub fn failure_tolerance(&self) -> usize {
        let quorum = self.voters().count() / 2 + 1;
        self.voters().filter(|voter| voter.healthy).count().saturating_sub(quorum)
    }
}
