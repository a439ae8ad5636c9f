//! Operations: the requests that don't go through the replicated state, each with its response and its rules.
//!
//! Each variant of [`Operation`] also has a struct of the same name here, whose response type is known at compile time.

pub mod top;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::history::{ArchivePosition, Refusal, RevertRequest, Reverted, UndoRequest};
use crate::trust::{TrustRequest, TrustResponse};
use crate::{
    AclReplicationStatus, ClusterHealth, DigestReport, DigestRequest, KeyringPool, KeyringVerb,
    KvReplicationStatus, LaneUsage, NewEvent, NodeCoordinate, RepairOrder, ResolvedToken,
    ServerRole, Session, StateComparison, Text, Token, TokenCheck,
};

/// An operation whose response type is known at compile time.
pub trait TypedOperation: Into<Operation> + Send {
    /// The type of the response.
    type Response: Send;
    /// Extracts the typed response; `None` if `response` belongs to another operation.
    fn from_response(response: OperationResponse) -> Option<Self::Response>;
}

/// An operation that is chosen at run time, or passed on, has any response.
impl TypedOperation for Operation {
    type Response = OperationResponse;

    fn from_response(response: OperationResponse) -> Option<OperationResponse> {
        Some(response)
    }
}

/// Declares [`Operation`] from a table.
///
/// A row has the variant, the variant of [`OperationResponse`] that answers it, and the results of `token_check`,
/// `needs_leader` and `is_idempotent`. These are expressions, which may use the payload.
macro_rules! operations {
    ($(
        $(#[$meta:meta])*
        $name:ident $(($payload:ident: $type:ty))?
        $({ $($(#[$field_meta:meta])* $field:ident: $field_type:ty,)* })?
        => $response:ident $(($response_type:ty))?,
        token $token:expr, leader $leader:expr, idempotent $idempotent:expr;
    )*) => {
        /// A request to a server that is neither a read of the state nor a [`Command`](crate::Command) of the caller's own.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum Operation {
            $($(#[$meta])* $name $(($type))? $({ $($(#[$field_meta])* $field: $field_type,)* })?,)*
        }

        #[allow(unused_variables, reason = "few rows depend on their payload")]
        impl Operation {
            /// Returns the name for log lines.
            pub fn name(&self) -> &'static str {
                match self { $(Self::$name { .. } => stringify!($name),)* }
            }

            /// Returns how the caller's token is checked before the operation.
            pub fn token_check(&self) -> TokenCheck {
                use TokenCheck::*;
                match self { $(Self::$name { $(0: $payload,)? .. } => $token,)* }
            }

            /// Returns whether only the leader can execute it.
            pub fn needs_leader(&self) -> bool {
                match self { $(Self::$name { $(0: $payload,)? .. } => $leader,)* }
            }

            /// Returns whether sending it twice has the same effect as sending it once.
            pub fn is_idempotent(&self) -> bool {
                match self { $(Self::$name { $(0: $payload,)? .. } => $idempotent,)* }
            }
        }

        $(
            request_struct!($name $(($type))? $({ $($field: $field_type),* })?);

            impl From<$name> for Operation {
                fn from($name $(($payload))? $({ $($field),* })?: $name) -> Self {
                    Self::$name $(($payload))? $({ $($field),* })?
                }
            }

            impl TypedOperation for $name {
                response_type!($response $(($response_type))?);
            }
        )*
    };
}

/// Declares the struct that has the shape of a variant of [`Operation`].
macro_rules! request_struct {
    ($name:ident $(($type:ty))?) => {
        #[doc = concat!("The typed form of [`Operation::", stringify!($name), "`].")]
        #[derive(Debug)]
        pub struct $name $((pub $type))?;
    };
    ($name:ident { $($field:ident: $type:ty),* }) => {
        #[doc = concat!("The typed form of [`Operation::", stringify!($name), "`].")]
        #[derive(Debug)]
        #[allow(missing_docs, reason = "the variant documents the fields")]
        pub struct $name { $(pub $field: $type),* }
    };
}

/// Implements the items of [`TypedOperation`] for a variant of [`OperationResponse`].
macro_rules! response_type {
    (Nothing) => {
        type Response = ();
        // Any response tells that the operation has succeeded.
        fn from_response(_: OperationResponse) -> Option<()> {
            Some(())
        }
    };
    ($variant:ident($type:ty)) => {
        type Response = $type;
        fn from_response(response: OperationResponse) -> Option<$type> {
            if let OperationResponse::$variant(response) = response { Some(response) } else { None }
        }
    };
}

// Types that have the name of an operation are written with `crate::`.
operations! {
    /// Returns the leader and the voters that the receiving server knows.
    Peers => Peers(crate::Peers), token Skip, leader false, idempotent true;
    /// Returns the Raft configuration.
    RaftConfiguration => RaftConfiguration(crate::RaftConfiguration),
        token Exists, leader true, idempotent true;
    /// Removes the server with this node id or `ip:port` from the Raft configuration.
    RaftRemovePeer(server: String) => Nothing, token Exists, leader true, idempotent false;
    /// Lists or changes the gossip encryption keys of all pools.
    Keyring(verb: KeyringVerb) => Keyring(Vec<KeyringPool>),
        token Exists, leader false, idempotent true;
    /// Returns the permissions of the token in the request's options.
    /// They are reduced to prefix rules without an expiry, as HashiCorp's agents with legacy ACLs need them.
    ResolveToken => Policy(Box<ResolvedToken>), token Skip, leader false, idempotent true;
    /// Like [`Operation::ResolveToken`], with all rules. A server of another datacenter names its own; agents name none.
    ResolveRules(datacenter: Text) => Policy(Box<ResolvedToken>),
        token Skip, leader false, idempotent true;
    /// Returns the version of the ACL datacenter's ACLs. Blocks for some seconds while it equals the given one.
    AclVersion(known: Option<Box<crate::AclVersion>>) => AclVersion(Box<crate::AclVersion>),
        token Skip, leader true, idempotent true;
    /// Returns the status of ACL replication.
    AclReplication => AclReplication(Box<AclReplicationStatus>),
        token Skip, leader true, idempotent true;
    /// Deletes the tokens that the replica has retained.
    AclReplicationAcceptLoss => Nothing, token Management, leader true, idempotent true;
    /// Renews the TTL of a session.
    SessionRenew(id: Uuid) => Session(Option<Arc<Session>>),
        token ExistsIfVersion8, leader true, idempotent true;
    /// Sends a user event to all agents of the datacenter.
    FireEvent(event: Box<NewEvent>) => Fired(Uuid), token Exists, leader false, idempotent false;
    /// Updates the network coordinate of a node. Servers write coordinates in batches.
    UpdateCoordinate(coordinate: Box<NodeCoordinate>) => Nothing,
        token ExistsIfVersion8, leader false, idempotent true;
    /// Asks a server to promise that, for a while, it will join no cluster that another server bootstraps.
    #[serde(rename = "Promise")]
    BootstrapPromise {
        /// The id of the server that bootstraps the cluster, from its data directory.
        bootstrapper: u64,
        /// The id of the server that the request is for, since another server may use its address by now.
        server: u64,
    } => Nothing, token Skip, leader false, idempotent true;
    /// Transfers leadership to the server with this node id or `ip:port`, or to the most suitable one.
    TransferLeader(server: Option<String>) => Nothing, token Exists, leader true, idempotent false;
    /// The part of [`Operation::Keyring`] for one pool of the receiving server. The response is empty if the server has
    /// no such pool.
    PoolKeyring {
        /// Whether it is the WAN pool instead of the LAN pool.
        wan: bool,
        /// What to do with the keys.
        verb: KeyringVerb,
    } => Keyring(Vec<KeyringPool>), token Exists, leader false, idempotent true;
    /// Lists the datacenters.
    Datacenters => Datacenters(Vec<Text>), token Skip, leader false, idempotent true;
    /// Lists the WAN coordinates of the servers.
    DatacenterCoordinates => DatacenterCoordinates(Vec<crate::DatacenterCoordinates>),
        token Skip, leader false, idempotent true;
    /// Checks the path to a server of another datacenter.
    Probe => Role(ServerRole), token Skip, leader false, idempotent true;
    /// Returns the status of the replication of keys.
    KvReplication => KvReplication(Vec<KvReplicationStatus>),
        token Exists, leader true, idempotent true;
    /// Returns the rules of autopilot.
    AutopilotConfig => AutopilotConfig(crate::AutopilotConfig),
        token Exists, leader true, idempotent true;
    /// Returns the health of the servers.
    AutopilotHealth => AutopilotHealth(ClusterHealth), token Exists, leader true, idempotent true;
    /// Returns the budgets and the load of the lanes.
    Limits => Limits(Vec<LaneUsage>), token Exists, leader true, idempotent true;
    /// Compares the states of the servers now.
    CompareStates => StateComparison(StateComparison), token Exists, leader true, idempotent true;
    /// Asks a server to send [`Operation::ReportDigests`] to its leader.
    RequestDigests(request: DigestRequest) => Nothing, token Skip, leader false, idempotent true;
    /// Reports a server's digests to the leader that asked for them.
    ReportDigests(report: Box<DigestReport>) => Verdict(Box<RepairOrder>),
        token Skip, leader false, idempotent false;
    /// Undoes a record, or returns keys to a point.
    Revert(request: Box<RevertRequest>) => Reverted(Box<Result<Reverted, Refusal>>),
        token Exists, leader true, idempotent false;
    /// Like [`Operation::Revert`], for the requests that it can't express.
    Undo(request: Box<UndoRequest>) => Reverted(Box<Result<Reverted, Refusal>>),
        token Exists, leader true, idempotent false;
    /// Tells the leader what the snapshot agent has stored.
    ReportArchives(positions: Vec<ArchivePosition>) => Nothing,
        token Management, leader true, idempotent true;
    /// Asks the cluster's certificate authority.
    Trust(request: Box<TrustRequest>) => Trust(Box<TrustResponse>),
        token if request.is_open() { Skip } else { Management },
        leader **request != TrustRequest::Roots,
        idempotent request.is_idempotent();
    /// Exchanges a bearer token.
    Login(login: Box<crate::Login>) => Token(Arc<Token>), token Skip, leader true, idempotent false;
    /// Deletes the caller's token, which a login has made.
    Logout => Nothing, token Skip, leader true, idempotent false;
    /// Asks about backups, or configures them.
    Backup(request: Box<crate::backup::Request>) => Backup(Box<crate::backup::Response>),
        token if request.operator_access().is_some() { Exists } else { Management },
        leader true,
        idempotent !matches!(**request, crate::backup::Request::Configure(_));
    /// Reports the results of an agent's external checks, and returns how its share of them has changed.
    RunExternalChecks(heartbeat: Box<crate::external::Heartbeat>)
        => ShareUpdate(crate::external::ShareUpdate), token Exists, leader true, idempotent false;
    /// Lists the external checks that nothing runs.
    UnattendedChecks => UnattendedChecks(crate::external::UnattendedChecks),
        token Exists, leader true, idempotent true;
    /// Returns where a takeover stands: as the leader confirms it, or else as the receiving server knows it.
    Takeover => Takeover(Box<crate::takeover::Status>), token Exists, leader false, idempotent true;
    /// Returns where the upgrade stands.
    Upgrade => Upgrade(Box<crate::upgrade::Status>), token Exists, leader true, idempotent true;
    /// Returns how full the cluster is.
    Capacity => Capacity(Box<crate::capacity::Capacity>), token Exists, leader true, idempotent true;
    /// Counts the requests of all servers for some seconds.
    Top(request: top::Request) => Top(Box<top::Sample>),
        token Exists, leader false, idempotent true;
    /// Returns what the receiving server knows of recoveries.
    RecoveryStatus => RecoveryStatus(Box<crate::trust::RecoveryStatus>),
        token Exists, leader false, idempotent true;
    /// Acknowledges all recoveries, and returns those that were not acknowledged before.
    AcknowledgeRecoveries => Recoveries(Vec<crate::trust::RecoveryRecord>),
        token Exists, leader true, idempotent false;
}

/// The response to an [`Operation`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum OperationResponse {
    /// The operation succeeded; there is no result.
    Nothing,
    /// The leader and the voters.
    Peers(crate::Peers),
    /// The Raft configuration.
    RaftConfiguration(crate::RaftConfiguration),
    /// The responses of the members, by gossip pool.
    Keyring(Vec<KeyringPool>),
    /// The permissions of a token.
    Policy(Box<ResolvedToken>),
    /// The version of the ACLs.
    AclVersion(Box<crate::AclVersion>),
    /// The status of ACL replication.
    AclReplication(Box<AclReplicationStatus>),
    /// The id of the event that was sent.
    Fired(Uuid),
    /// The renewed session; `None` if it doesn't exist.
    Session(Option<Arc<Session>>),
    /// The server's own datacenter, followed by the others, nearest first.
    Datacenters(Vec<Text>),
    /// The WAN coordinates of the servers, sorted by datacenter.
    DatacenterCoordinates(Vec<crate::DatacenterCoordinates>),
    /// The role of the server that responds.
    Role(ServerRole),
    /// The status of each replication of keys.
    KvReplication(Vec<KvReplicationStatus>),
    /// The rules of autopilot.
    AutopilotConfig(crate::AutopilotConfig),
    /// The health of the servers.
    AutopilotHealth(ClusterHealth),
    /// The lanes, by priority.
    Limits(Vec<LaneUsage>),
    /// The result of a comparison of the servers' states.
    StateComparison(StateComparison),
    /// What the comparison means for the server that has reported.
    Verdict(Box<RepairOrder>),
    /// The outcome of an undo or a revert.
    Reverted(Box<Result<Reverted, Refusal>>),
    /// The response of the certificate authority.
    Trust(Box<TrustResponse>),
    /// The token of a login.
    Token(Arc<Token>),
    /// The response to a request about backups.
    Backup(Box<crate::backup::Response>),
    /// The changes of an agent's share of the external checks.
    ShareUpdate(crate::external::ShareUpdate),
    /// The external checks that nothing runs.
    UnattendedChecks(crate::external::UnattendedChecks),
    /// Where a takeover stands.
    Takeover(Box<crate::takeover::Status>),
    /// Where an upgrade stands.
    Upgrade(Box<crate::upgrade::Status>),
    /// How full the cluster is.
    Capacity(Box<crate::capacity::Capacity>),
    /// Who loads the servers.
    Top(Box<top::Sample>),
    /// What a server knows of recoveries.
    RecoveryStatus(Box<crate::trust::RecoveryStatus>),
    /// The recoveries that were acknowledged.
    Recoveries(Vec<crate::trust::RecoveryRecord>),
}
