//! The rules of `consul doctor`: pure functions from [`facts`] to [`Finding`]s.
//!
//! `examiner` collects the facts. Start with [`diagnose_agent`]; a new rule is a function in `rules/`.

pub mod facts;
mod finding;
mod rules;

pub use finding::{Finding, Severity};
pub use rules::{diagnose_agent, diagnose_files, diagnose_startup, mebibytes};
