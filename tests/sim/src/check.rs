//! The properties that every history must satisfy under any fault.
//!
//! [`check`] verifies the key/value properties. The other scenarios use [`catalog`],
//! [`check_locks`], [`check_backups`], [`check_tokens`] and [`check_copies`]. To add a property,
//! write a function from [`History`] to [`Violation`] and list it in `PROPERTIES`.

mod backups;
mod blocking;
pub mod catalog;
mod copies;
mod durability;
mod linear;
mod locks;
mod order;
pub(crate) mod overload;
mod tokens;

use std::fmt;

pub use backups::check_backups;
pub use copies::{check_copies, copies_difference};
pub use linear::{Checked, Linearizability, check_key};
pub use locks::check_locks;
pub use tokens::check_tokens;

use crate::history::{Generation, History, Row};

/// A violated property.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The property's name.
    pub property: &'static str,
    /// The observation that violates it.
    pub what: String,
}

impl Violation {
    pub(crate) fn new(property: &'static str, what: impl Into<String>) -> Self {
        Self { property, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.what)
    }
}

/// A function that returns the row that a restore gives a client key.
pub type Restored = fn(Generation, key: u32) -> Option<Row>;

type Property = fn(&History, Restored) -> Result<(), Violation>;

/// The key/value properties, cheapest first.
const PROPERTIES: &[Property] = &[
    order::applied_never_goes_back,
    order::states_are_prefixes,
    durability::acknowledged_writes_survive,
    blocking::waiters_are_woken,
    linear::keys_are_linearizable,
];

/// Checks a key/value history.
///
/// # Errors
/// Returns the first violated property.
pub fn check(history: &History, restored: Restored) -> Result<(), Violation> {
    PROPERTIES.iter().try_for_each(|property| property(history, restored))
}
