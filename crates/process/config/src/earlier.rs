//! Reads what a data directory tells about the behaviour with which an earlier release used it.
//!
//! Up to 0.6.0, an agent had the behaviour of Consul 0.7 unless a setting, its identity or its ticket chose that of 1.22.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use serde_json::Value;
use takeover::ticket::{Defect, Ticket, TicketError};

use crate::{ConfigError, read_file};

/// The empty file by which an agent records that it has started with the one behaviour. Earlier releases ignore it.
pub const BEHAVIOR_FILE: &str = "one-behavior";

/// What only a started agent leaves in its data directory. An operator may provide other files beforehand.
const TRACES: [&str; 4] = ["serf/local.snapshot", "raft/identity", "services", "checks"];

/// The most files of checks that are read.
const CHECK_FILES_MAX: usize = 100_000;

/// Who has used a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// No agent.
    New,
    /// An agent with the one behaviour.
    Current,
    /// An earlier release, or HashiCorp's program.
    Earlier,
    /// It is not known, because this user may not read the directory.
    Hidden,
}

pub(crate) fn origin(data_dir: &Path) -> Origin {
    let has = |name: &str| data_dir.join(name).try_exists();
    let is_denied = |error: io::Error| error.kind() == ErrorKind::PermissionDenied;
    match has(BEHAVIOR_FILE).map_err(is_denied) {
        Ok(true) => Origin::Current,
        Err(true) => Origin::Hidden,
        _ if TRACES.iter().any(|name| has(name).unwrap_or(false)) => Origin::Earlier,
        _ => Origin::New,
    }
}

/// Whether the ticket of a takeover stands for the choice of the behaviour of 1.22.
///
/// Every ticket does, unless an earlier release has served under it with the behaviour of 0.7.
pub(crate) fn ticket_chooses(data_dir: &Path, origin: Origin) -> Result<bool, ConfigError> {
    let load = |dir: &Path| match Ticket::load(dir) {
        // Another user may validate the files. A server reads the ticket again, and fails.
        Err(TicketError { defect: Defect::Io(error), .. })
            if error.kind() == ErrorKind::PermissionDenied =>
        {
            Ok(None)
        }
        loaded => loaded.map_err(|error| ConfigError::Unavailable(error.to_string())),
    };
    let given = load(data_dir)?;
    // A server that has taken over keeps a copy beside its log.
    Ok(match load(&data_dir.join("raft"))? {
        Some(used) => used.behavior_version != "0.7" || origin == Origin::Current,
        None => given.is_some(),
    })
}

/// Returns the sorted ids of the checks that were registered over HTTP and run a script.
pub(crate) fn stored_scripts(data_dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(data_dir.join("checks")).into_iter().flatten().flatten();
    let files = entries.take(CHECK_FILES_MAX).map(|entry| entry.path());
    let files = files.filter(|path| path.extension().is_none() && path.is_file());
    let mut ids = Vec::from_iter(files.filter_map(|path| {
        let file: Value = serde_json::from_slice(&read_file(&path).ok()?).ok()?;
        let is_set = |key| crate::unsupported::is_set(&file["ChkType"][key]);
        let id = file["Check"]["CheckID"].as_str()?;
        ["Script", "Args", "ScriptArgs"].into_iter().any(is_set).then(|| id.to_owned())
    }));
    ids.sort();
    ids
}
