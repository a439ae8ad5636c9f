//! The agent as a process: configuration, composition of its components, and signals.
//!
//! This crate has no behaviour of its own: it decodes configuration files, hands typed values to the other crates and runs them.
//! The commands of the program are in the crate `consul`; `consul agent` calls [`run::agent`].
//!
//! Start with [`run`]. A new setting begins in [`config`].

pub mod allocator;
pub mod config;
pub mod doctor;
pub mod release;
pub mod run;
pub mod signals;
