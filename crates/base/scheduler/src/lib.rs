//! Keeps long work off the event loop.
//!
//! Consensus, gossip, DNS and small requests share one thread, so its longest step is the delay of all of them.
//! Work of more than about a millisecond goes to [`offload`]. Callers decide by rows or bytes, never by time, because the
//! clock of the simulation stands still while code runs. `docs/internals/scheduling.md` has the measurements.
//!
//! Worker threads exist only in a process that has called [`enable_threads`]. Elsewhere, as in the simulation, offloaded
//! work is a step of its own on the caller's runtime, so that a seed still decides the order of everything.

pub mod backlog;
pub mod current_task;
mod erased;
pub mod grid;
mod offload;
mod pool;
pub mod profile;
mod spawned;
pub mod upkeep;

pub use offload::{
    DropInBackground, Priority, drop_in_background, enable_threads, is_offloaded, offload,
    offload_in_turn,
};
pub use spawned::spawned;
