//! The agent as a process: composition of its components, and signals.
//!
//! This crate has no behaviour of its own: it hands the values of [`config::Settings`] to the other crates and runs them.
//! The commands of the program are in the crate `consul`; `consul agent` calls [`run::agent`], and `consul snapshot agent`
//! calls [`snapshot_agent::run`].
//!
//! Start with [`run`].

pub mod allocator;
pub mod client_env;
pub mod console;
pub mod doctor;
mod earlier;
pub mod release;
pub mod run;
pub mod signals;
pub mod snapshot_agent;
pub mod token_file;
pub mod token_source;
