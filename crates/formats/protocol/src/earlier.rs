//! Readers of the forms in which earlier releases have stored facts that the release before them lacked.
//!
//! Such a fact took a place that had another meaning there. Logs and checkpoints keep these forms, and nothing writes them.
//!
//! | fact | its place |
//! | --- | --- |
//! | the mode of a registration, and whether an unchanged node is kept | the indexes of its node, in format 1 |
//! | the type of a check | its create index, or the name of a change, in format 1 |
//! | the zone of a token's expiration time, `DisableUpgradeMigration` | likewise |
//! | that the ACLs were bootstrapped | the name of a change in a checkpoint |

mod check_types;
mod echoed;
mod registration;

use model::Command;

pub use check_types::{HiddenType, has_standard_type};
pub use echoed::Echoed;

/// Gives a command from a log entry in format 1 its fields.
pub(crate) fn reveal_format_1(command: &mut Command) {
    registration::reveal(command);
    echoed::reveal(command);
}
