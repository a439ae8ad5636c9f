//! The agent as a process: composition of its components, and signals.
//!
//! This crate has no behaviour of its own: it hands the values of [`config::Settings`] to the other crates and runs them.
//! The commands of the program are in the crate `consul`; `consul agent` calls [`run::agent`], and `consul snapshot agent`
//! calls [`snapshot_agent::run`].
//!
//! Start with [`run`].

mod components;
pub mod console;
mod describe;
mod dns_copies;
mod listeners;
mod local;
mod loopback;
mod main_loop;
mod node;
mod outage;
pub mod release;
mod reload;
mod reports;
pub mod run;
mod runtime_metrics;
pub mod snapshot_agent;
mod watches;
