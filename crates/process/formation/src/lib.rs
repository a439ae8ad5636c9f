//! How an agent comes to its cluster before it starts: it founds one, joins one, or rebuilds one from a backup.
//!
//! Each way ends with an identity in the data directory, from which the crate `daemon` starts the agent as on any other day.
//! Start with [`Preparation`].
//!
//! A folder imports only from the rows below its own in this table, which `cargo xtask tidy` reads.
//!
//! | folder | job |
//! | --- | --- |
//! | `preparation`, `dry_run`, `rehearsal` | decide and take one way; try a rebuild without a cluster |
//! | `decision` | gathers the facts for the choice of the way |
//! | `found`, `join`, `rebuild` | the ways |
//! | `founder`, `restore` | write the identity of a first server, and the state of a backup |
//! | `refusals`, `living` | look for a cluster that a new one would double |
//! | `applicant`, `staging` | the key of an agent without a certificate; the folder in which a rebuild works |
//! | `server_config`, `peers_file` | how a server finds its first peers, and how an operator replaces them |

mod applicant;
mod decision;
mod dry_run;
mod found;
mod founder;
mod join;
mod living;
pub mod peers_file;
mod preparation;
mod rebuild;
mod refusals;
mod rehearsal;
mod restore;
pub mod server_config;
mod staging;

pub use self::dry_run::check_rebuild;
pub use self::living::Heartbeats;
pub use self::preparation::Preparation;
pub use self::rehearsal::{Rehearsed, rehearse};
pub use self::restore::{Fetched, State};
pub use self::staging::{intend_rebuild, is_begun as is_rebuilding};
