//! Statistics of the running components, as `/v1/agent/self` and `consul info` show them.

use std::collections::BTreeMap;

/// The statistics of one component: names and values, both as text.
pub type Section = BTreeMap<String, String>;

/// The components by name, such as `raft` and `runtime`.
pub type Sections = BTreeMap<String, Section>;

/// A source of statistics, implemented where the components are put together.
pub trait Stats: Send + Sync + 'static {
    /// The current statistics. Called for each request, so it must neither block nor take long.
    fn sections(&self) -> Sections;
}

impl<F> Stats for F
where
    F: Fn() -> Sections + Send + Sync + 'static,
{
    fn sections(&self) -> Sections {
        self()
    }
}
