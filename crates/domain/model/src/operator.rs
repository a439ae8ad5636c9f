//! What operators see of the servers: Raft membership and gossip keys.

pub(crate) mod autopilot;
pub(crate) mod comparison;
pub(crate) mod lanes;
pub(crate) mod version;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Error, Index};

/// A server's relation to the leader of its datacenter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerRole {
    /// It is the leader.
    Leader,
    /// It has heard from a leader recently.
    Follower,
    /// It knows no leader.
    Leaderless,
}

/// The members of the Raft cluster that a server knows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Peers {
    /// The leader's `ip:port`; empty if there is no leader.
    pub leader: String,
    /// The `ip:port` of each voter.
    pub servers: Vec<String>,
    /// The ids of all voters and learners. Servers whose lists have no id in common belong to different clusters.
    pub ids: Vec<u64>,
}

/// The Raft configuration and its index.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RaftConfiguration {
    /// The voters and learners.
    pub servers: Vec<RaftServer>,
    /// The log index of the configuration's last change.
    pub index: Index,
}

/// A server in the Raft configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RaftServer {
    /// The name of its node; `(unknown)` if it is not a gossip member.
    pub node: String,
    /// Its `ip:port`.
    pub address: String,
    /// Whether it is the leader.
    pub leader: bool,
    /// Whether it is a voter.
    pub voter: bool,
    /// The id of its node; empty if it has none or it is unknown.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub node_id: String,
    /// The log index of the last entry that it has acknowledged; 0 unless the leader answers.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub last_index: u64,
}

/// An operation on the gossip encryption keys. Keys are in base64.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyringVerb {
    /// Lists the keys.
    List,
    /// Adds a key that all members can decrypt with.
    Install(String),
    /// Makes an installed key the primary one, with which members encrypt.
    Use(String),
    /// Removes a key.
    Remove(String),
}

impl KeyringVerb {
    /// Returns a denial of this operation as Consul 0.7 has it: with a text of its own, and the status 500.
    /// Other errors stay as they are.
    pub fn original_denial(&self, error: Error) -> Error {
        let refusal = if *self == Self::List {
            "Reading keyring denied by ACLs"
        } else {
            "Modifying keyring denied due to ACLs"
        };
        match error {
            Error::PermissionDeniedBecause(reason) => {
                Error::Invalid(format!("{refusal}: {reason}"))
            }
            Error::Remote(inner) => self.original_denial(*inner).into_remote(),
            error => error,
        }
    }
}

impl std::fmt::Debug for KeyringVerb {
    /// Omits the key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::List => "List",
            Self::Install(_) => "Install",
            Self::Use(_) => "Use",
            Self::Remove(_) => "Remove",
        })
    }
}

/// The responses of the members of one gossip pool to a [`KeyringVerb`].
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeyringPool {
    /// Whether it is the WAN pool, which the servers of all datacenters form.
    pub wan: bool,
    /// The datacenter of the server that sent the request.
    pub datacenter: String,
    /// Error messages by member.
    pub messages: BTreeMap<String, String>,
    /// The keys in base64, with the number of members that have each.
    pub keys: BTreeMap<String, u64>,
    /// The number of members.
    pub members: u64,
    /// The error of the operation as a whole; empty on success.
    pub error: String,
    /// The keys with which members encrypt, with the number of those members.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub primary_keys: BTreeMap<String, u64>,
}

impl std::fmt::Debug for KeyringPool {
    /// Omits the keys.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyringPool")
            .field("wan", &self.wan)
            .field("datacenter", &self.datacenter)
            .field("messages", &self.messages)
            .field("members", &self.members)
            .field("error", &self.error)
            .finish_non_exhaustive()
    }
}
