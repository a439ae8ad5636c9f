//! Sorts commands by their claim to the last room of a cluster.

use model::history::HistoryOp;
use model::{
    AclOp, CatalogRow, Check, Command, KvGet, KvOp, KvVerb, Registration, StateLookup as _, TxnOp,
};
use state::{Read as _, View, WatchSet};

/// How the capacity and the reserve of the disks apply to a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// It may grow the state as far as its writer's shares reach.
    Ordinary,
    /// It only deletes, so the capacity never refuses it.
    Removal,
    /// The cluster needs it to run, and no application decides how often. Nothing refuses it while the disks store anything.
    Vital,
    /// It brings back or copies data that was admitted before, so it may fill the whole capacity.
    Copy,
    /// The capacity doesn't apply to it, but it needs disks with their whole reserve.
    Bulk,
}

impl Class {
    /// Returns the class of a command of a client, or of the leader's own duties.
    pub(super) fn of(command: &Command, is_duty: bool) -> Self {
        let ordinary = if is_duty { Self::Vital } else { Self::Ordinary };
        let ordinary_if = |stores: bool| if stores { ordinary } else { Self::Removal };
        match command {
            Command::KeepUnchanged(command) => Self::of(command, is_duty),
            Command::Kv(op) => ordinary_if(stores_key(op)),
            Command::Txn(ops) => ordinary_if(ops.iter().any(stores_key)),
            Command::CatalogTxn(ops) => ordinary_if(ops.iter().any(|op| match op {
                TxnOp::Kv(op) => stores_key(op),
                TxnOp::Catalog(verb, _) => verb.is_set(),
            })),
            Command::Acl(op) => ordinary_if(!matches!(
                **op,
                AclOp::TokenDelete(_)
                    | AclOp::TokensExpire { .. }
                    | AclOp::PolicyDelete(_)
                    | AclOp::RoleDelete(_)
                    | AclOp::AuthMethodDelete(_)
                    | AclOp::BindingRuleDelete(_)
            )),
            Command::Register(_)
            | Command::SessionCreate(_)
            | Command::AclSet(_)
            | Command::QuerySet(_)
            | Command::AutopilotSet(_)
            | Command::LimitsSet(_) => ordinary,
            // An application in the source decides how much there is to copy.
            Command::KvReplication(_) => Self::Ordinary,
            Command::AclReplicate(_) => Self::Copy,
            Command::Deregister(_)
            | Command::SessionDestroy(_)
            | Command::AclDelete(_)
            | Command::QueryDelete(_) => Self::Removal,
            Command::History(op) => match &**op {
                // Disabling and purging free space, and a backup needs its new timeline.
                HistoryOp::Configure(_)
                | HistoryOp::Purge(_)
                | HistoryOp::Recover(_)
                | HistoryOp::ForgetRestores(_)
                | HistoryOp::ForgetRestore(_)
                | HistoryOp::Acknowledge(_)
                | HistoryOp::SetBackup(_)
                | HistoryOp::Exported(_) => Self::Vital,
                HistoryOp::UndoRestore(_) => Self::Bulk,
                HistoryOp::Revert(part) if part.rows.iter().all(|row| row.image.is_none()) => Self::Vital,
                HistoryOp::Revert(_) => Self::Copy,
            },
            Command::SessionExpire { .. }
            | Command::LockDelaysBegin(_)
            | Command::TombstoneReap(_)
            // A revocation and a renewal must work, and a new server may replace a full one.
            | Command::Trust(_)
            // A backup matters most when the disks are about to fail.
            | Command::BackupSet(_)
            | Command::BackupRows(_)
            // The way back to the former servers must stay open.
            | Command::Takeover(_)
            | Command::FinishUpgrade(_)
            // It also aborts a restore, which prevents checkpoints while it is open.
            | Command::RestoreCommit(_) => Self::Vital,
            // A restore checks the memory itself, and each node has one coordinate.
            Command::RestoreBegin(_) | Command::RestoreChunk(_) | Command::Coordinates(_) => Self::Bulk,
        }
    }
}

/// Returns whether the operation stores a value. A deletion may carry one, too, which its log entry would keep.
fn stores_key(op: &KvOp) -> bool {
    !op.value.is_empty()
        || matches!(op.verb, KvVerb::Set | KvVerb::Cas(_) | KvVerb::Lock(_) | KvVerb::Unlock(_))
}

/// What a write of the reserve is for. Each has its own share, so a flood of services stops neither checks nor locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    /// New results of existing checks.
    Status,
    /// Sessions and locks.
    Lock,
    /// Changes of existing keys and queries.
    Overwrite,
    /// Nodes, services and new checks.
    Registration,
    /// Logins, and the tokens and policies with which an operator stops a writer.
    Access,
}

impl Purpose {
    /// Returns the purpose of a command; `None` if it may not use the reserve, as a new key.
    pub(super) fn of(command: &Command, view: &View) -> Option<Self> {
        match command {
            Command::KeepUnchanged(command) => Self::of(command, view),
            Command::Kv(op) => Self::of_key(op, view),
            Command::Txn(ops) => Self::of_all(ops.iter().map(|op| Self::of_key(op, view))),
            Command::CatalogTxn(ops) => {
                Self::of_all(ops.iter().map(|op| Self::of_operation(op, view)))
            }
            Command::Register(registration) => Some(Self::of_registration(registration, view)),
            Command::SessionCreate(_) => Some(Self::Lock),
            Command::QuerySet(set) if !set.create => Some(Self::Overwrite),
            Command::Acl(_) | Command::AclSet(_) | Command::AclReplicate(_) => Some(Self::Access),
            _ => None,
        }
    }

    fn of_key(op: &KvOp, view: &View) -> Option<Self> {
        // A semaphore and many elections create their key by check-and-set.
        if matches!(op.verb, KvVerb::Lock(_) | KvVerb::Unlock(_) | KvVerb::Cas(0)) {
            return Some(Self::Lock);
        }
        let stored = KvGet { key: op.key.clone() }.read(view, &mut WatchSet::disabled()).response;
        (stored.is_some() || !stores_key(op)).then_some(Self::Overwrite)
    }

    fn of_operation(op: &TxnOp, view: &View) -> Option<Self> {
        match op {
            TxnOp::Kv(op) => Self::of_key(op, view),
            TxnOp::Catalog(_, row) => match &**row {
                CatalogRow::Check(check) if has_check(view, check) => Some(Self::Status),
                CatalogRow::Check(_) | CatalogRow::Node(_) | CatalogRow::Service(..) => {
                    Some(Self::Registration)
                }
            },
        }
    }

    /// Returns the purpose of a transaction: that of its last kind of operation, if all have one.
    fn of_all(purposes: impl Iterator<Item = Option<Self>>) -> Option<Self> {
        purposes.collect::<Option<Vec<Self>>>()?.into_iter().max()
    }

    fn of_registration(registration: &Registration, view: &View) -> Self {
        let Registration { node, service, checks, .. } = registration;
        let has_service =
            service.iter().all(|service| view.service(&node.name, &service.id).is_some());
        let has_checks = !checks.is_empty() && checks.iter().all(|check| has_check(view, check));
        if has_service && has_checks { Self::Status } else { Self::Registration }
    }
}

fn has_check(view: &View, check: &Check) -> bool {
    view.check(&check.node, &check.check_id).is_some()
}
