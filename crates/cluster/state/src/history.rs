//! History in the state: the record of each log entry, its encoding, and its replay on a snapshot.
//!
//! Applying a command notes each row before its first write. Afterwards, the noted rows that differ from the state are the
//! entry's changes, so cascades need no rule of their own, and a rolled-back transaction leaves none.
//! A new table calls `Applier::will_write` before it writes a row, and gets a variant of `RowKey`.

mod codec;
mod digest;
mod images;
mod key_changes;
mod preview;
mod recorder;
mod removed_rows;
mod replay;
mod revert;
mod row_key;
mod settings;
mod succession;
mod whole_record;

pub use codec::{DecodeError, decode, decode_image, encode, encode_image, parts, weight};
pub use digest::RecordedDigest;
pub(crate) use images::{Images, keyed};
pub use preview::UndoPreview;
pub(crate) use recorder::{Recorder, operation};
pub use replay::{Replay, ReplayError};
pub(crate) use revert::OpenRevert;
pub(crate) use row_key::RowKey;
pub(crate) use settings::start_timeline;
pub use whole_record::WholeRecord;
