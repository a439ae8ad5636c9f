//! The sources of settings, in order of precedence.

use config::Document;
use config::snapshot_agent::{Block, Values};
use serde_json::Value;

/// The values of several sources.
pub(super) struct Layers<'a> {
    /// The sources, in order of precedence.
    pub(super) documents: Vec<&'a Document>,
    /// The value of each key in the first source that has one.
    pub(super) values: Values<'a>,
}

impl<'a> Layers<'a> {
    pub(super) fn new(documents: Vec<&'a Document>) -> Self {
        Self { values: Values::new(&documents), documents }
    }

    /// Adds the values of a destination, with the highest precedence.
    pub(super) fn with_block(&self, block: &'a Block) -> Self {
        Self::new([&block.values].into_iter().chain(self.documents.iter().copied()).collect())
    }

    /// Returns the first key that is set and that `matches`.
    pub(super) fn first_key(&self, matches: impl Fn(&str, &Value) -> bool) -> Option<&'static str> {
        let mut entries = self.documents.iter().flat_map(|document| document.entries());
        entries.find(|(path, value)| matches(path, value)).map(|(path, _)| path)
    }
}
