//! Whole pools in seeded simulations, and one on real sockets.

#![allow(clippy::unwrap_used, reason = "a panic reports where the test failed")]

mod bans;
mod detection;
mod encryption;
mod faults;
mod large;
mod membership;
mod pool;
mod sockets;
mod wan;
