//! `-init -restore`: fills an empty data directory from a snapshot, before any other agent can see this server.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use authority::certificates::role_name;
use authority::directory::Directory;
use config::Settings;
use consensus::RealDisk;
use rpc::enrollment::{Connection, Expected};
use rpc::{DisconnectedClient, RestoreOptions, StreamError};
use server::{BootstrapMode, Dependencies, NoPeers, Server, SystemClock, TrustTable};

use super::{now_ms, secured, write_private};
use crate::run::data_dir;
use crate::run::node::{HISTORY_DIR, LOG_DIR, open_history, raft_config, server_config};

/// The file that says that the log and the journal belong to a restore that has not ended.
fn marker(dir: &Path) -> PathBuf {
    Directory::of(dir).path().join("restoring")
}

/// Removes what an interrupted or refused restore has written.
pub(super) fn discard_unfinished(dir: &Path) -> Result<()> {
    if !marker(dir).exists() {
        return Ok(());
    }
    for part in [LOG_DIR, HISTORY_DIR].map(|it| dir.join(it)).iter().filter(|it| it.exists()) {
        fs::remove_dir_all(part).with_context(|| format!("removing {}", part.display()))?;
    }
    finish(dir)
}

/// Makes the restored data the server's own.
pub(super) fn finish(dir: &Path) -> Result<()> {
    match fs::remove_file(marker(dir)) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

/// Restores the snapshot, and returns its authority. The caller ends with [`finish`] or [`discard_unfinished`].
pub(super) async fn restore(settings: &Settings, dir: &Path, file: File) -> Result<TrustTable> {
    write_private(&marker(dir), b"")?;
    let restored = async {
        secured::record(dir, true)?;
        let table = load(settings, dir, file).await?;
        refuse_running(&table).await.map(|()| table)
    };
    restored.await.or_else(|error| discard_unfinished(dir).and(Err(error)))
}

/// Restores with a server that has no listener and no gossip.
async fn load(settings: &Settings, dir: &Path, mut file: File) -> Result<TrustTable> {
    data_dir::create_private(&dir.join("scratch"))?;
    let mut config = server_config(settings, dir.join("scratch"), None);
    config.acl = server::Acl::default();
    let dependencies = Dependencies {
        disk: Arc::new(RealDisk::open(&dir.join(LOG_DIR))?),
        history_disk: open_history(dir),
        transport: Arc::new(NoPeers),
        calls: Arc::new(DisconnectedClient),
        clock: Arc::new(SystemClock),
        gossip: None,
        wan: None,
    };
    let log = raft_config(settings, &config);
    let server = Server::start(config, log, dependencies, BootstrapMode::Bootstrap).await?;
    let (sender, archive) = rpc::byte_stream();
    tokio::task::spawn_blocking(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Some(piece) = match file.read(&mut buffer) {
            Ok(0) => None,
            read => Some(
                read.map(|count| bytes::Bytes::copy_from_slice(&buffer[..count]))
                    .map_err(|it| StreamError(it.to_string())),
            ),
        } {
            if !sender.blocking_send(piece) {
                break;
            }
        }
    });
    let restored = async {
        server.wait_for_leader(Duration::from_secs(60)).await?;
        server.cluster().restore(RestoreOptions::default(), archive).await?;
        anyhow::Ok(server.mark_rebuilt().await?)
    };
    let restored = restored.await.map(|()| server.trust());
    server.shutdown().await;
    restored.context("restoring the snapshot")
}

/// Fails if a server of the snapshot's cluster answers at one of the addresses that it has.
async fn refuse_running(table: &TrustTable) -> Result<()> {
    let Some((authority, cluster)) = table.authority().zip(table.cluster()) else { return Ok(()) };
    ensure!(!authority.roots.all.is_empty(), "the snapshot's authority has no root");
    let hashes =
        &Vec::from_iter(authority.roots.all.iter().map(|root| authority::hash(&root.certificate)));
    let name = &role_name("server", &cluster.datacenter, &cluster.domain);
    let probes = cluster.servers.iter().map(async |address| {
        Connection::open(address, Expected::Roots { hashes, name, now_ms: now_ms() })
            .await
            .ok()
            .map(|_| address)
    });
    if let Some(address) = futures::future::join_all(probes).await.into_iter().flatten().next() {
        bail!(
            "-restore is refused: the server at {address} belongs to the snapshot's cluster, and is running. Stop all of \
             its servers, or join it with a token and use 'consul snapshot restore'"
        );
    }
    Ok(())
}
