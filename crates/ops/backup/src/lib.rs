//! Snapshot files: inspect, verify, compare, redact and encrypt them, and keep them in stores.
//!
//! Everything but [`agent`] works without a Consul server. Results are values; the callers render them as text or JSON.
//! Whether a record is valid is decided by the crate `store`, which loads it in a restore.
//!
//! Start with [`inspect()`]. [`verify_restore()`] loads a snapshot and returns a digest of the result, [`diff()`] compares two
//! snapshots, and [`stores`] keeps them.
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../fixtures/snapshots/full-0.7.1.snap");
//! let report = backup::inspect(std::fs::File::open(file)?, &backup::Options::default())?;
//! assert_eq!(report.meta.index, 68);
//! assert!(report.fault.is_none() && report.skipped.is_empty());
//! # Ok(())
//! # }
//! ```

pub mod agent;
mod aging;
mod census;
mod convert;
mod decode;
mod diff;
mod digest;
mod expiry;
mod fingerprints;
#[cfg(test)]
mod fixtures;
mod fuzzing;
pub mod history;
mod hold;
mod inspect;
mod items;
mod listing;
pub mod location;
mod name;
mod note;
mod ownership;
mod part;
mod pipe;
mod redact;
mod retention;
pub mod seal;
mod select;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
pub mod stores;
mod survey;
mod verifier;

pub use census::{Census, NodeCensus, census};
pub use convert::{ConvertError, Release, convert};
pub use decode::{DecodeError, decode};
pub use diff::diff;
pub use digest::{Digest, SnapshotDigest, Verification, digest, verify, verify_restore};
pub use expiry::{Expiry, predict_expiry};
#[doc(hidden)]
pub use fuzzing::read_store_document;
pub use hold::{Hold, HoldReason, Loss, find_holds, much_larger};
pub use inspect::{KeyDetails, Options, Report, Usage, inspect};
pub use items::{SnapshotError, has_data};
pub use listing::{Listed, NoteState};
pub use location::Location;
pub use name::{Name, ParseNameError};
pub use note::{ClusterId, HistoryPlace, Note, ParseNoteError, Rules, Summary};
pub use ownership::{Branch, Conflict, ParseBranchError, RecordName};
pub use part::diff_part;
pub use redact::{RedactError, Redacted, redact};
pub use retention::{Defaulted, Retention};
pub use select::{SelectError, select};
pub use store::archive::{ItemKind, TypeName};
pub use store::diff::{Change, Difference, LISTED_MAX};
pub use survey::{ChooseError, Depth, Survey};
pub use verifier::StreamVerifier;
pub use wire::archive::{ArchiveError, Meta};
