//! The layout of a backup in a store: names, notes, timelines, its owner and its rules, and how a point is read from it.
//!
//! Start with [`StoreMetadata`], which is one look at a store, [`history`], which finds the latest point, plans and builds states, and [`retain()`].
//! The crate `uploader` writes
//! backups, `storage` reaches directories and buckets, and `snapshots` reads the files.

mod aging;
mod checksum;
mod earlier;
mod encryption;
mod fuzzing;
pub mod history;
mod hold;
mod listing;
pub mod location;
mod metadata;
mod name;
mod note;
mod ownership;
mod preview;
pub mod rebuild;
mod retain;
mod retention;
pub mod stores;
mod tampering;

pub use aging::{cutoff, elapsed_after};
pub use checksum::{Checksum, Checksummer};
pub use encryption::{Encryption, enclosing};
#[doc(hidden)]
pub use fuzzing::read_store_document;
pub use history::Conflict;
pub use hold::{Hold, HoldReason, Loss, find_holds, holds_to_record, much_larger};
pub use listing::{Listed, NoteState, Rotator};
pub use location::Location;
pub use metadata::{Depth, StoreMetadata};
pub use name::{Name, ParseNameError};
pub use note::VERSION;
pub use note::{ClusterId, HistoryPlace, Note, ParseNoteError, Rules, Summary};
pub use ownership::{Branch, ParseBranchError, RecordName};
pub use ownership::{OwnerRecord, Ownership, RemovalScope, Writer};
pub use preview::{preview, reasons};
pub use retain::{Expired, OwnObjects, Reason, retain};
pub use retention::{Defaulted, Retention};
pub use tampering::{Tampering, find_tampering};
