//! A harness for fault-injection tests on clusters of real `consul` processes.
//!
//! A [`Cluster`] is a set of [`Agent`]s, each with its own loopback address and directory. With
//! [`ClusterConfig::with_relays`], every agent advertises the address of a [`relay`] in this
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

pub mod relay;
pub mod wan;

mod agent;
mod clients;
mod cluster;
mod dig;
mod namespace;
mod program;
mod rng;
mod tool;
mod wait;

pub use agent::{Agent, AgentSpec, Exit, Ports, free_ports};
pub use clients::{Clients, ErrorResponse, Workload};
pub use cluster::{Cluster, ClusterConfig, Host, random_loopback};
pub use dig::{Dig, Reply};
pub use namespace::{in_namespaces, sh};
pub use program::{CommandOutput, consul, program};
pub use rng::{Rng, env_number};
pub use testkit::http::{Client, Response, request};
pub use tool::{Tool, tool};
pub use wait::{TIMEOUT, wait_until};
