//! The agent as a process: composition of its components, and signals.
//!
//! This crate has no behaviour of its own: it hands the values of [`config::Settings`] to the other crates and runs them.
//! The commands of the program are in the crate `consul`; `consul agent` calls [`run::agent`].
//!
//! Start with [`run`].

pub mod allocator;
pub mod doctor;
pub mod release;
pub mod run;
pub mod signals;
