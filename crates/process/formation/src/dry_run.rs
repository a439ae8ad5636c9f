//! `consul setup restore -dry-run`: the checks of a rebuild that follow the reading of its backup, without a data directory.

use std::io::{BufReader, Seek as _};

use anyhow::{Result, ensure};
use config::Settings;
use model::Text;
use server::{TrustTable, View};

use crate::living;
use crate::rebuild::NO_AUTHORITY;
use crate::refusals::refuse_running_peers;
use crate::restore::{Fetched, State};

/// Fails where [`Preparation::finish`](super::Preparation::finish) would refuse the rebuild. It writes nothing.
///
/// # Errors
/// If the state can't be restored, or its cluster is running.
pub async fn check_rebuild(
    settings: &Settings,
    fetched: Fetched,
    is_clone: bool,
    skipped_prefixes: &[Text],
) -> Result<()> {
    refuse_running_peers(settings).await?;
    let view = load(fetched.state)?;
    if is_clone {
        view.to_copy(skipped_prefixes, &mut Default::default)?;
        return Ok(());
    }
    let table: &TrustTable = view.trust();
    ensure!(table.authority().is_some() && table.cluster().is_some(), NO_AUTHORITY);
    living::refuse(settings, table, fetched.heartbeats).await
}

fn load(state: State) -> Result<View> {
    match state {
        State::Built(view, _) => Ok(view),
        State::Archive(mut file) => {
            snapshots::verify_restore(BufReader::new(&file))?;
            file.rewind()?;
            Ok(snapshots::load_state(BufReader::new(file))?)
        }
    }
}
