//! Recovers a server after a permanent loss of quorum, with the servers that an operator has listed in `raft/peers.json`.

use std::sync::Arc;

use anyhow::Result;
use config::Settings;
use consensus::Disk;
use data_dir::layout::PEERS_FILE;
use pools::join;
use server::GossipContext;
use telemetry::logging::print_notice;

/// Replaces the Raft configuration if the file exists. Call it before the log is opened.
///
/// # Errors
/// If the file is invalid, or the log can't be changed.
pub async fn recover(
    settings: &Settings,
    log: &consensus::Config,
    disk: Arc<dyn Disk>,
    context: GossipContext<'_>,
) -> Result<()> {
    let Some(data_dir) = &settings.node.data_dir else { return Ok(()) };
    let path = data_dir.join(PEERS_FILE);
    // The recovery may wait for the listed servers to appear in gossip.
    let joining = join::until_dropped(settings, context.gossip);
    let recovered = tokio::select! {
        biased;
        recovered = server::recover_with_gossip(&path, log, disk, context) => recovered?,
        never = joining => match never {},
    };
    if let Some(members) = recovered {
        print_notice(&format!(
            "==> WARNING: {} replaced the Raft configuration: {}",
            path.display(),
            members.join(", ")
        ));
    }
    Ok(())
}
