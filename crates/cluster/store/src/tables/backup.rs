//! The settings of the servers' own backup. They belong to the servers, so snapshots omit them and restores keep them.

use std::sync::Arc;

use model::backup::Settings;

use crate::view::View;

impl View {
    /// Returns the settings of the servers' backup, if they were ever written.
    pub fn backup(&self) -> Option<&Arc<Settings>> {
        self.state().backup.as_ref()
    }
}
