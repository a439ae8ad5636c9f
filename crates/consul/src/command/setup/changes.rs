//! What a run has changed, which `-format=json` tells a tool such as Ansible.

use std::path::Path;

use serde_json::{Value, json};

use crate::console::Console;
use crate::flags::Parsed;
use crate::outcome::{Failure, OK, Status};
use crate::output;

/// What a run has done to the service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ServiceChange {
    #[default]
    Unchanged,
    /// It ran, but would not have started with the machine.
    Enabled,
    Started,
    Restarted,
    Stopped,
}

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The files and directories that were made or written.
    paths: Vec<String>,
    pub(super) service: ServiceChange,
}

impl Changes {
    pub(super) fn add(&mut self, path: &Path) {
        let path = path.display().to_string();
        if !self.paths.contains(&path) {
            self.paths.push(path);
        }
    }

    fn to_json(&self) -> Value {
        let service = match self.service {
            ServiceChange::Unchanged => "unchanged",
            ServiceChange::Enabled => "enabled",
            ServiceChange::Started => "started",
            ServiceChange::Restarted => "restarted",
            ServiceChange::Stopped => "stopped",
        };
        let is_changed = !self.paths.is_empty() || self.service != ServiceChange::Unchanged;
        json!({"Changed": is_changed, "Paths": self.paths, "Service": service})
    }
}

/// Runs a command. With `-format=json`, its lines go to standard error, and standard output gets its changes.
///
/// They are printed after a failure too, since a run that has waited in vain has still set the machine up.
pub(super) fn report(
    parsed: &Parsed,
    console: &mut Console<'_>,
    command: fn(&Parsed, &mut Changes, &mut Console<'_>) -> Result<(), Failure>,
) -> Result<Status, Failure> {
    let mut changes = Changes::default();
    let outcome = output::with_instructions(parsed, console, |console| {
        command(parsed, &mut changes, console)
    });
    output::conclude(parsed, console, &changes.to_json());
    outcome.map(|()| OK)
}
