//! Tests of a journal beside a real store, on simulated disks and paused time.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod faults;
mod gaps;
mod node;
mod purges;
mod reads;
mod retention;
