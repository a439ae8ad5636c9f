//! How an agent comes to its cluster: it founds one, joins one, or rebuilds one from a backup. And how a server that has
//! lost its quorum comes to one again.
//!
//! The crate `bootstrap` decides, and this one observes and acts. Each way ends with an identity in the data directory, from
//! which the crate `daemon` starts the agent as on any other day. Start with [`Preparation`], and then read [`Recovery`].
//!
//! A folder imports only from the rows below its own in this table, which `cargo xtask tidy` reads.
//!
//! | folder | job |
//! | --- | --- |
//! | `preparation`, `dry_run`, `rehearsal` | choose and take one way; try a rebuild without a cluster |
//! | `way` | gathers the settings and the files for that choice |
//! | `waiting`, `recovery`, `resume`, `witness` | an empty server, a survivor, one that has restarted in an attempt, and a client agent |
//! | `join`, `rebuild` | get a certificate; make a cluster from a backup |
//! | `commanded` | gathers the facts for `-init` and `-restore` |
//! | `founder`, `restore` | write the identity of a first server, and the state of a backup |
//! | `living`, `meeting`, `plan` | ask a lost cluster's servers and stores, and waiting servers; show a decision to a person |
//! | `applicant`, `staging`, `promise_file`, `restart` | the key of an agent without a certificate; the folder in which a rebuild works; a server's promise; a new start of this process |
//! | `server_config`, `peers_file` | how a server finds its first peers, and how an operator replaces them |

mod applicant;
mod commanded;
mod dry_run;
mod founder;
mod join;
mod living;
mod meeting;
pub mod peers_file;
mod plan;
mod preparation;
mod promise_file;
mod rebuild;
mod recovery;
mod rehearsal;
mod restart;
mod restore;
mod resume;
pub mod server_config;
mod staging;
mod waiting;
mod way;
pub mod witness;

pub use self::commanded::check_founding;
pub use self::dry_run::check_rebuild;
pub use self::living::Heartbeats;
pub use self::preparation::Preparation;
pub use self::promise_file::PromiseFile;
pub use self::rebuild::{FetchLatest, LatestRequest};
pub use self::recovery::{Recovery, RecoveryParts};
pub use self::rehearsal::{Rehearsed, rehearse};
pub use self::restart::Restart;
pub use self::restore::{Fetched, State};
pub use self::resume::resume;
pub use self::staging::{intend_rebuild, is_begun as is_rebuilding};
