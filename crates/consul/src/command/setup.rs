//! `consul setup`: one command for each machine, and one for the secrets that precede the machines.
//!
//! The agent's own code gives the data directory its cluster, in a child that runs as the service's user. The configuration file
//! comes after that, and has nothing that could make a second cluster. So a repetition goes on where an interruption has left off.
//!
//! With a lasting token there is no such child. The command only writes the configuration, and the service finds its cluster.

mod account;
mod addresses;
mod changes;
mod child;
mod finish;
mod handover;
pub(super) mod init;
pub(super) mod join;
mod machine;
mod other_files;
mod readiness;
pub(super) mod restore;
mod role;
pub(super) mod secrets;
mod service;
mod stores;
mod texts;
