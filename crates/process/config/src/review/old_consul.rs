//! Tells what changes for an agent that ran HashiCorp's Consul 0.7.
//!
//! A configuration doesn't show which release has read it, so every review names these changes.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::keys::Values;
use crate::{Document, Settings, definitions, read_file, unsupported};

/// The most ids of checks in a message.
const SHOWN_IDS_MAX: usize = 5;

/// The most files of checks that are read.
const CHECK_FILES_MAX: usize = 100_000;

/// Returns each change that concerns these settings, with its remedy.
pub(super) fn changes(document: &Document, settings: &Settings) -> Vec<String> {
    let values = Values::new(&[document]);
    let has_acls = settings.acl.server.is_enabled();
    let telemetry = &settings.telemetry;
    let has_sink =
        telemetry.statsd.is_some() || telemetry.statsite.is_some() || telemetry.dogstatsd.is_some();
    let stops_file_scripts = !settings.local.runs_file_scripts
        && !values.enable_local_script_checks.is_set()
        && definitions::script_checks(document).next().is_some();

    let mut changes = vec![
        "a write of the same value wakes no watch; change the value or its flags",
        "the checks that a session names add to serfHealth; to replace it, also send \"NodeChecks\": []",
        "commands print the columns of a current Consul; use -format=json in scripts",
    ];
    if has_acls {
        changes.push(
            "a denied read of a key gets status 403 instead of 404; grant read where a key is meant to look missing",
        );
    }
    if has_sink && !values.telemetry_single_prefix.is_set() {
        changes.push(
            "metrics begin with consul. instead of consul.consul.; to keep their names, set \
             telemetry.single_prefix = false",
        );
    }
    if stops_file_scripts {
        changes.push(
            "enable_script_checks = false also stops the scripts of checks in files; to run those, set \
             enable_local_script_checks = true",
        );
    }
    if has_acls && !values.acl_enforce_version_8.is_set() && !values.acl_enabled.get() {
        changes.push(
            "ACL rules for nodes, sessions and agents apply by default, so tokens without them get empty DNS \
             answers and can't register; grant those rules and set acl_enforce_version_8 = true, or set \
             acl_enforce_version_8 = false",
        );
    }
    let scripts = stopped_scripts(&values, settings);
    changes.extend(scripts.as_deref());
    changes.iter().map(|change| format!("unlike with Consul 0.7, {change}")).collect()
}

/// Names the script checks that the agent has stored, unless the settings say whether they run.
fn stopped_scripts(values: &Values<'_>, settings: &Settings) -> Option<String> {
    if values.enable_script_checks.is_set()
        || values.enable_local_script_checks.given() == Some(false)
    {
        return None;
    }
    let ids = stored_scripts(settings.node.data_dir.as_deref()?);
    if ids.is_empty() {
        return None;
    }
    let shown = Vec::from_iter(ids.iter().take(SHOWN_IDS_MAX).map(|id| format!("{id:?}")));
    let more = if ids.len() > SHOWN_IDS_MAX { " and more" } else { "" };
    Some(format!(
        "script checks over HTTP are off by default, and this agent has stored some ({}{more}); set \
         enable_script_checks = true to run them, or enable_script_checks = false to leave them critical; with \
         false, scripts in files need enable_local_script_checks = true",
        shown.join(", ")
    ))
}

/// Returns the sorted ids of the checks that were registered over HTTP and run a script.
///
/// The data directory may be on another machine, so one that can't be read has none.
fn stored_scripts(data_dir: &Path) -> Vec<String> {
    let Ok(entries) = fs::read_dir(data_dir.join("checks")) else { return Vec::new() };
    let mut ids = Vec::new();
    for entry in entries.flatten().take(CHECK_FILES_MAX) {
        let path = entry.path();
        if path.extension().is_none() && path.is_file() {
            ids.extend(script_id(&path));
        }
    }
    ids.sort();
    ids
}

/// Returns the id of the check in a file, if it runs a script.
fn script_id(path: &Path) -> Option<String> {
    let bytes = read_file(path).ok()?;
    let stored: Value = serde_json::from_slice(&bytes).ok()?;
    let is_set = |key| unsupported::is_set(&stored["ChkType"][key]);
    if !["Script", "Args", "ScriptArgs"].into_iter().any(is_set) {
        return None;
    }
    stored["Check"]["CheckID"].as_str().map(str::to_owned)
}
