//! Test tools that several crates share.
//!
//! | for | use |
//! | --- | --- |
//! | a cluster with prepared responses | [`FakeCluster`] |
//! | the same behind the servers' RPC | [`FakeServer`] |
//! | tests that every implementation of `Cluster` must pass | [`cluster_suite`] |
//! | the log lines of a test | [`Log`] |
//! | a test whose tool is missing | [`skip()`] |
//! | an input that is small in CI, and large before a release | [`size()`] |
//! | TLS certificates | [`Authority`] |
//! | the stable encoding of messages | [`assert_recorded`] |
//! | names that users depend on | [`released`] |
//!
//! Only tests may depend on this crate. The crate `harness` runs the program as a process.

pub mod catalog;
mod certificates;
mod fake_cluster;
mod fake_server;
mod log;
mod recorded;
pub mod released;
mod size;
mod skip;
mod suite;
pub mod summary;

pub use certificates::{Authority, CertificateFiles, Validity};
pub use fake_cluster::{FakeCluster, FakeResponse, ReceivedRequest};
pub use fake_server::FakeServer;
pub use log::Log;
pub use recorded::{assert_recorded, name_variants, recording};
pub use size::size;
pub use skip::skip;
pub use suite::{TestCluster, cluster_suite};
