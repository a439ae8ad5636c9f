//! Version constants.

pub use config::COMPATIBLE_VERSION;

/// The release of this implementation, which is the version of the workspace.
pub const BUILD: &str = env!("CARGO_PKG_VERSION");

/// The minimum supported Rust version.
pub const COMPILER: &str = env!("CARGO_PKG_RUST_VERSION");
