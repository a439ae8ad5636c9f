//! The rules of stored tokens and policies. Servers evaluate them, and snapshots for other releases translate them.

pub mod legacy;
pub mod policy;
mod sources;

pub use sources::RuleSources;
pub(crate) use sources::SUPPORTED_TEMPLATES;
