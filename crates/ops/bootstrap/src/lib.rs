//! Decides whether servers without a leader join, found or recover a cluster, and lets only one of them do it.
//!
//! It opens no socket and no file: the crate `formation` and the simulation supply those.
//! `docs/internals/bootstrap.md` has the design. Start with [`decide`], and then read [`Coordinator`].
//!
//! A folder imports only from the rows below its own in this table, which `cargo xtask tidy` reads.
//!
//! | folder | job |
//! | --- | --- |
//! | `coordinator` | gathers the facts in rounds, and begins an attempt |
//! | `participant` | answers other servers, and keeps this server's promise |
//! | `stores` | what the stores show |
//! | `lease` | an attempt's claim in a store |
//! | `decision` | the one decision |
//! | `reason` | why a server waits |
//! | `facts` | what the decision rests on |

mod coordinator;
mod decision;
mod facts;
mod lease;
mod participant;
mod reason;
mod stores;

pub use self::coordinator::{Coordinator, Round, Surroundings, Survey};
pub use self::decision::{Action, Decision, decide, warnings};
pub use self::facts::{
    Attempt, Backup, Command, Comparison, Facts, Generation, Inspection, LatestPoint, Log, Policy,
    Report, Source, StoreFacts, StoreState, Witness,
};
pub use self::lease::{Claim, Lease, Renewal};
pub use self::participant::{Machine, Participant, Promise, Question, Stage};
pub use self::reason::Reason;
pub use self::stores::{Look, StoreWatch};
