//! Operations that don't go through the replicated state: Raft membership, gossip keys, tokens, events.

pub(crate) mod autopilot;
pub(crate) mod comparison;
pub(crate) mod lanes;
pub(crate) mod version;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::history::{ArchivePosition, Refusal, RevertRequest, Reverted};
use crate::trust::{TrustRequest, TrustResponse};
use crate::{
    AclReplicationStatus, AclVersion, AutopilotConfig, ClusterHealth, DatacenterCoordinates,
    DigestReport, DigestRequest, Index, KvReplicationStatus, LaneUsage, Login, NewEvent,
    NodeCoordinate, ResolvedToken, Session, StateComparison, Text, Token, TokenCheck, Verdict,
};

/// A request to a server that is neither a read of the state nor a [`Command`](crate::Command) of the caller's own.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Operation {
    /// Returns the leader and the voters that the receiving server knows, as [`OperationResponse::Peers`].
    Peers,
    /// Returns the Raft configuration, as [`OperationResponse::RaftConfiguration`].
    RaftConfiguration,
    /// Removes the server with this node id or `ip:port` from the Raft configuration. Returns [`OperationResponse::Nothing`].
    RaftRemovePeer(String),
    /// Lists or changes the gossip encryption keys of all pools. Returns [`OperationResponse::Keyring`].
    Keyring(KeyringVerb),
    /// Returns the permissions of the token in the request's options, as [`OperationResponse::Policy`].
    /// They are reduced to prefix rules, without an expiry.
    ResolveToken,
    /// Like [`Operation::ResolveToken`], with all rules. A server of another datacenter names its own; agents name none.
    ResolveRules(Text),
    /// Returns the version of the ACL datacenter's ACLs, as [`OperationResponse::AclVersion`]. Blocks for some seconds
    /// while it equals the given one.
    AclVersion(Option<Box<AclVersion>>),
    /// Returns the status of ACL replication, as [`OperationResponse::AclReplication`].
    AclReplication,
    /// Deletes the tokens that the replica has retained. Returns [`OperationResponse::Nothing`].
    AclReplicationAcceptLoss,
    /// Renews the TTL of a session. Returns [`OperationResponse::Session`].
    SessionRenew(Uuid),
    /// Sends a user event to all agents of the datacenter. Returns [`OperationResponse::Fired`].
    FireEvent(Box<NewEvent>),
    /// Updates the network coordinate of a node. Servers write coordinates in batches. Returns
    /// [`OperationResponse::Nothing`].
    UpdateCoordinate(Box<NodeCoordinate>),
    /// Asks a server to promise that, for a while, it will join no cluster that another server bootstraps. Returns
    /// [`OperationResponse::Nothing`].
    #[serde(rename = "Promise")]
    BootstrapPromise {
        /// The id of the server that bootstraps the cluster, from its data directory.
        bootstrapper: u64,
        /// The id of the server that the request is for, since another server may use its address by now.
        server: u64,
    },
    /// Transfers leadership to the server with this node id or `ip:port`, or to the most suitable one. Returns
    /// [`OperationResponse::Nothing`].
    TransferLeader(Option<String>),
    /// The part of [`Operation::Keyring`] for one pool of the receiving server. Returns
    /// [`OperationResponse::Keyring`], which is empty if the server has no such pool.
    PoolKeyring {
        /// Whether it is the WAN pool instead of the LAN pool.
        wan: bool,
        /// What to do with the keys.
        verb: KeyringVerb,
    },
    /// Lists the datacenters, as [`OperationResponse::Datacenters`].
    Datacenters,
    /// Lists the WAN coordinates of the servers, as [`OperationResponse::DatacenterCoordinates`].
    DatacenterCoordinates,
    /// Checks the path to a server of another datacenter. Returns [`OperationResponse::Role`].
    Probe,
    /// Returns the status of the replication of keys, as [`OperationResponse::KvReplication`].
    KvReplication,
    /// Returns the rules of autopilot, as [`OperationResponse::AutopilotConfig`].
    AutopilotConfig,
    /// Returns the health of the servers, as [`OperationResponse::AutopilotHealth`].
    AutopilotHealth,
    /// Returns the budgets and the load of the lanes, as [`OperationResponse::Limits`].
    Limits,
    /// Compares the states of the servers now. Returns [`OperationResponse::StateComparison`].
    CompareStates,
    /// Asks a server to send [`Operation::ReportDigests`] to its leader. Returns [`OperationResponse::Nothing`].
    RequestDigests(DigestRequest),
    /// Reports a server's digests to the leader that asked for them. Returns [`OperationResponse::Verdict`].
    ReportDigests(Box<DigestReport>),
    /// Undoes a record, or returns keys to a point. Returns [`OperationResponse::Reverted`].
    Revert(Box<RevertRequest>),
    /// Tells the leader what the snapshot agent has stored. Returns [`OperationResponse::Nothing`].
    ReportArchives(Vec<ArchivePosition>),
    /// Asks the cluster's certificate authority. Returns [`OperationResponse::Trust`].
    Trust(Box<TrustRequest>),
    /// Exchanges a bearer token. Returns [`OperationResponse::Token`].
    Login(Box<Login>),
    /// Deletes the caller's token, which a login has made. Returns [`OperationResponse::Nothing`].
    Logout,
}

/// The response to an [`Operation`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum OperationResponse {
    /// The operation succeeded; there is no result.
    Nothing,
    /// The leader and the voters.
    Peers(Peers),
    /// The Raft configuration.
    RaftConfiguration(RaftConfiguration),
    /// The responses of the members, by gossip pool.
    Keyring(Vec<KeyringPool>),
    /// The permissions of a token.
    Policy(Box<ResolvedToken>),
    /// The version of the ACLs.
    AclVersion(Box<AclVersion>),
    /// The status of ACL replication.
    AclReplication(Box<AclReplicationStatus>),
    /// The id of the event that was sent.
    Fired(Uuid),
    /// The renewed session; `None` if it doesn't exist.
    Session(Option<Arc<Session>>),
    /// The server's own datacenter, followed by the others, nearest first.
    Datacenters(Vec<Text>),
    /// The WAN coordinates of the servers, sorted by datacenter.
    DatacenterCoordinates(Vec<DatacenterCoordinates>),
    /// The role of the server that responds.
    Role(ServerRole),
    /// The status of each replication of keys.
    KvReplication(Vec<KvReplicationStatus>),
    /// The rules of autopilot.
    AutopilotConfig(AutopilotConfig),
    /// The health of the servers.
    AutopilotHealth(ClusterHealth),
    /// The lanes, by priority.
    Limits(Vec<LaneUsage>),
    /// The result of a comparison of the servers' states.
    StateComparison(StateComparison),
    /// What the comparison means for the server that has reported.
    Verdict(Box<Verdict>),
    /// The outcome of an undo or a revert.
    Reverted(Box<Result<Reverted, Refusal>>),
    /// The response of the certificate authority.
    Trust(Box<TrustResponse>),
    /// The token of a login.
    Token(Arc<Token>),
}

impl Operation {
    /// Returns how the caller's token is checked before the operation.
    pub fn token_check(&self) -> TokenCheck {
        match self {
            Self::Peers
            | Self::Datacenters
            | Self::DatacenterCoordinates
            | Self::Probe
            | Self::ResolveToken
            | Self::ResolveRules(_)
            | Self::BootstrapPromise { .. }
            | Self::AclVersion(_)
            | Self::RequestDigests(_)
            | Self::ReportDigests(_)
            | Self::Login(_)
            | Self::Logout
            | Self::AclReplication => TokenCheck::Skip,
            Self::Trust(request) if request.is_open() => TokenCheck::Skip,
            Self::Trust(_) | Self::AclReplicationAcceptLoss | Self::ReportArchives(_) => {
                TokenCheck::Management
            }
            Self::SessionRenew(_) | Self::UpdateCoordinate(_) => TokenCheck::ExistsIfVersion8,
            Self::RaftConfiguration
            | Self::RaftRemovePeer(_)
            | Self::TransferLeader(_)
            | Self::KvReplication
            | Self::AutopilotConfig
            | Self::AutopilotHealth
            | Self::Limits
            | Self::CompareStates
            | Self::Keyring(_)
            | Self::PoolKeyring { .. }
            | Self::Revert(_)
            | Self::FireEvent(_) => TokenCheck::Exists,
        }
    }

    /// Returns whether only the leader can execute it.
    pub fn needs_leader(&self) -> bool {
        match self {
            Self::RaftConfiguration
            | Self::RaftRemovePeer(_)
            | Self::TransferLeader(_)
            | Self::KvReplication
            | Self::AutopilotConfig
            | Self::AutopilotHealth
            | Self::Limits
            | Self::CompareStates
            | Self::SessionRenew(_)
            | Self::AclVersion(_)
            | Self::AclReplication
            | Self::Revert(_)
            | Self::ReportArchives(_)
            | Self::Login(_)
            | Self::Logout
            | Self::AclReplicationAcceptLoss => true,
            Self::Trust(request) => **request != TrustRequest::Roots,
            Self::Peers
            | Self::Datacenters
            | Self::DatacenterCoordinates
            | Self::Probe
            | Self::Keyring(_)
            | Self::PoolKeyring { .. }
            | Self::ResolveToken
            | Self::ResolveRules(_)
            | Self::FireEvent(_)
            | Self::UpdateCoordinate(_)
            | Self::RequestDigests(_)
            | Self::ReportDigests(_)
            | Self::BootstrapPromise { .. } => false,
        }
    }
}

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
