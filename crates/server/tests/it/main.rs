//! Tests of servers through their `Cluster` handle, on in-memory disks.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod access;
mod events;
mod forwarding;
mod members;
mod partial_restores;
mod pipelines;
mod restores;
mod rpc_network;
mod scheduling;
mod servers;
mod sessions;
mod setup;
mod simulation;
mod snapshots;
mod suite;
