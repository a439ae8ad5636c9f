//! The checks of nodes without an agent.

use std::sync::Arc;

use model::{Check, Index, SERF_HEALTH, Text};

use crate::tables::Table;
use crate::view::View;

impl View {
    /// Returns the checks that have a definition, of the nodes without an agent, except those that follow a session.
    ///
    /// It visits every node.
    pub fn external_checks(&self) -> Vec<Arc<Check>> {
        let catalog = &self.state().catalog;
        let serf_health = Text::from(SERF_HEALTH).to_lowercase();
        let is_defined = |it: &Check| !it.definition().is_empty() && it.session_name().is_none();
        let mut checks = Vec::new();
        for node in catalog.nodes() {
            let name = node.name.to_lowercase();
            if catalog.check(&name, &serf_health).is_none() {
                checks.extend(catalog.checks_of(&name).filter(|it| is_defined(it)).cloned());
            }
        }
        checks
    }

    /// Returns the index of the last change of any node or check.
    pub fn checks_index(&self) -> Index {
        self.state().indexes.max(&[Table::Nodes, Table::Checks])
    }
}
