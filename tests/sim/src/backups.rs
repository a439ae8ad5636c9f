//! The backup scenario: three machines, each with a Consul agent and a snapshot agent, share the
//! same stores.
//!
//! Only sockets, disks and buckets are simulated. The snapshot agent (`uploader`) uses the real
//! client and lock against the real `/v1` API of its local agent, which reaches real servers over
//! the simulated network.
//!
//! `machine.rs`, `process.rs` and `bucket.rs` simulate a machine, a process and a store.
//! `supervisor.rs` runs a snapshot agent and injects process faults; `faults.rs` injects faults
//! around it. `recorder.rs` writes the history for [`check_backups`](crate::check::check_backups),
//! and `scenario.rs` drives a run, which ends with the rebuild in `rebuild.rs`.

mod bucket;
mod content;
mod faults;
mod keys;
mod logs;
mod machine;
mod process;
mod rebuild;
mod recorder;
mod scenario;
mod supervisor;

pub(crate) use bucket::{Access, Health, ObjectBytes, Removed, SimStore};
pub(crate) use keys::{Key, note_key};
pub(crate) use logs::listen;
pub(crate) use machine::Host;
pub(crate) use rebuild::{LATEST, Listings, no_rebuild};
pub(crate) use recorder::Recorder;
pub use scenario::{BackupsReport, run_backups};
pub(crate) use supervisor::{AgentControls, AgentSettings, ProcessFaults, Supervisor};

/// The key that snapshot agents lock.
const LOCK_KEY: &str = "consul-snapshot/lock";

/// The prefix of the workload's numbered keys.
const KEY_PREFIX: &str = "written/";
