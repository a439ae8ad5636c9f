//! Fault-injection tests on clusters of real `consul` processes, which the crate `harness` starts.
//!
//! With [`ClusterConfig::with_relays`], every agent advertises the address of a [`relay`] in this
//! process, which can cut, stall, delay, drop, duplicate and reorder traffic. [`Clients`] run a
//! workload and record a history for the checkers of the `simulation` crate.
//!
//! [`wan`] runs transcripts on several datacenters in network namespaces.
//!
//! Interoperability tests run third-party programs through [`Tool`] and [`Dig`]. They are skipped,
//! with a message, if the program is not installed.
//!
//! Start with `tests/it/main.rs`, which lists one module per scenario.
//!
//! Nothing is simulated. A seed repeats the choice of faults, but not the machine's scheduling. Use
//! `simulation` for failures that replay exactly.

pub mod wan;

mod clients;
mod dig;
mod tool;

pub use clients::{Clients, ErrorResponse, Workload};
pub use dig::{Dig, Reply};
pub use harness::http::{Client, Response, request};
pub use harness::namespace::sh;
pub use harness::{
    Agent, AgentSpec, Cluster, ClusterConfig, CommandOutput, Exit, Host, Ports, Rng, TIMEOUT,
    consul, env_number, free_ports, program, quick_settings, random_loopback, relay, wait_until,
};
pub use tool::{Tool, in_namespaces, shifted_clock, tool};
