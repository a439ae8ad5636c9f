//! Servers that found and recover their cluster without a person, while machines are replaced and stores fail.
//!
//! The crate `bootstrap` and the stores run as they ship. `server` repeats the steps of the crate `formation` around them,
//! and must follow its changes. Raft, generations, client agents and the uploads are small models, since a seed lasts a
//! quarter of an hour.
//!
//! `safety` and `progress` judge by the true state of the world, and never by the facts that a server has gathered.

mod agents;
mod faults;
mod log;
mod progress;
mod raft;
mod safety;
mod scenario;
mod server;
mod stores;
mod surroundings;
mod uploads;
mod world;

pub use scenario::{UnattendedReport, run_unattended};
