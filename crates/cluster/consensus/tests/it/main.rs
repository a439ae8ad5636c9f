//! Tests of the replicated log through its public API.

#![allow(clippy::unwrap_used, reason = "a panic reports where the test failed")]

mod single;

mod damage;
mod disk;
mod failover;
mod formats;
mod members;
mod missing;
mod recovery;
mod repair;
mod simulation;
mod transfer;
mod vanished;
