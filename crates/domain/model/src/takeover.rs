//! Where a cluster stands in a takeover of HashiCorp's servers, or on the way back.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::history::HistoryOp;
use crate::{Command, Error, Index};

/// The size of the largest plan, in bytes.
pub const PLAN_MAX: usize = 256 << 10;

/// What a cluster does for its clients. A cluster without an [`Entry`] is serving.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// It waits for the state of HashiCorp's servers, and refuses reads and writes.
    Awaiting,
    /// It answers reads, and acknowledges writes.
    #[default]
    Serving,
    /// Its state goes back to HashiCorp's servers, so it refuses writes.
    HandedBack,
}

impl Phase {
    /// All phases, in the order of a takeover and its way back.
    pub const ALL: [Self; 3] = [Self::Awaiting, Self::Serving, Self::HandedBack];

    /// Returns the name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Awaiting => "awaiting",
            Self::Serving => "serving",
            Self::HandedBack => "handed-back",
        }
    }

    /// Returns what the phase means, as the predicate of a sentence about the cluster.
    pub fn description(self) -> &'static str {
        match self {
            Self::Awaiting => "awaits a takeover, and answers no read or write",
            Self::Serving => "is serving",
            Self::HandedBack => "has handed its state back, and takes no write",
        }
    }

    /// Returns whether a command has an effect in this phase. All servers decide that when they apply it.
    pub fn applies(self, command: &Command) -> bool {
        match command {
            // These belong to the servers, and are not part of the state that moves.
            Command::Takeover(_)
            | Command::Trust(_)
            | Command::BackupSet(_) | Command::BackupRows(_)
            | Command::LimitsSet(_)
            | Command::FinishUpgrade(_)
            | Command::Coordinates(_)
            | Command::LockDelaysBegin(_)
            | Command::TombstoneReap(_)
            // A change of the phase ends an open restore, so only its beginning is refused.
            | Command::RestoreChunk(_) | Command::RestoreCommit(_) => true,
            Command::RestoreBegin(begin) => {
                self == Self::Serving || (self == Self::Awaiting && begin.part.is_none())
            }
            Command::History(op) => self == Self::Serving || !matches!(**op, HistoryOp::Revert(_) | HistoryOp::UndoRestore(_)),
            // The leader creates the built-in tokens, and the rules of autopilot move apart from the snapshot.
            Command::Acl(_) | Command::AclSet(_) | Command::AutopilotSet(_) => {
                self != Self::HandedBack
            }
            Command::Register(_)
            | Command::Deregister(_)
            | Command::Kv(_)
            | Command::Txn(_)
            | Command::CatalogTxn(_)
            | Command::SessionCreate(_)
            | Command::SessionDestroy(_)
            | Command::SessionExpire { .. }
            | Command::AclDelete(_)
            | Command::AclReplicate(_)
            | Command::QuerySet(_)
            | Command::QueryDelete(_)
            | Command::KvReplication(_)
            | Command::KeepUnchanged(_) => self == Self::Serving,
        }
    }

    /// Returns whether a client may send a command in this phase. Of the tokens, it may only create the first one.
    pub fn accepts(self, command: &Command) -> bool {
        let writes_acls = match command {
            Command::Acl(op) => !op.is_bootstrap(),
            other => matches!(other, Command::AclSet(_)),
        };
        self == Self::Serving || (!writes_acls && self.applies(command))
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The record of a takeover in the replicated state. Snapshots omit it, and restores keep it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The phase.
    pub phase: Phase,
    /// The index of the last snapshot that was restored while the cluster awaited this takeover.
    pub restored: Option<Index>,
    /// The plan of `consul migrate`, as JSON that the servers don't interpret.
    pub plan: String,
    /// The index of its last change, which such a restore is too; 0 if the log has no entry.
    pub modify_index: Index,
}

/// A check-and-set of the [`Entry`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The new phase.
    pub phase: Phase,
    /// The new plan.
    pub plan: String,
    /// The [`Entry::modify_index`] that the sender has read.
    pub cas: Index,
}

impl Change {
    /// Checks the size of the plan.
    ///
    /// # Errors
    /// [`Error::Invalid`] if it exceeds [`PLAN_MAX`].
    pub fn validate(&self) -> Result<(), Error> {
        let size = self.plan.len();
        if size > PLAN_MAX {
            return Err(Error::Invalid(format!(
                "the plan of the takeover has {size} bytes; the limit is {PLAN_MAX}"
            )));
        }
        Ok(())
    }
}

/// What a server knows about the takeover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The entry.
    pub entry: Entry,
    /// Whether a leader has confirmed the entry. If not, it is this server's copy, which may be old.
    pub is_confirmed: bool,
    /// Whether this server or its leader has answered a client agent since it started, and since an entry says "serving".
    pub has_served_clients: bool,
}
