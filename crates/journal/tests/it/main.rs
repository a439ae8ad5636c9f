//! Tests of a journal beside a real store, on simulated disks and paused time.

mod faults;
mod gaps;
mod node;
mod purges;
mod reads;
mod retention;
