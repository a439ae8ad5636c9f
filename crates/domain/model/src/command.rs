//! Commands: the changes of the replicated state.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::history::{HistoryOp, Refusal, Reverted, Stamp};
use crate::{
    AclOp, AclReplicate, AclToken, AclWritten, AutopilotSet, CONSUL, CatalogTxnOutcome,
    Deregistration, Error, Index, KvOp, KvReplicationOp, KvVerb, Lane, NodeCoordinate, QuerySet,
    Registration, RestoreBegin, RestoreChunk, RestoreCommit, Session, Text, TokenCheck, TokenId,
    TxnOp, TxnOutcome,
};

/// A change of the replicated state. The variant's name is its tag in the log and must never change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Registers a node, a service and checks. Returns [`CommandResponse::Nothing`].
    Register(Box<Registration>),
    /// Deregisters a node, a service or a check. Returns [`CommandResponse::Nothing`].
    Deregister(Deregistration),
    /// Executes one operation on a key. Returns [`CommandResponse::Applied`].
    Kv(KvOp),
    /// Executes several operations on keys atomically. Returns [`CommandResponse::Txn`].
    Txn(Vec<KvOp>),
    /// Executes operations on the catalog and on keys atomically. Returns [`CommandResponse::CatalogTxn`].
    CatalogTxn(Vec<TxnOp>),
    /// Creates a session. Returns [`CommandResponse::Id`].
    SessionCreate(Box<Session>),
    /// Destroys a session. Returns [`CommandResponse::Nothing`], even if there is no such session.
    SessionDestroy(Uuid),
    /// Creates or replaces an ACL token. Returns [`CommandResponse::Id`].
    AclSet(Box<AclToken>),
    /// Deletes an ACL token. Returns [`CommandResponse::Nothing`], even if there is no such token.
    AclDelete(TokenId),
    /// Changes the replica of the ACL datacenter's tokens. Returns [`CommandResponse::Nothing`].
    AclReplicate(AclReplicate),
    /// Creates or replaces a prepared query. Returns [`CommandResponse::Id`].
    QuerySet(Box<QuerySet>),
    /// Deletes a prepared query. Returns [`CommandResponse::Nothing`].
    QueryDelete(Uuid),
    /// Updates the network coordinates of nodes. Returns [`CommandResponse::Nothing`].
    Coordinates(Vec<NodeCoordinate>),
    /// Destroys a session whose TTL has expired. Has no effect in another term of the log. Returns
    /// [`CommandResponse::Nothing`], even if there is no such session.
    SessionExpire {
        /// The session's id.
        id: Uuid,
        /// The term of the leader whose timer has expired. The leader of a later term has timers of its own.
        term: u64,
    },
    /// Starts the lock-delay of the keys that sessions have lost up to this log index. Returns
    /// [`CommandResponse::Nothing`].
    LockDelaysBegin(u64),
    /// Removes the tombstones of deletions up to this index. Returns [`CommandResponse::Nothing`].
    TombstoneReap(Index),
    /// Starts a restore. Returns [`CommandResponse::Nothing`].
    RestoreBegin(RestoreBegin),
    /// Adds a chunk of records to a restore. Returns [`CommandResponse::Nothing`].
    RestoreChunk(RestoreChunk),
    /// Makes the restored state the current one. Returns [`CommandResponse::Nothing`].
    RestoreCommit(RestoreCommit),
    /// Changes the keys that are copied from another datacenter. Returns [`CommandResponse::Applied`].
    KvReplication(KvReplicationOp),
    /// Changes a token, policy or role. Returns [`CommandResponse::Acl`], or nothing for a deletion.
    Acl(Box<AclOp>),
    /// Replaces the rules of autopilot. Returns [`CommandResponse::Applied`].
    AutopilotSet(Box<AutopilotSet>),
    /// Sets the budgets of these lanes in writes per second; 0 for none. Returns [`CommandResponse::Nothing`].
    LimitsSet(Vec<(Lane, u64)>),
    /// Executes a command, and leaves each key, node, service and check that it would write unchanged as it is, with its
    /// modify index. Returns what that command returns.
    ///
    /// Only the leader creates it, for a sender with [`crate::BehaviorChange::UnchangedWrites`].
    KeepUnchanged(Box<Self>),
    /// Configures or purges history, or writes earlier versions of objects.
    History(Box<HistoryOp>),
    /// Changes the table of the authority. Only the leader proposes it. Returns [`CommandResponse::Applied`].
    Trust(Box<crate::trust::TrustChange>),
}

impl Command {
    /// Returns whether [`Self::KeepUnchanged`] can alter its effect.
    pub fn may_repeat_rows(&self) -> bool {
        let repeats_key =
            |op: &KvOp| matches!(op.verb, KvVerb::Set | KvVerb::Cas(_) | KvVerb::Lock(_));
        match self {
            Self::Kv(op) => repeats_key(op),
            Self::Txn(ops) => ops.iter().any(repeats_key),
            Self::CatalogTxn(ops) => ops.iter().any(|op| match op {
                TxnOp::Kv(op) => repeats_key(op),
                TxnOp::Catalog(verb, _) => verb.is_set(),
            }),
            // A registration keeps an unchanged node by itself.
            Self::Register(it) => it.service.is_some() || !it.checks.is_empty(),
            _ => false,
        }
    }

    /// Returns the command inside of [`Self::KeepUnchanged`], and any other as it is.
    pub fn inner_mut(&mut self) -> &mut Self {
        match self {
            Self::KeepUnchanged(command) => command,
            command => command,
        }
    }

    /// Returns how the sender's token is checked before the command is proposed.
    pub fn token_check(&self) -> TokenCheck {
        match self {
            Self::KeepUnchanged(command) => command.token_check(),
            Self::Acl(op) if op.is_bootstrap() => TokenCheck::Skip,
            Self::Acl(_)
            | Self::AclSet(_)
            | Self::AclDelete(_)
            | Self::AclReplicate(_)
            | Self::History(_)
            | Self::Trust(_)
            | Self::RestoreBegin(_)
            | Self::RestoreChunk(_)
            | Self::RestoreCommit(_) => TokenCheck::Management,
            // Before version 8 of the ACL rules, everyone may register nodes and checks, even with an unknown token.
            Self::Register(registration)
                if (registration.service.as_ref()).is_none_or(|service| service.name == CONSUL) =>
            {
                TokenCheck::ExistsIfVersion8
            }
            Self::Register(_)
            | Self::Kv(_)
            | Self::Txn(_)
            | Self::CatalogTxn(_)
            | Self::KvReplication(_)
            | Self::AutopilotSet(_)
            | Self::LimitsSet(_)
            | Self::QuerySet(_)
            | Self::QueryDelete(_) => TokenCheck::Exists,
            Self::Deregister(_) | Self::SessionCreate(_) | Self::SessionDestroy(_) => {
                TokenCheck::ExistsIfVersion8
            }
            Self::SessionExpire { .. }
            | Self::LockDelaysBegin(_)
            | Self::Coordinates(_)
            | Self::TombstoneReap(_) => TokenCheck::Skip,
        }
    }
}

/// An entry of the replicated log: a command and its time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LogEntry {
    /// The log's clock when the leader accepted the command, in milliseconds.
    ///
    /// The clock started from a wall clock. Each leader continues it with its monotonic clock from the last entry's time,
    /// so a jump of a wall clock never widens the time between two entries.
    /// The store uses the highest time seen so far, so time never goes backwards in the log.
    pub at_ms: u64,
    /// The command to apply.
    pub command: Command,
    /// The author and the wall-clock time, while history is enabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
}

impl LogEntry {
    /// Creates an entry without a stamp.
    pub fn new(at_ms: u64, command: Command) -> Self {
        Self { at_ms, command, stamp: None }
    }
}

/// The response to a [`Command`].
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub enum CommandResponse {
    /// The command was applied; there is no result.
    Nothing,
    /// Whether the operation's condition held, so that it was applied.
    Applied(bool),
    /// The id of the object that was written.
    Id(Text),
    /// The outcome of the transaction.
    Txn(TxnOutcome),
    /// The token, policy or role that was written.
    Acl(AclWritten),
    /// The outcome of the transaction on the catalog.
    CatalogTxn(CatalogTxnOutcome),
    /// The outcome of an undo or a revert.
    Reverted(Box<Result<Reverted, Refusal>>),
}

impl std::fmt::Debug for CommandResponse {
    /// Omits the id, which may be that of a token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Nothing => f.write_str("Nothing"),
            Self::Acl(written) => f.debug_tuple("Acl").field(written).finish(),
            Self::Applied(done) => f.debug_tuple("Applied").field(done).finish(),
            Self::Id(_) => f.debug_tuple("Id").finish_non_exhaustive(),
            Self::CatalogTxn(outcome) => f.debug_tuple("CatalogTxn").field(outcome).finish(),
            Self::Reverted(outcome) => f.debug_tuple("Reverted").field(outcome).finish(),
            Self::Txn(outcome) => f.debug_tuple("Txn").field(outcome).finish(),
        }
    }
}

/// The result of applying a command.
pub type ApplyResult = Result<CommandResponse, Error>;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AclInfo, PreparedQuery, ReadRequest};

    #[test]
    fn debug_output_hides_secrets() {
        let secret = Text::from("s3cret");
        let token = AclToken { id: secret.clone(), ..AclToken::default() };
        let query = PreparedQuery { token: secret.clone(), ..PreparedQuery::default() };
        let info = AclInfo { id: secret.clone() };
        for output in [
            format!("{:?}", Command::AclSet(Box::new(token))),
            format!("{:?}", Command::AclDelete(TokenId(secret.clone()))),
            format!("{:?}", ReadRequest::from(info)),
            format!("{:?}", CommandResponse::Id(secret)),
            format!("{query:?}"),
        ] {
            assert!(!output.contains("s3cret"), "{output}");
        }
    }
}
