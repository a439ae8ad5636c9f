//! How an agent comes to its cluster before it starts: it founds one, joins one, or rebuilds one from a backup.
//!
//! Start with [`Preparation`].

mod dry_run;
mod first;
mod living;
pub mod peers_file;
mod rehearsal;
mod restore;
pub mod server_config;
mod staging;

pub use self::dry_run::check_rebuild;
pub use self::first::Preparation;
pub use self::living::Heartbeats;
pub use self::rehearsal::{Rehearsed, rehearse};
pub use self::restore::{Fetched, State};
pub use self::staging::{intend_rebuild, is_begun as is_rebuilding};
