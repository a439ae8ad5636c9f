//! Tests of stores against servers of their protocols, which run in the test's process and inject faults.

#![allow(clippy::unwrap_used, reason = "a panic reports where the test failed")]

#[macro_use]
mod suite;
mod attempts;
mod azure_credentials;
mod buckets;
mod credentials;
mod emulations;
mod faults;
mod history;
mod s3;
mod server;
mod signatures;
mod uploads;
