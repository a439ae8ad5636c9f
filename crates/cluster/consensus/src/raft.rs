//! Adapters for the Raft library (openraft): its type parameters, storage, network, and the encoding of its messages.

pub(crate) mod batching;
pub(crate) mod codec;
pub(crate) mod failures;
pub(crate) mod link;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod notices;
pub(crate) mod runtime;
pub(crate) mod storage;
pub(crate) mod watch;

#[cfg(all(test, feature = "sim"))]
mod tests;

use std::fmt;

use bytes::Bytes;

use crate::log::EntryId;
use crate::machine::ApplyResponse;
use crate::peer::NodeId;

openraft::declare_raft_types!(
    /// Type parameters of the Raft library.
    pub(crate) Types:
        D = Command,
        R = CommandResponse,
        NodeId = NodeId,
        Node = Node,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, NodeId>,
        AsyncRuntime = runtime::SeededRuntime,
);

pub(crate) type LogId = openraft::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::alias::VoteOf<Types>;
pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type Membership = openraft::Membership<NodeId, Node>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = openraft::alias::SnapshotOf<Types, machine::CheckpointFile>;
pub(crate) type Raft = openraft::Raft<Types, machine::Machine>;

/// A proposed command. The library prints only its length.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Command(pub(crate) Bytes);

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// Response of the state machine to a command.
pub(crate) struct CommandResponse(pub(crate) ApplyResponse);

/// Address and name of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) address: String,
    pub(crate) name: String,
}

pub(crate) fn to_log_id(id: EntryId) -> LogId {
    LogId { leader_id: id.term.into(), index: id.index }
}

pub(crate) fn from_log_id(id: LogId) -> EntryId {
    EntryId { term: id.leader_id.term, index: id.index }
}
