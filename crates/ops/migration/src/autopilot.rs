//! Carries the rules of autopilot from one side to the other. They belong to the servers, so a restore doesn't.

use std::fs::File;

use anyhow::{Context as _, Result, bail};
use client::{AutopilotConfiguration, Client, QueryOptions, WriteOptions};
use gocompat::GoDuration;
use serde_json::Value;
use snapshots::Release;
use wording::labeled;

use super::convert::convert_with;

/// The rules of Consul Enterprise, which our servers refuse.
const ENTERPRISE: [&str; 2] = ["RedundancyZoneTag", "UpgradeVersionTag"];

/// Returns the rules of a cluster; `None` if its release has no autopilot, or they only come from its files.
pub(super) async fn read(server: &Client) -> Result<Option<AutopilotConfiguration>> {
    match server.autopilot_configuration(&QueryOptions::default()).await {
        Ok(rules) => Ok(Some(rules).filter(|it| it.modify_index > 0)),
        Err(client::Error::Unexpected { code: 404, .. }) => Ok(None),
        Err(error) => Err(error).context("Error reading the rules of autopilot"),
    }
}

/// Returns the names of the rules that [`write`] leaves out.
pub(super) fn left_out(rules: &AutopilotConfiguration) -> impl Iterator<Item = &'static str> {
    ENTERPRISE.into_iter().filter(|name| rules.other.get(*name).is_some_and(|it| it != ""))
}

/// Gives these rules to our servers.
pub(super) async fn write(new: &Client, rules: &AutopilotConfiguration) -> Result<()> {
    const WRITING: &str = "Error moving the rules of autopilot";
    let mut rules = rules.clone();
    rules.other.retain(|name, _| !ENTERPRISE.contains(&&**name));
    // Another command may be writing the same rules.
    for _ in 0..3 {
        let current = new.autopilot_configuration(&QueryOptions::default()).await;
        rules.modify_index = current.context(WRITING)?.modify_index;
        let written = new.autopilot_cas_choosing_cleanup(&rules, &WriteOptions::default()).await;
        if written.context(WRITING)? {
            return Ok(());
        }
    }
    bail!("{WRITING}: something else keeps changing them")
}

/// Converts a snapshot of ours for HashiCorp's servers, with these rules in it. Also returns the lines that say what it lacks.
pub(super) fn convert(
    snapshot: File,
    release: Release,
    datacenter: &str,
    rules: Option<&AutopilotConfiguration>,
) -> Result<(File, Vec<String>)> {
    convert_with(snapshot, release, datacenter, rules.map(stored).transpose()?)
}

fn stored(rules: &AutopilotConfiguration) -> Result<model::AutopilotConfig> {
    let duration = |text: &str| {
        let parsed = GoDuration::parse(text).map(GoDuration::to_std);
        parsed.map_err(|why| labeled!("the rules of autopilot have the duration {text:?}: {why}"))
    };
    Ok(model::AutopilotConfig {
        cleanup_dead_servers: rules.cleanup_dead_servers,
        last_contact_threshold: duration(&rules.last_contact_threshold)?,
        max_trailing_logs: rules.max_trailing_logs,
        min_quorum: rules.min_quorum,
        server_stabilization_time: duration(&rules.server_stabilization_time)?,
        create_index: rules.modify_index,
        modify_index: rules.modify_index,
        disable_upgrade_migration: rules.other.get("DisableUpgradeMigration")
            == Some(&Value::Bool(true)),
        is_cleanup_default: false,
    })
}
