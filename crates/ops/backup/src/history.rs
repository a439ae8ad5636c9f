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
mod expiry;
mod format;
mod heads;
mod keys;
mod list;
mod missing;
mod name;
mod plan;
mod point;
mod promise;
#[cfg(test)]
mod properties;
mod ranges;
mod refill;
mod scan;
mod timelines;
mod upload;
mod verify;
mod walk;
mod way_back;

pub use build::{Built, Event, INDEX_MARGIN, Source, build};
pub use download::ReadError;
pub use error::{BuildError, Obstacle, Unrestorable};
pub use expiry::{may_lack_changes, may_lack_snapshot};
pub use format::{ChangeReader, ChangeWriter, ObjectError};
pub(crate) use heads::Graph;
pub use heads::{Conflict, Head, Latest, heads};
pub use list::{Entry, Query, list};
pub use missing::{Missing, MissingFinder};
pub use model::history::{ShownPoint, ShownTime, ShownTimeline};
pub use name::{ChangeName, ParseChangeNameError};
pub use point::At;
pub use ranges::PointRange;
pub use scan::{Changes, PAGE};
pub use timelines::{Base, Restorable, StoredTimeline, Timelines};
pub use upload::{ChangeUpload, Written};
pub use verify::{Flaw, StoreCheck, verify_all};
pub use walk::{Break, Fault};
pub use way_back::{Damage, NoWayBack, WayBack, find_way_back};
