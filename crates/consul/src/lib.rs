//! The command line of `consul`: flags, commands and their output.
//!
//! Most commands send requests to an agent through the crate `client`; `consul agent` runs one through the crate `daemon`.
//! This is a library so that tests and fuzz targets can reach its decoders; `main.rs` only calls [`command::main`].
//!
//! Start with [`command`], the list of commands. A new command is a file there and a line in [`command::Command::ALL`].

pub mod command;
pub mod console;
pub mod flags;
mod service_env;
