//! Runs agents as processes, for all tests and drills.
//!
//! It imports no crate of the program, and each [`Agent`] names its binary, so that a test can mix releases and HashiCorp's
//! agents. A [`Cluster`] has the production set-up unless its [`ClusterConfig`] asks for something else by name.
//!
//! Every process starts with the default handling of all signals and is killed when it is dropped, and every wait has a
//! bound. Functions panic with the logs where a test can only fail; those that drills need also return errors.
#![allow(clippy::disallowed_types, reason = "the checked locks are a crate of the program")]

pub mod http;
pub mod namespace;
pub mod relay;

mod agent;
mod cluster;
mod hosts;
mod ports;
mod process;
mod program;
mod rng;
mod wait;

pub use agent::{Agent, AgentSpec, Exit};
pub use cluster::{Cluster, ClusterConfig, Host, check_whole, quick_settings, random_loopback};
pub use hosts::{Network, hosts};
pub use ports::{Ports, free_ports};
pub use process::{CommandOutput, Process, command, output, wait_for_child};
pub use program::{consul, program};
pub use rng::{Rng, env_number};
pub use rustix::process::Signal;
pub use wait::{TIMEOUT, retry, wait_for, wait_until};
