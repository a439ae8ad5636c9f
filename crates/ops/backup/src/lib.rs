//! The layout of a backup in a store: names, notes, timelines, its owner and its rules, and how a point is read from it.
//!
//! Start with [`Survey`], which is one look at a store, and [`history`], which builds states. The crate `uploader` writes
//! backups, `storage` reaches directories and buckets, and `snapshots` reads the files.

mod aging;
mod expiry;
mod fuzzing;
pub mod history;
mod hold;
mod listing;
pub mod location;
mod name;
mod note;
mod ownership;
mod retention;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
pub mod stores;
mod survey;

pub use aging::{cutoff, elapsed_after, kept_by_the_stores_clock};
pub use expiry::{Expiry, predict_expiry};
#[doc(hidden)]
pub use fuzzing::read_store_document;
pub use hold::{Hold, HoldReason, Loss, find_holds, much_larger};
pub use hold::{baseline, holds_to_record};
pub use listing::{Listed, NoteState};
pub use location::Location;
pub use name::{Name, ParseNameError};
pub use note::VERSION;
pub use note::{ClusterId, HistoryPlace, Note, ParseNoteError, Rules, Summary};
pub use ownership::{Branch, Conflict, ParseBranchError, RecordName};
pub use ownership::{OwnerRecord, Ownership, Permit, Writer};
pub use retention::{Defaulted, Retention};
pub use survey::{ChooseError, Depth, Survey};
