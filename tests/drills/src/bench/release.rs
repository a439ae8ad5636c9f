//! The settings that a measured program accepts. Each refuses some of the others'.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

/// The kind of a program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    /// This project's, from 0.4.0 on.
    Current,
    /// HashiCorp's 0.7.1, or an earlier release of this project.
    Earlier,
    /// HashiCorp's, from 1.0 on.
    HashiCorp1,
}

impl Release {
    pub(super) fn of(program: &Path) -> Result<Self> {
        let output = Command::new(program).arg("version").output();
        let output = output.with_context(|| format!("running {}", program.display()))?;
        let text = String::from_utf8_lossy(&output.stdout);
        Ok(match text.split_once("Build ").filter(|_| text.contains("Rust")) {
            Some((_, build)) if ["0.0.", "0.3."].iter().any(|it| build.starts_with(it)) => {
                Self::Earlier
            }
            Some(_) => Self::Current,
            None if text.starts_with("Consul v0.") => Self::Earlier,
            None => Self::HashiCorp1,
        })
    }

    /// Removes the settings that it lacks, and lifts its limit of 200 connections from one client.
    pub(super) fn adapt(self, settings: &mut Value) {
        let unknown: &[(&str, &str)] = match self {
            Self::Current => &[],
            Self::Earlier => {
                &[("", "behavior_version"), ("/performance", "worker_threads"), ("", "limits")]
            }
            Self::HashiCorp1 => {
                settings["limits"] = json!({"http_max_conns_per_client": 19_000});
                &[("", "behavior_version"), ("/performance", "worker_threads"), ("/ports", "rpc")]
            }
        };
        for (group, name) in unknown {
            if let Some(group) = settings.pointer_mut(group).and_then(Value::as_object_mut) {
                group.remove(*name);
            }
        }
    }
}
