//! Facts that are hidden where an older release ignores them.
//!
//! Until an upgrade is finished, a server writes nothing that the release before can't read. So a new fact takes a place
//! that has another meaning there. Afterwards it is a row or a field, and its hidden form is only read.
//!
//! | fact | its hidden form | written |
//! | --- | --- | --- |
//! | the mode of a registration, and whether an unchanged node is kept | the indexes of its node, in format 1 | never |
//! | the type of a check | its create index, or the name of a change, in format 1 | never |
//! | the zone of a token's expiration time, `DisableUpgradeMigration` | likewise | never |
//! | that the ACLs were bootstrapped | the name of a change in a checkpoint | until the upgrade is finished |
//! | the subject of a login | only its token's description | likewise, and for other datacenters |
//! | a barred gossip key | the row of a revoked node | likewise, and in snapshots and history, which client agents decode |
//! | the settings of the backup, for a rebuild | a key; see `server/src/backups/carrier.rs` | until the upgrade is finished |
//! | the spelling of an accessor; that a key was only replaced; where other datacenters are; what a timeline follows | none | |
//! | why the cluster has no node for an applicant | the text of an error | beside the kind, for agents before 0.6.0 |
//!
//! The readers stay for ever, because logs, checkpoints, snapshots and stores keep these forms. The writers for unfinished
//! clusters go with release 0.7.0. The destinations of backups are beside the log, in `server/src/backups/memory.rs`.

mod check_types;
mod echoed;
mod registration;
mod rows;

use model::{AclOp, Command};

pub use check_types::{HiddenType, has_standard_type};
pub use echoed::Echoed;
pub use rows::{
    hide_token, hide_trust_fields, hide_trust_row, reveal_trust_row, reveal_unenrolled,
};

/// Gives a command the form that release 0.5.0 reads.
pub fn hide(command: &mut Command) {
    match command {
        Command::Trust(change) => {
            for row in change.rows.iter_mut().filter_map(|it| it.after.as_mut()) {
                hide_trust_row(row);
                hide_trust_fields(row);
            }
        }
        Command::RestoreBegin(begin) => begin.follows.clear(),
        Command::Acl(op) => {
            if let AclOp::Login { token, .. }
            | AclOp::Bootstrap { token, .. }
            | AclOp::TokenCreate { token, .. }
            | AclOp::TokenClone { token, .. }
            | AclOp::TokenUpdate(token) = &mut **op
            {
                rows::hide_details(&mut token.details);
            }
        }
        _ => {}
    }
}

/// Gives a command from a log entry in format 1 its fields.
pub(crate) fn reveal_format_1(command: &mut Command) {
    registration::reveal(command);
    echoed::reveal(command);
}
