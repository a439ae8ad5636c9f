//! The agent and the snapshot agent as processes: it starts their parts in order, connects them, and stops them.
//!
//! This crate has no behaviour of its own: it hands the values of [`config::Settings`] to the other crates and runs them.
//! `consul agent` calls [`run::agent`], and `consul snapshot agent` calls [`snapshot_agent::run`]. Start with `start.rs`.
//!
//! A folder imports only from the rows below its own in this table, which `cargo xtask tidy` reads.
//!
//! | folder | job |
//! | --- | --- |
//! | `run` | sets the process up for an agent; checks a configuration without a start |
//! | `start` | the steps of an agent's start, in their order |
//! | `main_loop` | serves until a signal, a request or a failure, and shuts down |
//! | `reload` | applies a changed configuration |
//! | `listeners` | the sockets and threads of HTTP and DNS |
//! | `components` | builds the agent and its API on top of the node |
//! | `local`, `outage_copies`, `reports` | connect this node's services, the copies for an outage and the agent's reports to the node |
//! | `node` | the member of the cluster: gossip, RPC, and a server or the way to one |
//! | `outage` | notices the lack of a leader or a server |
//! | `describe`, `role`, `runtime_metrics`, `watches`, `loopback`, `process` | the small parts of an agent |
//! | `snapshot_agent`, `console` | the other processes: the snapshot agent, and the relay of `consul ui` |
//! | `release` | the version |

mod components;
pub mod console;
mod describe;
mod listeners;
mod local;
mod loopback;
mod main_loop;
mod node;
mod outage;
mod outage_copies;
mod process;
pub mod release;
mod reload;
mod reports;
mod role;
pub mod run;
mod runtime_metrics;
pub mod snapshot_agent;
mod start;
mod watches;
