//! Fills an empty data directory from a snapshot, before any other agent can see this server.

use std::fs::File;
use std::io::{BufReader, ErrorKind, Read as _, Seek as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use authority::directory::Identity;
use config::Settings;
use consensus::{Disk as _, RealDisk};
use data_dir::layout::LOG_DIR;
use identity::secured;
use model::{Index, Text};
use rpc::{DisconnectedClient, StreamError};
use server::{
    BootstrapMode, Dependencies, NoPeers, RebuildOptions, RebuildSource, Rebuilt, Server,
    SystemClock, View,
};
use tokio::time::{Instant, sleep};

use crate::living::Heartbeats;
use crate::server_config::{open_history, raft_config, server_config};

/// How long a server that is alone may take to read its log.
const START_TIMEOUT: Duration = Duration::from_secs(600);

/// How long the threads of a stopped server may take to finish their work on its files.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

const RELEASE_POLL: Duration = Duration::from_millis(5);

/// The state that a rebuild begins with.
#[derive(Debug)]
pub enum State {
    /// That of a continuous backup, and an index far above all that the lost cluster is known to have had.
    Built(View, Index),
    /// A decrypted snapshot.
    Archive(File),
}

impl State {
    /// Returns it in memory. An archive is left as it was.
    pub(crate) fn view(&mut self) -> Result<View> {
        match self {
            Self::Built(view, _) => Ok(view.clone()),
            Self::Archive(file) => {
                snapshots::verify_restore(BufReader::new(&*file))?;
                file.rewind()?;
                let view = snapshots::load_state(BufReader::new(&*file))?;
                file.rewind()?;
                Ok(view)
            }
        }
    }
}

/// What a rebuild has read from the backup.
#[derive(Debug)]
pub struct Fetched {
    /// The state.
    pub state: State,
    /// The highest rank of a generation that the backup has recorded.
    pub rank: u64,
    /// The prefixes of the keys that the lost cluster's history left out.
    pub unrecorded_prefixes: Vec<String>,
    /// The heartbeats that must have stopped; `None` if the operator overrules them, or no cluster is replaced.
    pub heartbeats: Option<Heartbeats>,
    /// Whether a warning has said that later writes may exist.
    pub has_doubts: bool,
}

/// What a snapshot is restored for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To replace a lost cluster, whose servers must not be running.
    Rebuild,
    /// To begin another cluster, which never contacts the one that was backed up.
    Clone,
    /// To try a rebuild beside the running cluster.
    Rehearsal,
}

/// A snapshot that is ready to be restored.
pub(crate) struct Snapshot {
    pub(crate) fetched: Fetched,
    pub(crate) purpose: Purpose,
    pub(crate) skipped_prefixes: Vec<Text>,
}

/// Restores the snapshot into an empty folder.
pub(crate) async fn restore(
    settings: &Settings,
    dir: &Path,
    snapshot: Snapshot,
) -> Result<Rebuilt> {
    secured::record(dir, true)?;
    load(settings, dir, snapshot).await
}

/// Returns what the restore has left out.
pub(crate) fn warnings(rebuilt: &Rebuilt) -> Vec<String> {
    let skipped = rebuilt.summary.skipped.iter();
    let skipped =
        skipped.map(|(kind, count)| format!("{count} records of type {kind} are left out"));
    skipped.chain(rebuilt.summary.warnings.iter().cloned()).collect()
}

/// Starts a server that has no listener and no gossip, and waits until it leads.
pub(crate) async fn start(
    settings: &Settings,
    dir: &Path,
    identity: Option<&Identity>,
) -> Result<Server> {
    data_dir::create_private(&dir.join("scratch"))?;
    let mut config = server_config(settings, dir.join("scratch"), identity);
    config.acl = server::Acl::default();
    let dependencies = Dependencies {
        disk: Arc::new(RealDisk::open(&dir.join(LOG_DIR))?),
        history_disk: open_history(dir, settings),
        transport: Arc::new(NoPeers),
        calls: Arc::new(DisconnectedClient),
        clock: Arc::new(SystemClock),
        gossip: None,
        wan: None,
    };
    let log = raft_config(settings, &config);
    let server = Server::start(config, log, dependencies, BootstrapMode::Bootstrap).await?;
    if let Err(error) = server.wait_for_leader(START_TIMEOUT).await {
        stop(server, dir).await?;
        return Err(error).context("starting the server");
    }
    Ok(server)
}

/// Stops a server of [`start`], and returns when this process can start another one in the directory, or remove it.
pub(crate) async fn stop(server: Server, dir: &Path) -> Result<()> {
    server.shutdown().await;
    drop(server);
    wait_for_release(&dir.join(LOG_DIR)).await.context("waiting for the stopped server's files")
}

/// Waits until the lock of a log is free. It lasts as long as any task or thread has the disk, and some outlive a shutdown.
async fn wait_for_release(log_dir: &Path) -> std::io::Result<()> {
    let disk = RealDisk::open(log_dir)?;
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match disk.lock() {
            Err(error) if error.kind() == ErrorKind::WouldBlock && Instant::now() < deadline => {
                sleep(RELEASE_POLL).await;
            }
            locked => return locked,
        }
    }
}

async fn load(settings: &Settings, dir: &Path, snapshot: Snapshot) -> Result<Rebuilt> {
    let Snapshot { fetched, purpose, skipped_prefixes } = snapshot;
    let options = RebuildOptions {
        is_clone: purpose == Purpose::Clone,
        skipped_prefixes,
        unrecorded_prefixes: fetched.unrecorded_prefixes.into_iter().map(Text::from).collect(),
        rank_min: fetched.rank.saturating_add(1),
    };
    let server = start(settings, dir, None).await?;
    let source = match fetched.state {
        State::Built(view, index) => RebuildSource::Built(view, index),
        State::Archive(file) => RebuildSource::Archive(stream(file), backup::history::INDEX_MARGIN),
    };
    let restored = server.rebuild(options, source).await;
    let stopped = stop(server, dir).await;
    // Threads that have ended own the pages of that state, so the next start would take others.
    mimalloc::collect(true);
    let rebuilt = restored.context("restoring the snapshot")?;
    stopped?;
    Ok(rebuilt)
}

fn stream(mut file: File) -> rpc::ByteStream {
    let (sender, archive) = rpc::byte_stream();
    tokio::task::spawn_blocking(move || {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let piece = match file.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => Ok(bytes::Bytes::copy_from_slice(&buffer[..count])),
                Err(error) => Err(StreamError(error.to_string())),
            };
            if !sender.blocking_send(piece) {
                break;
            }
        }
    });
    archive
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_next_server_waits_for_the_last_user_of_the_disk() {
        let dir = tempfile::tempdir().unwrap();
        let open = || RealDisk::open(dir.path()).unwrap();
        let disk = open();
        disk.lock().unwrap();
        assert_eq!(wait_for_release(dir.path()).await.unwrap_err().kind(), ErrorKind::WouldBlock);
        tokio::spawn(async move {
            sleep(RELEASE_TIMEOUT / 2).await;
            drop(disk);
        });
        wait_for_release(dir.path()).await.unwrap();
    }
}
