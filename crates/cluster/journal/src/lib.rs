//! A server's journal: the records of [`model::history`] in files that are bounded by age, size and free space.
//!
//! The state machine hands records to the [`Journal`], which queues them in memory. A background task writes them, and
//! never makes the state machine wait. A [`Reader`] sees the queue and the files as one sequence, and names what is missing.
//! The crate knows no permission and no request of a client. `docs/internals/journal.md` has the format and the method.
//!
//! Where to start reading: `handle.rs` and `queue.rs` take records; `reader.rs` and `scan.rs` return them; `writer.rs`
//! decides what happens to the files, which `directory.rs`, `builder.rs` and `segment.rs` handle; `fill.rs` and `peer.rs`
//! fetch what is missing from other servers.

mod builder;
mod directory;
mod fill;
mod format;
mod handle;
mod limits;
mod names;
mod peer;
mod place;
mod purge;
mod queue;
mod reach;
mod reader;
mod scan;
mod segment;
mod task;
mod writer;

pub use builder::decode_segment;
pub use handle::Journal;
pub use limits::{HistoryConfig, Limits};
pub use peer::decode_message;
pub use place::{Order, Place};
pub use reader::{Coverage, Hole, Reader, TimeError};
pub use scan::{Item, Scan};
pub use task::WriterTask;
