//! Disasters that an operator repairs, and disks that return wrong data.
//!
//! `scenario.rs` drives a run: one disaster after the other, each followed by a full recovery.
//! The disasters are in `recovery.rs`, `replacement.rs`, `reboots.rs` and `disks.rs`, the last one in `generations.rs`, and
//! `machines.rs` has the
//! steps that they share. The checks are `states.rs`, `canaries.rs` and `writes.rs`.

mod canaries;
mod disks;
mod generations;
mod machines;
mod reboots;
mod recovery;
mod replacement;
mod scenario;
mod states;
mod writes;

pub use scenario::{OperatorReport, run_operator};
