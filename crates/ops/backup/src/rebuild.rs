//! Chooses among several stores what a command builds, and what a rebuilt cluster takes from the newest state.
//!
//! A rebuild has three steps. [`Plan`] decides from the listings alone, [`Reader::build`] builds what it says, and
//! [`Reader::succeed`] completes that state: [`Revision`] gives an earlier point the newest authority, and [`Inheritance`] leaves
//! out the recipients that [`KeyHistory`] knows to be retired.

mod inheritance;
mod keys;
mod plan;
mod reader;
mod revision;
mod succession;
#[cfg(test)]
mod tests;

pub use self::inheritance::Inheritance;
pub use self::keys::KeyHistory;
pub use self::plan::{Plan, Step, Wish};
pub use self::reader::{Failure, Newest, Reader, missing_changes};
pub use self::revision::Revision;
pub use self::succession::{LaterState, Succession, Terms};
