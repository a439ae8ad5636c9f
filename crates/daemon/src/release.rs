//! Version constants.

/// The Consul version that this program is compatible with and reports to clients.
pub const COMPATIBLE_VERSION: &str = "0.7.1";

/// The version of this implementation.
pub const BUILD: &str = env!("CARGO_PKG_VERSION");

/// The minimum supported Rust version.
pub const COMPILER: &str = env!("CARGO_PKG_RUST_VERSION");
