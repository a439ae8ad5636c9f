//! The history scenario: journals, reads of the past, the feed, undo and continuous backup under faults.
//!
//! `truth.rs` is the observer. It keeps the state after every log entry, and derives from two states what the record
//! between them must be; `rows.rs` reads a state for it. Neither uses the code that records or stores history.
//!
//! `writers.rs` and `admin.rs` are the workload, `disasters.rs` has the faults that only this scenario has, one of them in `copy.rs`, and
//! `scenario.rs` drives a run. The checkers are `stores.rs` and `past.rs` for earlier states, `audit.rs` for what each
//! server has, `feed.rs` for consumers, and `shown.rs` for single changes. `caller.rs` checks the author of each write.
//! `removals.rs`, `rereading.rs`, `losses.rs` and `rebuild.rs` check what rotation leaves, what damage leads to, and the rebuild at the end.

mod admin;
mod audit;
mod caller;
mod copy;
mod disasters;
mod feed;
mod losses;
mod past;
mod rebuild;
mod removals;
mod rereading;
pub(crate) mod rows;
mod scenario;
mod shown;
mod stores;
mod truth;
mod writers;

pub use scenario::{HistoryReport, run_history};

/// The management token.
const MASTER_TOKEN: &str = "master";

/// The folders of the workload's keys.
const FOLDERS: [&str; 4] = ["app/a/", "app/b/", "hot/", "lock/"];
