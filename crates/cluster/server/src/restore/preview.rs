//! The dry run of a restore: compares an uploaded snapshot with the leader's state.

use std::io::BufReader;

use model::Error;
use rpc::{ByteStream, Consistency, RestoreOptions, RestoreSummary};
use state::diff::{PreviewLimits, preview_part, preview_whole};

use super::{READ_SIZE, Restorer, VerifiedArchive, verify_upload};
use crate::local::config::SnapshotExecution;

/// Verifies the archive like a restore, and returns what that would change. The caller has checked the token.
pub(crate) async fn preview(
    restorer: &Restorer,
    options: RestoreOptions,
    archive: ByteStream,
) -> Result<RestoreSummary, Error> {
    let permit = restorer.snapshots.admit_preview()?;
    let (VerifiedArchive { state, verified, part, .. }, review) =
        verify_upload(&restorer.local, options, archive).await?;
    // The upload may have outlasted this server's leadership.
    restorer.leadership.ensure_consistency(Consistency::Consistent).await?;
    super::memory::foresee(&restorer.local, verified.memory_bytes)?;
    let live = restorer.local.state.view();
    let compare = move || {
        // The work holds the permit, because it goes on when the request is cancelled.
        let _permit = permit;
        let _scope = scheduler::profile::enter("server;compare snapshot");
        let (state, limits) =
            (BufReader::with_capacity(READ_SIZE, state), PreviewLimits::default());
        match &part {
            None => preview_whole(&live, state, live.lock_rule(&verified.provenance), limits),
            Some(part) => preview_part(&live, state, part, &verified, limits),
        }
    };
    let compared = match restorer.local.config.snapshot_execution {
        SnapshotExecution::OnAThread => tokio::task::spawn_blocking(compare)
            .await
            .map_err(|_| Error::Internal("the comparison of the snapshot panicked".to_owned()))?,
        SnapshotExecution::InPlace => compare(),
    };
    let (changes, session_keys) = compared?;
    Ok(RestoreSummary { preview: Some(changes), session_keys, ..review.into_preview() })
}
