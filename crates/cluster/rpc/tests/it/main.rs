//! Calls between members over real sockets on loopback.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod calls;
mod docs;
mod envelope;
mod faults;
mod liveness;
mod member;
mod older;
mod proof;
mod snapshots;
mod suite;
mod urgent;
