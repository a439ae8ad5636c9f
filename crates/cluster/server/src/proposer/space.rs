//! Refuses writes that the disks of the servers have no space for, or whose files have vanished.

use consensus::{Consensus, Space};
use model::history::HistoryOp;
use model::{AclOp, CatalogVerb, Command, Error, KvOp, KvVerb, TxnOp};

/// Fails with the cause unless a majority of the servers can store the command.
pub(crate) fn require(consensus: &Consensus, needed: Space) -> Result<(), Error> {
    consensus.require_space(needed).map_err(|error| {
        if let Some(cause) = consensus.lost_files() {
            return Error::Unavailable(format!(
                "this server stores no writes: {cause}; save a snapshot and keep the server running (see consul doctor); \
                 nothing was changed"
            ));
        }
        let remedy = match consensus.require_space(Space::Short) {
            Ok(()) => "free space or delete data",
            Err(_) => "free space",
        };
        Error::Unavailable(format!(
            "{error}: the disk is full; {remedy} (see consul doctor); nothing was changed"
        ))
    })
}

/// Returns the space that a command needs. Those that only remove data may use the reserve.
pub(crate) fn needed_by(command: &Command) -> Space {
    let may_use_reserve = match command {
        Command::KeepUnchanged(command) => return needed_by(command),
        Command::Kv(op) => !stores_key(op),
        Command::Txn(ops) => !ops.iter().any(stores_key),
        Command::CatalogTxn(ops) => !ops.iter().any(|op| match op {
            TxnOp::Kv(op) => stores_key(op),
            TxnOp::Catalog(verb, _) => CatalogVerb::is_set(*verb),
        }),
        Command::Acl(op) => matches!(
            **op,
            AclOp::TokenDelete(_)
                | AclOp::TokensExpire { .. }
                | AclOp::PolicyDelete(_)
                | AclOp::RoleDelete(_) | AclOp::AuthMethodDelete(_) | AclOp::BindingRuleDelete(_)
        ),
        // Disabling and purging free space, and a backup needs its new timeline.
        Command::History(op) => match &**op {
            HistoryOp::Configure(_) | HistoryOp::Purge(_) | HistoryOp::Recover(_) | HistoryOp::ForgetRestores(_) | HistoryOp::Acknowledge(_)
            | HistoryOp::ForgetRestore(_) | HistoryOp::SetBackup(_) | HistoryOp::Exported(_) => true,
 HistoryOp::UndoRestore(_) => false,
            HistoryOp::Revert(revert) => revert.rows.iter().all(|row| row.image.is_none()),
        },
        Command::Deregister(_)
        | Command::SessionDestroy(_)
        | Command::SessionExpire { .. }
        | Command::LockDelaysBegin(_)
        | Command::AclDelete(_)
        | Command::QueryDelete(_)
        | Command::TombstoneReap(_)
        // A revocation must work, and a new server may replace a full one.
        | Command::Trust(_)
        // A backup matters most when the disks are about to fail.
        | Command::BackupSet(_) | Command::BackupRows(_)
        // The way back to the former servers must stay open.
        | Command::Takeover(_)
        | Command::FinishUpgrade(_)
        // It also aborts a restore, which prevents checkpoints while it is open.
        | Command::RestoreCommit(_) => true,
        Command::Register(_)
        | Command::SessionCreate(_)
        | Command::AclSet(_)
        | Command::AclReplicate(_)
        | Command::QuerySet(_)
        | Command::Coordinates(_)
        | Command::RestoreBegin(_)
        | Command::RestoreChunk(_)
        | Command::KvReplication(_)
        | Command::AutopilotSet(_)
        | Command::LimitsSet(_) => false,
    };
    if may_use_reserve { Space::Short } else { Space::Ample }
}

/// Returns whether the operation stores a value. A deletion may carry one, too, which its log entry would keep.
fn stores_key(op: &KvOp) -> bool {
    !op.value.is_empty()
        || matches!(op.verb, KvVerb::Set | KvVerb::Cas(_) | KvVerb::Lock(_) | KvVerb::Unlock(_))
}
