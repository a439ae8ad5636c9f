//! The replicated log: elections, replication, membership, log and checkpoint storage.
//!
//! Commands are opaque bytes. Every server applies them in the same order to the caller's [`StateMachine`], whose
//! response goes back to the proposer.
//! The crate wraps a Raft library (openraft) and hides it: the public interface is [`Consensus`] with *propose*, *read
//! barrier*, *leadership*, *membership* and *checkpoint*.
//! It doesn't know what a command means, who may propose it, or how peers are reached: [`Transport`] carries its
//! messages, [`Disk`] stores its files.
//!
//! Where to start reading: [`Consensus`] is the handle, and `consensus/start.rs` names its tasks; `log/` is the segment log (its format is in `docs/internals/data-directory.md`);
//! `checkpoint.rs` the files that let the log be dropped; `fence.rs`, `salvage.rs`, `scrubber.rs` and `rebuild.rs`
//! deal with wrong data (`docs/reference/cluster.md`); `raft/` is the only place that names the Raft library's types
//! for storage and network; `sim` is a simulated disk and network with faults from a seed.
//!
//! To add a disk, implement [`Disk`] beside `disk/real.rs` and run the suite in `tests/it/disk.rs` on it.

mod config;
mod consensus;
mod machine;
mod members;
mod peer;
mod progress;
mod transport;

pub mod disk;

mod aside;
mod backlog;
mod barrier;
mod checkpoint;
mod checkpoint_pacing;
mod checkpoint_policy;
mod checkpointer;
mod durable;
mod election_pause;
mod eraser;
mod failover;
mod fence;
mod format;
mod identity;
mod known_state;
mod last_contact;
mod leader_health;
mod lease;
mod log;
mod lost_tail;
mod manifest;
mod metrics;
mod raft;
mod rebuild;
mod recovery;
mod remedy;
mod request_handler;
mod salvage;
mod scrubber;
mod side_file;
mod space;
mod suspension;
mod tasks;

mod decode;
#[cfg(feature = "sim")]
pub mod sim;

pub use aside::is_unread;
pub use config::{Config, ConfigError, FastFailover};
pub use consensus::{
    BarrierError, COMMAND_BYTES_MAX, Consensus, Leadership, MembershipError, ProposeError,
    Proposed, StartError, State, Status,
};
pub use decode::{decode_checkpoint, decode_message, decode_records, decode_segment, decode_small};
pub use disk::{Disk, MemoryDisk, RealDisk};
pub use fence::{FenceCause, claimant_of};
pub use machine::{
    ApplyFuture, ApplyResponse, Committed, MachineError, Payload, StateMachine, StateView,
};
pub use metrics::MetricsSampler;
pub use peer::{NodeId, Peer};
pub use progress::MemberProgress;
pub use rebuild::RebuildError;
pub use recovery::{DirectoryInfo, describe_gap};
pub use remedy::Remedy;
pub use side_file::SideFile;
pub use space::{NoSpace, Space};
pub use transport::{NoTransport, Transport, TransportError, TransportFuture};
