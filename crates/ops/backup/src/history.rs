//! Continuous backups in a store: the changes between snapshots, and the states that follow from both.
//!
//! A *base* is a snapshot whose note names its timeline. A *change object* has the records of a range of indexes;
//! [`ChangeUpload`] writes one and [`ChangeReader`] reads it. [`Timelines`] tells from names and notes alone what can be
//! restored, [`build()`] makes the state at a point, and [`list()`] lists the changes.

mod base;
mod build;
mod coverage;
mod download;
mod error;
mod format;
mod heads;
mod keys;
mod list;
mod name;
mod plan;
mod point;
#[cfg(test)]
mod properties;
mod scan;
mod timelines;
mod upload;
mod verify;
mod walk;

pub use build::{Built, Event, INDEX_MARGIN, Source, build};
pub use download::ReadError;
pub use error::{BuildError, Obstacle, ShownPoint, ShownTimeline, Unrestorable};
pub use format::{ChangeReader, ChangeWriter, ObjectError};
pub(crate) use heads::Graph;
pub use heads::{Conflict, Head, Latest, heads};
pub use list::{Entry, Query, list};
pub use name::{ChangeName, ParseChangeNameError};
pub use point::{At, ShownTime};
pub use scan::{Changes, PAGE};
pub use timelines::{Base, Restorable, StoredTimeline, Timelines};
pub use upload::{ChangeUpload, Written};
pub use verify::{Flaw, Lost, StoreCheck, verify_all};
pub use walk::{Break, Fault};
