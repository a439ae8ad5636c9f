//! `consul setup restore -dry-run`: the checks of a rebuild that follow the reading of its backup, without a data directory.

use anyhow::{Result, ensure};
use bootstrap::Command;
use config::Settings;
use model::Text;
use server::TrustTable;

use crate::commanded;
use crate::rebuild::NO_AUTHORITY;
use crate::restore::Fetched;

/// Fails where [`Preparation::finish`](super::Preparation::finish) would refuse the rebuild. It writes nothing.
///
/// # Errors
/// If the state can't be restored, or its cluster is running.
pub async fn check_rebuild(
    settings: &Settings,
    mut fetched: Fetched,
    is_clone: bool,
    skipped_prefixes: &[Text],
) -> Result<()> {
    commanded::check_join_addresses(settings, Command::Restore).await?;
    let view = fetched.state.view()?;
    if is_clone {
        view.to_copy(skipped_prefixes, &mut Default::default)?;
        return Ok(());
    }
    let table: &TrustTable = view.trust();
    ensure!(table.authority().is_some() && table.cluster().is_some(), NO_AUTHORITY);
    commanded::check_restore(settings, table, fetched.heartbeats).await
}
