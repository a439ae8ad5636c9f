//! Format 1: what releases 0.0.0 to 0.3.2 send and store.
//!
//! A struct is an array and an error has one of a few kinds, so those releases can't skip a field or a kind. They hid
//! later facts in places that their predecessors ignore. These modules translate between such places and real fields:
//!
//! | fact | where format 1 has it |
//! | --- | --- |
//! | the mode of a registration, and whether an unchanged node is kept | in the indexes of its node |
//! | the type of a check | in its create index; in a checkpoint, in the name of a change |
//! | the zone of a token's expiration time, `DisableUpgradeMigration` | likewise |
//! | overload, limits, servers that are too old, disabled ACLs | in the text of an error |
//! | the warnings of a restore | among the skipped records |
//! | the sender's level | in the hop |
//!
//! The bytes of this format never change; `recorded/format1.txt` has one of each message.

pub(crate) mod call;
mod check_types;
pub(crate) mod echoed;
pub(crate) mod errors;
pub(crate) mod registration;
mod requests;
mod responses;
pub(crate) mod restore;

pub use check_types::{HiddenType, hides_type};
pub use echoed::Echoed;
pub use errors::Limit;
pub use registration::adapt_registration;
pub use responses::{reduce, reduce_acl_objects, reduce_token};
