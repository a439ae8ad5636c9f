//! The state of a cluster and what is broken: what `consul status` prints, and the console's overview shows.
//!
//! It asks an agent through the client, so it also works with an agent of HashiCorp's. Start with [`collect`].

pub mod health;
mod outage;
pub mod releases;
mod report;

pub use report::{Remedy, Report, collect, no_server};
