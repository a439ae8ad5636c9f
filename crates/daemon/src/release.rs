//! Version constants.

/// The Consul version that this program reports, unless `compatible_version` names another.
pub const COMPATIBLE_VERSION: &str = "1.8.0";

/// The release of this implementation. The crates are not published and have no version of their own.
pub const BUILD: &str = "0.4.0";

/// The minimum supported Rust version.
pub const COMPILER: &str = env!("CARGO_PKG_RUST_VERSION");
