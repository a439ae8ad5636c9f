//! An agent among HashiCorp's: the calls between them, the guards of their cluster, and the exchange of a server's place.
//!
//! The rules are in the crate `takeover`, and their protocol is in `netrpc`. Start with [`in_place`].

pub mod calls;
pub mod guards;
pub mod handover;
pub mod in_place;
mod raft_directories;
pub mod trial;
