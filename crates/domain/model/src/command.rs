//! Commands: the changes of the replicated state.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::history::{HistoryOp, Refusal, Restored, Reverted, Stamp};
use crate::{
    AclOp, AclReplicate, AclToken, AclWritten, AutopilotSet, CONSUL, CatalogTxnOutcome,
    Deregistration, Error, Index, KvOp, KvReplicationOp, KvVerb, Lane, NodeCoordinate, QuerySet,
    Registration, RestoreBegin, RestoreChunk, RestoreCommit, Session, Text, TokenCheck, TokenId,
    TxnOp, TxnOutcome,
};

/// Declares [`Command`] from a table.
///
/// A row has the variant and the results of `token_check` and `lane`. These are expressions, which may use the payload.
macro_rules! commands {
    ($(
        $(#[$meta:meta])*
        $name:ident $(($payload:ident: $type:ty))? $({ $($fields:tt)* })?,
        token $token:expr, lane $lane:expr;
    )*) => {
        /// A change of the replicated state. The variant's name is its tag in the log and must never change.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
        pub enum Command { $($(#[$meta])* $name $(($type))? $({ $($fields)* })?,)* }

        #[allow(unused_variables, reason = "few rows depend on their payload")]
        impl Command {
            /// Returns the name for log lines.
            pub fn name(&self) -> &'static str {
                if let Self::KeepUnchanged(command) = self {
                    return command.name();
                }
                match self { $(Self::$name { .. } => stringify!($name),)* }
            }

            /// Returns how the sender's token is checked before the command is proposed.
            pub fn token_check(&self) -> TokenCheck {
                use TokenCheck::*;
                match self { $(Self::$name { $(0: $payload,)? .. } => $token,)* }
            }

            /// Returns the lane of a client's command.
            pub fn lane(&self) -> Lane {
                use Lane::*;
                match self { $(Self::$name { $(0: $payload,)? .. } => $lane,)* }
            }
        }
    };
}

commands! {
    /// Registers a node, a service and checks. Returns [`CommandResponse::Nothing`].
    Register(it: Box<Registration>), token registration_check(it), lane Lane::of_registration(it);
    /// Deregisters a node, a service or a check. Returns [`CommandResponse::Nothing`].
    Deregister(it: Deregistration), token ExistsIfVersion8, lane Catalog;
    /// Executes one operation on a key. Returns [`CommandResponse::Applied`].
    Kv(op: KvOp), token Exists, lane Lane::of_key(op);
    /// Executes several operations on keys atomically. Returns [`CommandResponse::Txn`].
    Txn(ops: Vec<KvOp>), token Exists, lane Lane::of_keys(ops);
    /// Executes operations on the catalog and on keys atomically. Returns [`CommandResponse::CatalogTxn`].
    CatalogTxn(ops: Vec<TxnOp>), token Exists, lane Lane::of_operations(ops);
    /// Creates a session. Returns [`CommandResponse::Id`].
    SessionCreate(session: Box<Session>), token ExistsIfVersion8, lane Sessions;
    /// Destroys a session. Returns [`CommandResponse::Nothing`], even if there is no such session.
    SessionDestroy(id: Uuid), token ExistsIfVersion8, lane Sessions;
    /// Creates or replaces an ACL token. Returns [`CommandResponse::Id`].
    AclSet(token: Box<AclToken>), token Management, lane Catalog;
    /// Deletes an ACL token. Returns [`CommandResponse::Nothing`], even if there is no such token.
    AclDelete(id: TokenId), token Management, lane Catalog;
    /// Changes the replica of the ACL datacenter's tokens. Returns [`CommandResponse::Nothing`].
    AclReplicate(changes: AclReplicate), token Management, lane Consensus;
    /// Creates or replaces a prepared query. Returns [`CommandResponse::Id`].
    QuerySet(set: Box<QuerySet>), token Exists, lane Catalog;
    /// Deletes a prepared query. Returns [`CommandResponse::Nothing`].
    QueryDelete(id: Uuid), token Exists, lane Catalog;
    /// Updates the network coordinates of nodes. Returns [`CommandResponse::Nothing`].
    Coordinates(coordinates: Vec<NodeCoordinate>), token Skip, lane Health;
    /// Destroys a session whose TTL has expired. Has no effect in another term of the log. Returns
    /// [`CommandResponse::Nothing`], even if there is no such session.
    SessionExpire {
        /// The session's id.
        id: Uuid,
        /// The term of the leader whose timer has expired. The leader of a later term has timers of its own.
        term: u64,
    }, token Skip, lane Consensus;
    /// Starts the lock-delay of the keys that sessions have lost up to this log index. Returns
    /// [`CommandResponse::Nothing`].
    LockDelaysBegin(log_index: u64), token Skip, lane Consensus;
    /// Removes the tombstones of deletions up to this index. Returns [`CommandResponse::Nothing`].
    TombstoneReap(index: Index), token Skip, lane Consensus;
    /// Starts a restore. Returns [`CommandResponse::Nothing`].
    RestoreBegin(begin: RestoreBegin), token Management, lane Consensus;
    /// Adds a chunk of records to a restore. Returns [`CommandResponse::Nothing`].
    RestoreChunk(chunk: RestoreChunk), token Management, lane Consensus;
    /// Makes the restored state the current one. Returns [`CommandResponse::Restored`], or nothing if it is exact.
    RestoreCommit(commit: RestoreCommit), token Management, lane Consensus;
    /// Changes the keys that are copied from another datacenter. Returns [`CommandResponse::Applied`].
    KvReplication(op: KvReplicationOp), token Exists, lane Keys;
    /// Changes a token, policy or role. Returns [`CommandResponse::Acl`], or nothing for a deletion.
    Acl(op: Box<AclOp>), token if op.is_bootstrap() { Skip } else { Management }, lane Catalog;
    /// Replaces the rules of autopilot. Returns [`CommandResponse::Applied`].
    AutopilotSet(set: Box<AutopilotSet>), token Exists, lane Consensus;
    /// Sets the budgets of these lanes in writes per second; 0 for none. Returns [`CommandResponse::Nothing`].
    LimitsSet(budgets: Vec<(Lane, u64)>), token Exists, lane Consensus;
    /// Executes a command, and leaves each key, node, service and check that it would write unchanged as it is, with its
    /// modify index. Returns what that command returns.
    ///
    /// Only the leader creates it, around a client's write.
    KeepUnchanged(command: Box<Self>), token command.token_check(), lane command.lane();
    /// Configures or purges history, or writes earlier versions of objects.
    History(op: Box<HistoryOp>),
        token Management, lane if matches!(**op, HistoryOp::Revert(_)) { Keys } else { Consensus };
    /// Changes the table of the authority. Only the leader proposes it. Returns [`CommandResponse::Applied`].
    Trust(change: Box<crate::trust::TrustChange>), token Management, lane Consensus;
    /// Replaces the settings of the servers' backup. Only the leader proposes it. Returns [`CommandResponse::Nothing`].
    BackupSet(settings: Box<crate::backup::Settings>), token Management, lane Consensus;
    /// Replaces the entry of a takeover by check-and-set. Returns [`CommandResponse::Applied`].
    Takeover(change: Box<crate::takeover::Change>), token Management, lane Consensus;
    /// Finishes the upgrade to this release. Returns [`CommandResponse::Nothing`].
    FinishUpgrade(finish: crate::upgrade::Finish), token Exists, lane Consensus;
    /// Replaces what is recorded of the backups' destinations. Only the leader proposes it. Returns [`CommandResponse::Nothing`].
    BackupRows(rows: Box<crate::backup::Rows>), token Management, lane Consensus;
}

/// Before version 8 of the ACL rules, everyone may register nodes and checks, even with an unknown token.
fn registration_check(registration: &Registration) -> TokenCheck {
    match &registration.service {
        Some(service) if service.name != CONSUL => TokenCheck::Exists,
        _ => TokenCheck::ExistsIfVersion8,
    }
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
    /// What a restore has done to a cluster with data.
    Restored(Box<Restored>),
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
            Self::Restored(restored) => f.debug_tuple("Restored").field(restored).finish(),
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
