//! What sessions share in both forms. A snapshot has one list of their checks, and the RPC has three.

use model::Text;

use crate::table::{Layout, table};

/// The check of a service. Its namespace is ignored.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ServiceCheck {
    /// The id of the check.
    pub id: Text,
}

table! {
    |check: ServiceCheck, input| Layout::Sorted(&[]);
    "ID" = id;
}
