//! The file with a server's promise, and the gate that keeps a promised survivor out of Raft.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result};
use bootstrap::{Lease, Promise};
use bytes::Bytes;
use config::Settings;
use consensus::{Peer, Transport, TransportError, TransportFuture};
use data_dir::layout::PROMISE_FILE;
use platform::file::{Readers, replace};
use protocol::ServerCall;

/// Returns the lease of an attempt of this server; `None` if it has no arbiter.
pub(crate) fn lease_of(settings: &Settings, promise: &Promise) -> Option<Result<Lease, String>> {
    let claim = promise.claim.as_ref()?;
    let has_served = !promise.stage.suspends_raft();
    let store = server_backup::open_store(settings, &claim.store);
    Some(store.map(|store| Lease::of(Arc::new(store), &promise.attempt, claim, has_served)))
}

/// The promise of one data directory. Clones share the gate.
#[derive(Debug, Clone)]
pub struct PromiseFile {
    dir: PathBuf,
    /// What the file had when it was opened.
    pub(crate) found: Option<Promise>,
    is_suspended: Arc<AtomicBool>,
}

impl PromiseFile {
    /// Reads the file of a data directory.
    ///
    /// # Errors
    /// If it is unreadable or damaged.
    pub fn open(dir: &Path) -> Result<Self> {
        let path = dir.join(PROMISE_FILE);
        let found = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.and_then(|bytes| Ok(Some(serde_json::from_slice::<Promise>(&bytes)?))),
        };
        let found = found.with_context(|| {
            format!(
                "reading {}; remove it if no server is creating or recovering the cluster",
                path.display()
            )
        })?;
        let is_suspended = found.as_ref().is_some_and(|promise| promise.stage.suspends_raft());
        Ok(Self { dir: dir.to_owned(), found, is_suspended: Arc::new(is_suspended.into()) })
    }

    /// Returns a transport that sends no message of Raft while this server is suspended.
    pub fn gate(&self, transport: Arc<dyn Transport>) -> Arc<dyn Transport> {
        Arc::new(Gate { transport, file: self.clone() })
    }

    /// Returns whether a message must be neither sent nor handled.
    pub(crate) fn blocks(&self, message: &[u8]) -> bool {
        self.is_suspended.load(Ordering::SeqCst) && ServerCall::of(message).is_none()
    }

    /// Replaces or removes the file durably.
    pub(crate) fn save(&self, promise: Option<&Promise>) -> io::Result<()> {
        let path = self.dir.join(PROMISE_FILE);
        match promise {
            Some(promise) => replace(&path, &serde_json::to_vec(promise)?, Readers::Owner)?,
            None if path.try_exists()? => {
                fs::remove_file(&path)?;
                File::open(&self.dir)?.sync_all()?;
            }
            None => {}
        }
        let is_suspended = promise.is_some_and(|promise| promise.stage.suspends_raft());
        self.is_suspended.store(is_suspended, Ordering::SeqCst);
        Ok(())
    }

    /// Like [`Self::save`], off the event loop.
    pub(crate) async fn save_on_thread(&self, promise: Option<Promise>) -> io::Result<()> {
        let file = self.clone();
        tokio::task::spawn_blocking(move || file.save(promise.as_ref())).await?
    }
}

struct Gate {
    transport: Arc<dyn Transport>,
    file: PromiseFile,
}

impl Transport for Gate {
    fn call(&self, peer: Peer, message: Bytes) -> TransportFuture {
        if self.file.blocks(&message) {
            let error = TransportError::Unreachable("a recovery is running".to_owned());
            return Box::pin(std::future::ready(Err(error)));
        }
        self.transport.call(peer, message)
    }
}
