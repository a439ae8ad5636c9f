//! Goes on with the attempt of a server that has restarted, before it starts to serve.
//!
//! A survivor restarts on purpose, since Raft's configuration and its state can only be replaced while it is stopped. Any
//! server may also have crashed, and another may have taken over since.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow};
use authority::directory::Directory;
use bootstrap::{Promise, Renewal, Source, Stage};
use config::Settings;
use data_dir::layout::PEERS_FILE;
use platform::file::{Readers, replace};
use telemetry::logging::print_notice;
use tokio::time::sleep;
use wording::printable;

use crate::applicant::block_on;
use crate::promise_file::{PromiseFile, lease_of};
use crate::rebuild::{FetchLatest, Latest, configured_keys};
use crate::{restart, staging};

/// The pause after a renewal has failed.
const RETRY: Duration = Duration::from_secs(2);

/// Completes, undoes or gives up the attempt that this server has begun, if there is one.
///
/// Returns whether its identity has changed, so that the configuration must be read again.
///
/// # Errors
/// If the data directory is in use, or can't be changed.
pub fn resume(settings: &Settings, fetch: FetchLatest<'_>) -> Result<bool> {
    let dir = settings.node.data_dir.as_deref().filter(|_| settings.server.enabled);
    let Some(dir) = dir.filter(|dir| dir.is_dir()) else { return Ok(false) };
    let file = PromiseFile::open(dir)?;
    let Some(promise) = file.found.clone() else { return Ok(false) };
    if matches!(promise.stage, Stage::Given | Stage::Established) {
        return Ok(false);
    }

    let _lock = data_dir::open(settings)?;
    let was_committed = staging::is_committed(dir);
    if was_committed {
        staging::complete(dir)?;
    }
    let has_cluster = Directory::of(dir).load()?.is_some() || data_dir::has_log(dir);
    if promise.stage == Stage::Begun || !has_cluster {
        give_up(settings, &file, &promise)?;
        return Ok(false);
    }

    let is_superseded = block_on(Box::pin(is_superseded(settings, &promise)))?;
    let started = Promise { stage: Stage::Started, ..promise.clone() };
    match (promise.stage, &promise.attempt.source) {
        (Stage::Restarting, _) if is_superseded => {
            staging::remove(&dir.join(PEERS_FILE))?;
            file.save(None)?;
            Ok(false)
        }
        (Stage::Restarting, Some(Source::Store(store))) if !was_committed => {
            if let Err(error) = rebuild_in_place(settings, dir, store, fetch) {
                let cause = format!("{error:#}");
                print_notice(&format!(
                    "==> WARNING: the recovery has failed: {}",
                    printable(&cause)
                ));
                staging::forget(dir)?;
                give_up(settings, &file, &promise)?;
                return Ok(false);
            }
            let aside = staging::set_aside(dir)?;
            print_notice(&format!("    This server's former data is in {}", aside.display()));
            staging::commit(dir)?;
            file.save(Some(&started))?;
            Ok(true)
        }
        (Stage::Restarting, Some(Source::Survivor)) => {
            let own = serde_json::to_vec(&[raft_address(settings)])?;
            replace(&dir.join(PEERS_FILE), &own, Readers::Owner)?;
            file.save(Some(&started))?;
            Ok(false)
        }
        _ if is_superseded => {
            let aside = staging::set_aside(dir)?;
            file.save(None)?;
            print_notice(&format!(
                "==> WARNING: another server has made the cluster while this one was away; its data is now in {}",
                aside.display()
            ));
            Ok(true)
        }
        _ => {
            file.save(Some(&started))?;
            Ok(was_committed)
        }
    }
}

fn raft_address(settings: &Settings) -> String {
    let ip = settings.gossip.lan.advertise.ip();
    std::net::SocketAddr::new(ip, settings.network.rpc_advertise.port()).to_string()
}

/// Renews the claim, and returns whether another server has ended it. A person's attempt goes on in any case.
async fn is_superseded(settings: &Settings, promise: &Promise) -> Result<bool> {
    let mut has_said = false;
    loop {
        let renewal = match lease_of(settings, promise) {
            Some(Ok(lease)) => lease.renew().await,
            Some(Err(cause)) => Err(cause),
            None => return Ok(false),
        };
        match renewal {
            _ if promise.attempt.is_commanded => return Ok(false),
            Ok(renewal) => return Ok(renewal == Renewal::Superseded),
            Err(cause) if !has_said => {
                has_said = true;
                print_notice(&format!(
                    "==> Waiting: the store must tell whether another server has made the cluster: {}",
                    printable(&cause)
                ));
            }
            Err(_) => {}
        }
        sleep(RETRY).await;
    }
}

/// Ends an attempt that has changed nothing. If the store fails, the claim expires.
fn give_up(settings: &Settings, file: &PromiseFile, promise: &Promise) -> Result<()> {
    if let Some(Ok(lease)) = lease_of(settings, promise) {
        let _ = block_on(Box::pin(async { Ok(lease.release().await) }));
    }
    Ok(file.save(None)?)
}

/// Stages the latest state of a store beside the data of this survivor, which lacks some of its writes.
fn rebuild_in_place(
    settings: &Settings,
    dir: &Path,
    store: &str,
    fetch: FetchLatest<'_>,
) -> Result<()> {
    print_notice(&format!("==> Recovering the cluster from {}...", printable(store)));
    staging::use_scratch(dir)?;
    let keys = match restart::passed_keys()? {
        Some(keys) => Some(keys),
        None => configured_keys(settings).map_err(|cause| anyhow!(cause))?,
    };
    let mut settings = settings.clone();
    settings.identity.is_enrolled = false;
    let latest = Latest::fetch(&settings, store, keys, fetch)?;
    block_on(Box::pin(latest.stage(&settings, dir)))
}
