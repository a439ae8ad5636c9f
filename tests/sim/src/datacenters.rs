//! Three datacenters that forward requests and replicate tokens and keys, under faults.
//!
//! `scenario.rs` drives a run, and `federation.rs` is the state that its tasks share. The workloads
//! are `requests.rs`, `tokens.rs` and `copies.rs`. `links.rs` injects faults between datacenters,
//! `faults.rs` within one, and `recovery.rs` checks the routes after the last fault.

mod copies;
mod faults;
mod federation;
mod links;
mod recovery;
mod requests;
mod scenario;
mod tokens;

pub use scenario::{DatacentersReport, run_datacenters};
