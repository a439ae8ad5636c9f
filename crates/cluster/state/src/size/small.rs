//! Tells the usual writes, which add little more than their own size, from those that may add far more.

use model::{Command, Registration, Text};

use crate::tables::catalog::Catalog;
use crate::view::View;

/// The most tags, ports, checks or services that a usual write has, or is multiplied by.
const USUAL_MAX: usize = 32;

impl View {
    /// Returns whether a command adds at most some kilobytes beyond its own size. It is quicker than [`View::growth`].
    ///
    /// Others may add a hundred times their size and more: each tag is in indexes, each check of a node is in all its
    /// instances, and a short template may compile to megabytes.
    pub fn has_small_growth(&self, command: &Command) -> bool {
        match command {
            Command::KeepUnchanged(command) => self.has_small_growth(command),
            Command::Kv(_) | Command::Txn(_) => true,
            Command::SessionCreate(session) => session.checks.len() <= USUAL_MAX,
            Command::Register(registration) => is_usual(registration, &self.state().catalog),
            _ => false,
        }
    }
}

fn is_usual(Registration { node, service, checks, .. }: &Registration, catalog: &Catalog) -> bool {
    if checks.len() > USUAL_MAX {
        return false;
    }
    if let Some(service) = service {
        let labels = service.tags.as_ref().map_or(0, Vec::len) + service.ports().len();
        let node_lower = node.name.to_lowercase();
        let no_service = Text::default();
        let mut own_checks = catalog.checks_with_service_id(&node_lower, &no_service);
        if labels > USUAL_MAX || own_checks.nth(USUAL_MAX).is_some() {
            return false;
        }
    }
    checks.iter().filter(|check| check.service_id.is_empty()).all(|check| {
        let name = if check.node.is_empty() { &node.name } else { &check.node };
        catalog.services_of(&name.to_lowercase()).nth(USUAL_MAX).is_none()
    })
}
