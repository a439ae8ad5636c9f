//! Deterministic simulation of whole clusters: real servers on simulated time, network and disk.
//!
//! A run has three phases: clients with faults, a fault-free period, and the checks. It uses one
//! thread and tokio's paused clock, and all randomness comes from the seed, so a seed replays bit
//! for bit.
//!
//! Start with [`history`], which records what clients observed, and [`check`], which verifies it.
//! Neither depends on servers. `scenario.rs` drives a run, `cluster.rs` holds the servers,
//! `network.rs` connects them, `faults.rs` injects faults and `clients.rs` is the workload.
//!
//! Each scenario has an entry point: [`run`] for the key/value store, [`run_agents`] for
//! anti-entropy, [`run_crowd`] for a large pool, [`run_locks`] for sessions, locks and semaphores,
//! [`run_backups`] for snapshot agents, [`run_datacenters`] for several datacenters,
//! [`run_overload`] for bulk writes beside sessions, [`run_operator`] for disasters,
//! [`run_history`] for journals and continuous backup, [`run_subscriptions`] for the lists that agents keep,
//! [`run_restores`] for restores and their undos, [`run_capacity`] for a flood,
//! [`run_year`] for a year of two secure datacenters, [`run_liveness`] for progress beside permanent faults,
//! and [`run_unattended`] for servers that found and recover their cluster by themselves.
//! A new fault goes into `faults.rs`; a new property is a function in [`check`].
//!
//! HTTP parsing, TLS, threads and processes are left out on purpose; `crates/consul/tests`
//! covers them.
//!
//! A new fault goes into `tests/sim/src/faults.rs`, and a new property is a function in `tests/sim/src/check.rs`. A new
//! scenario is a module beside them, with a flag in `tests/sim/src/main.rs` and an entry in `xtask/src/sim.rs`. Follow
//! these rules:
//!
//! - No checker may rely on the code that it checks. The checker of history, for example, derives each record from the
//!   difference of two states.
//! - Use the real agents and clients behind `client::Transport`, because a promise is a property of client and servers
//!   together.
//! - Random faults rarely coincide, so combine the dangerous ones on purpose.
//! - Count a repair without a fault of the disk as a failure, since it would hide a missing sync.

pub mod check;
pub mod history;

mod agents;
pub mod archive;
mod backups;
mod capacity;
mod clients;
mod cluster;
mod datacenters;
mod faults;
mod journals;
mod liveness;
mod locks;
mod logs;
mod network;
mod operator;
mod overload;
mod restores;
mod scenario;
mod site;
mod subscriptions;
mod unattended;
mod world;
mod year;

pub use agents::{AgentsReport, CrowdReport, run_agents, run_crowd};
pub use backups::{BackupsReport, run_backups};
pub use capacity::{CapacityReport, run_capacity};
pub use cluster::Counts;
pub use datacenters::{DatacentersReport, run_datacenters};
pub use journals::{HistoryReport, run_history};
pub use liveness::{LivenessReport, run_liveness};
pub use locks::{LocksReport, run_locks};
pub use operator::{OperatorReport, run_operator};
pub use overload::{OverloadReport, run_overload};
pub use restores::{RestoresReport, run_restores};
pub use scenario::{Failure, Plan, Report, RunSummary, run};
pub use subscriptions::{SubscriptionsReport, run_subscriptions};
pub use unattended::{UnattendedReport, run_unattended};
pub use year::{YearReport, run_year};
