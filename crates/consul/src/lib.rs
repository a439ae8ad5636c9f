//! The command line of `consul`: flags, commands and their output.
//!
//! Most commands send requests to an agent through the crate `client`; `consul agent` runs one through the crate `daemon`.
//! This is a library so that tests can run commands in their own process; `main.rs` only calls [`dispatch::main`].
//!
//! Start with [`command`], the tree of commands. What they share is in the folders below it, and each folder imports only
//! those that follow it:
//!
//! | folder | job |
//! | --- | --- |
//! | `dispatch` | from the words of a command line to an exit status |
//! | `command` | the commands, in folders that are named like them |
//! | `usage` | the outline of the commands, the help of one, and what a current Consul has and this program lacks |
//! | `startup` | the flags that configure an agent |
//! | `backups` | reads snapshots and stores |
//! | `undo` | returns objects to earlier versions |
//! | `keys` | keys and prefixes as users name them |
//! | `history` | points, refusals and differences |
//! | `events` | the filters of an event |
//! | `child` | child processes and their supervisor |
//! | `input` | data from an argument, a file or standard input; questions |
//! | `http` | the client of an agent; the runtime and its signals |
//! | `output` | JSON, tables, progress and new secrets |
//! | `outcome` | exit statuses, failures and their hints |
//! | `flags` | declares and parses flags and arguments |
//! | `console` | the standard streams and the environment |
//! | `service_env` | the variables of the agent's service |
//! | `testing` | for unit tests: whole command lines, and a mock of an agent |

mod backups;
mod child;
pub mod command;
pub mod console;
pub mod dispatch;
mod events;
pub mod flags;
mod history;
mod http;
mod input;
mod keys;
mod outcome;
mod output;
mod service_env;
mod startup;
#[cfg(test)]
mod testing;
mod undo;
pub mod usage;
