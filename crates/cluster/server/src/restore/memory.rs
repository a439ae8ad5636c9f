//! Refuses a restore or an undo whose state would not fit into the memory of a server, beside the present one.

use model::Error;
use model::capacity::require_memory_to_load;

use super::room::{self, Candidates, Cause};
use crate::local::LocalServer;
use crate::proposer::Proposer;

fn require_beside(local: &LocalServer, used_bytes: u64, loaded_bytes: u64) -> Result<(), Error> {
    match local.capacity.smallest_memory() {
        Some((server, bytes)) => require_memory_to_load((&server, bytes), used_bytes, loaded_bytes),
        None => Ok(()),
    }
}

/// Fails unless all servers can load so many bytes now.
pub(crate) fn require(local: &LocalServer, loaded_bytes: u64) -> Result<(), Error> {
    require_beside(local, local.state.view().size().total(), loaded_bytes)
}

/// Fails unless [`free`] would succeed.
pub(super) fn foresee(local: &LocalServer, loaded_bytes: u64) -> Result<(), Error> {
    let view = local.state.view();
    require_beside(local, view.size().total() - view.spare_bytes(), loaded_bytes)
}

/// Drops as many kept states as a restore needs, once [`foresee`] has passed. Returns the warnings about them.
pub(super) async fn free(
    local: &LocalServer,
    proposer: &Proposer,
    loaded_bytes: u64,
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    let candidates = Candidates::of(&local.state.view());
    for kept in candidates.all.iter().take_while(|kept| !kept.is_guard) {
        if require(local, loaded_bytes).is_ok() {
            break;
        }
        warnings.push(room::forget(local, proposer, (kept.index, Cause::Memory)).await?);
    }
    Ok(warnings)
}
