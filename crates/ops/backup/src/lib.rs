//! The layout of a backup in a store: names, notes, timelines, its owner and its rules, and how a point is read from it.
//!
//! Start with [`StoreMetadata`], which is one look at a store, [`history`], which finds the latest point, plans and builds states, and [`Rotation`].
//! The crate `uploader` writes
//! backups, `storage` reaches directories and buckets, and `snapshots` reads the files.

mod aging;
pub mod attempts;
mod checksum;
mod earlier;
mod encryption;
mod fuzzing;
mod heartbeat;
pub mod history;
mod hold;
mod listing;
mod liveness;
pub mod location;
mod metadata;
mod name;
mod note;
mod ownership;
pub mod rebuild;
mod retention;
mod rotation;
pub mod stores;

pub use aging::elapsed_after;
pub use checksum::{Checksum, Checksummer, Integrity};
pub use encryption::{Encryption, enclosing};
#[doc(hidden)]
pub use fuzzing::read_store_document;
pub use heartbeat::{Fingerprint, HEARTBEAT_INTERVAL, Heartbeat, Series};
pub use history::Conflict;
pub use hold::{Hold, HoldReason, Loss, find_holds, holds_to_record, much_larger};
pub use listing::{Listed, NoteState, Rotator};
pub use liveness::{Monitor, Pulse};
pub use location::Location;
pub use metadata::{Depth, StoreMetadata};
pub use name::{Name, ParseNameError};
pub use note::VERSION;
pub use note::{ClusterId, HistoryPlace, Note, ParseNoteError, Rules, Summary};
pub(crate) use ownership::RemovalScope;
pub use ownership::{Branch, ParseBranchError, RecordName};
pub use ownership::{OwnerRecord, Ownership, Writer};
pub use retention::{Defaulted, Retention};
pub use rotation::{Policy, Reason, Rotation, Survey};
