//! Withholds an empty state while the datacenter waits for that of its former servers.

use std::sync::atomic::{AtomicBool, Ordering};

use model::{CatalogServices, Command, Error, Filter as _};
use rpc::ServerError;
use store::{Read as _, View, WatchSet};

use crate::local::LocalServer;

/// Whether requests are refused.
#[derive(Debug, Default)]
pub(crate) struct Hold(AtomicBool);

impl Hold {
    /// Begins or ends the hold. A cluster with data goes on, so that a stray agent can't stop it.
    pub(crate) fn set(&self, view: &View, is_wanted: bool) {
        let is_blank = || {
            let services = || CatalogServices.read(view, &mut WatchSet::disabled()).response;
            view.key_count() == 0 && view.sessions().next().is_none() && services().row_count() <= 1
        };
        self.0.store(is_wanted && is_blank(), Ordering::Relaxed);
    }
}

/// Fails during a hold, and while the state is that of a replaced generation.
pub(crate) fn check(local: &LocalServer) -> Result<(), ServerError> {
    local.generations.check()?;
    if !local.hold.0.load(Ordering::Relaxed) || local.state.view().restore_index() > 0 {
        return Ok(());
    }
    Err(ServerError::Failed(Error::Unavailable(
        "this cluster is empty, and its agents have had HashiCorp's servers; restore their snapshot, or set serve_without_restore".to_owned(),
    )))
}

/// Like [`check`], but lets the operator get a token for the restore.
pub(crate) fn check_write(local: &LocalServer, command: &Command) -> Result<(), ServerError> {
    if matches!(command, Command::Acl(op) if op.is_bootstrap()) {
        local.generations.check()
    } else {
        check(local)
    }
}
