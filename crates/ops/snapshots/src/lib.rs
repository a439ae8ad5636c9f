//! Snapshot files: inspect, verify, compare, redact, convert and encrypt them. It needs neither a server nor a store.
//!
//! Results are values; the callers render them as text or JSON. Whether a record is valid is decided by the crate `state`,
//! which loads it in a restore.
//!
//! Start with [`inspect()`]. [`verify_restore()`] loads a snapshot and returns a digest of the result, and [`diff()`] compares
//! two snapshots.
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../fixtures/snapshots/full-0.7.1.snap");
//! let report = snapshots::inspect(std::fs::File::open(file)?, &snapshots::Options::default())?;
//! assert_eq!(report.meta.index, 68);
//! assert!(report.fault.is_none() && report.skipped.is_empty());
//! # Ok(())
//! # }
//! ```

mod census;
mod convert;
mod decode;
mod diff;
mod digest;
mod fingerprints;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
mod inspect;
mod items;
mod lost_tokens;
mod part;
mod pipe;
mod preview;
mod redact;
pub mod seal;
mod select;
mod verifier;

pub use census::{Census, NodeCensus, census};
pub use convert::{ConvertError, Release, convert};
pub use decode::{DecodeError, decode};
pub use diff::diff;
pub use digest::{Digest, SnapshotDigest, Verification, digest, verify, verify_restore};
pub use digest::{digest_with, load, verify_with, verify_without_keys};
pub use inspect::{KeyDetails, Options, Report, Usage, find_fault, inspect};
pub use items::{SnapshotError, for_each_key, has_data};
pub use lost_tokens::{Authors, InstanceWithoutToken, LostTokens};
pub use part::{diff_part, load_state, resolve_part, state_of_keys};
pub use preview::{Loading, Preview};
pub use redact::{RedactError, Redacted, redact};
pub use select::{SelectError, select};
pub use state::View;
pub use state::archive::{Credentials, ItemKind, Revision, TokenReview, TokenRule, TypeName};
pub use state::diff::{Change, Difference, LISTED_MAX};
pub use verifier::{StreamVerifier, VerifyMode};
pub use wire::archive::{ArchiveError, Meta};
