//! Chooses among several stores what a command builds, and what a rebuilt cluster takes from the newest state.
//!
//! [`Plan`] decides from the listings alone, and [`Reader`] builds what it says. [`Revision`] gives an earlier point the newest
//! authority, and [`KeyHistory`] knows the recipients that a cluster has retired.

mod keys;
mod plan;
mod reader;
mod revision;
#[cfg(test)]
mod tests;

pub use self::keys::KeyHistory;
pub use self::plan::{Plan, Step, Wish};
pub use self::reader::{Failure, Newest, Reader, missing_changes};
pub use self::revision::Revision;
