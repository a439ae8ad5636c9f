//! Refuses a start until the operator has settled each conflict with an earlier behaviour, and then records that.

use std::fs::File;
use std::io::ErrorKind;

use config::{BEHAVIOR_FILE, Settings};

/// Fails with all conflicts that stop a start.
pub(crate) fn refuse_conflicts(settings: &Settings) -> anyhow::Result<()> {
    let open = settings.diagnostics.conflicts.iter().filter(|it| it.stops_start);
    let lines: String = open.flat_map(|it| ["\n* ", &it.text]).collect();
    anyhow::ensure!(
        lines.is_empty(),
        "these changes since the behaviour of Consul 0.7 need a decision before the agent starts:{lines}"
    );
    Ok(())
}

/// Marks the directory before any data is written, so that no later start takes that data for an earlier release's.
///
/// It needs no sync of its own, since a new agent syncs the directory for its node id. A full disk must not stop a start.
pub(crate) fn record(settings: &Settings) {
    let Some(data_dir) = &settings.node.data_dir else { return };
    let path = data_dir.join(BEHAVIOR_FILE);
    if let Err(error) = File::create_new(&path)
        && error.kind() != ErrorKind::AlreadyExists
    {
        tracing::warn!("cannot create {}: {error}", path.display());
    }
}
