//! Version constants.

/// The Consul version that this program reports, unless `compatible_version` names another.
pub const COMPATIBLE_VERSION: &str = "1.8.0";

/// The release of this implementation, which is the version of the workspace.
pub const BUILD: &str = env!("CARGO_PKG_VERSION");

/// The minimum supported Rust version.
pub const COMPILER: &str = env!("CARGO_PKG_RUST_VERSION");
