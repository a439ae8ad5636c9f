//! Has every server try a new store, before the leader changes the settings.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use model::Error;
use protocol::ServerCall;
use tokio::time::timeout;

use super::{BackupTracker, destinations};

/// How long another server has to answer. It is longer than a [test](crate::local::config::CheckSetting::test).
const TIMEOUT: Duration = Duration::from_secs(20);

/// Tries the store of a request. The response has the reason of a failure, or no text.
pub(crate) async fn answer(backups: &BackupTracker, message: &[u8]) -> Bytes {
    let store = String::from_utf8_lossy(ServerCall::StoreTrial.body(message).unwrap_or_default());
    let failure = try_here(backups, &store).await.unwrap_or_default();
    ServerCall::StoreTrial.with_text(&failure).into()
}

/// Fails if a server can't use one of these stores. A server that is down doesn't count: the verdict has its test once it is back.
pub(super) async fn try_stores(backups: &BackupTracker, stores: &[&String]) -> Result<(), Error> {
    let failures = join_all(stores.iter().map(|it| try_everywhere(backups, it))).await.concat();
    if failures.is_empty() {
        return Ok(());
    }
    Err(Error::Invalid(format!("nothing was changed, since {}", failures.join("; "))))
}

/// Returns a sentence for each server that can't use the store.
async fn try_everywhere(backups: &BackupTracker, store: &str) -> Vec<String> {
    let local = &*backups.local;
    let request = Bytes::from(ServerCall::StoreTrial.with_text(store));
    let ask = async |peer: consensus::Peer| {
        let name = peer.name.clone();
        let response = timeout(TIMEOUT, local.transport.call(peer, request.clone())).await;
        let response = response.ok()?.ok()?;
        let why = ServerCall::StoreTrial.body(&response).filter(|why| !why.is_empty())?;
        Some((name, destinations::sentence(&String::from_utf8_lossy(why))))
    };
    let others = join_all(local.peers().into_iter().map(ask));
    let (own, others) = tokio::join!(biased; try_here(backups, store), others);
    let own = own.map(|why| (local.config.node_name.clone(), why));
    let failures = own.into_iter().chain(others.into_iter().flatten());
    failures.map(|(name, why)| format!("{name} cannot use {store}: {why}")).collect()
}

/// Returns why this server can't use the store.
async fn try_here(backups: &BackupTracker, store: &str) -> Option<String> {
    let check = backups.local.config.backup.check.as_ref()?;
    let tested = std::sync::Arc::clone(check).test(store.to_owned()).await;
    tested.err().map(|why| destinations::sentence(&why.to_string()))
}
