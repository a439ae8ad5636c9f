//! Snapshot save: streams an immutable state view as an archive, without blocking writes.

use std::io::{self, Write};
use std::time::Duration;

use bytes::Bytes;
use model::history::HistoryOp;
use model::{Command, Error, Index, Text, TokenCheck};
use rpc::{
    ByteSender, Hop, SaveOptions, ServerError, SnapshotHistory, SnapshotStream, StreamError,
    WriteOptions, byte_stream,
};
use state::View;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use wire::archive;

use super::core::Core;
use super::{operate, write};
use crate::leadership::route::{self, Target};
use crate::local::config::SnapshotExecution;
use crate::local::{LocalServer, own};

/// How long a snapshot waits for its record in history.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// How many bytes of archive are sent in one piece.
const CHUNK_SIZE: usize = 64 * 1024;

/// Takes a snapshot: locally if it may be stale or this server leads, otherwise on the leader.
///
/// As in Consul 0.7.1, the request is not held while there is no leader.
pub(crate) async fn save(
    core: &Core,
    hop: Hop,
    options: SaveOptions,
) -> Result<SnapshotStream, ServerError> {
    if !core.local.serves(&options.datacenter) {
        return Box::pin(core.datacenters.save(hop, &options)).await;
    }
    let token = options.token.clone();
    let snapshot = save_here(core, hop, options).await?;
    // The server that has forwarded the request knows better where it came from.
    if hop != Hop::Forwarded {
        record_export(core, token, snapshot.meta.index).await;
    }
    Ok(snapshot)
}

/// Takes a snapshot of this datacenter.
async fn save_here(
    core: &Core,
    hop: Hop,
    options: SaveOptions,
) -> Result<SnapshotStream, ServerError> {
    let can_answer = core.local.has_state() && !core.local.is_quarantined();
    if options.stale && !can_answer && !core.leadership.knows_leader() {
        // Members try another server after this error.
        return Err(ServerError::NotLeader);
    }
    if !options.stale || !can_answer {
        match route::target_without_hold(&core.leadership, hop).await? {
            Target::Local => core.local.consensus.read_barrier().await.map_err(|_| match hop {
                Hop::First | Hop::Wan => ServerError::Failed(Error::NoLeader),
                Hop::Forwarded | Hop::Direct => ServerError::NotLeader,
            })?,
            Target::Remote(leader) => {
                let save = core.local.rpc.save(&leader.server, Hop::Forwarded, options).await;
                return save.map_err(route::snapshot_error);
            }
        }
    }
    save_local(core, &options).await.map_err(ServerError::Failed)
}

/// Has history record who gets a snapshot, which has every secret. The servers' own backup is no export.
///
/// A cluster that takes no write must still give a snapshot, so then only the log has it.
async fn record_export(core: &Core, token: Text, index: Index) {
    let (has_history, accessor) = {
        let view = core.local.state.view();
        (view.history().is_some(), core.resolver.accessor(&view, &token))
    };
    if !has_history || !core.local.has(protocol::Feature::RecordedExports) || own::is_current() {
        return;
    }
    let command = Command::History(Box::new(HistoryOp::Exported(index)));
    let write =
        write::write(core, Hop::First, command, WriteOptions { token, ..WriteOptions::default() });
    let time = if core.leadership.knows_leader() { RECORD_TIMEOUT } else { Duration::ZERO };
    if !matches!(timeout(time, Box::pin(write)).await, Ok(Ok(_))) {
        let author = accessor
            .map_or_else(|| "without a token".to_owned(), |it| format!("with the token {it}"));
        tracing::warn!(
            "history may lack that the snapshot of index {index} was saved {author}: the cluster took no write"
        );
    }
}

/// Takes a snapshot of the local state.
async fn save_local(core: &Core, options: &SaveOptions) -> Result<SnapshotStream, Error> {
    let age = core.leadership.last_contact();
    let view = core.local.state.view();
    let authorized = core.resolver.authorize(&view, &options.token, TokenCheck::Management).await;
    authorized.inspect_err(|error| core.acls.log_denial("Save", &options.token, error))?;
    if view.index() == 0 {
        return Err(Error::invalid("Raft error when taking snapshot: nothing new to snapshot"));
    }
    let permit = core.snapshots.admit_save()?;
    let history = (view.history())
        .map(|state| SnapshotHistory { cursor: state.end(), origin: state.timeline.origin });
    let job = ArchiveJob {
        mtime: core.local.clock.now_ms() / 1000,
        meta: archive_meta(&core.local, &view),
        view: view.saved_in(&core.local.config.datacenter),
    };
    let meta = core.leadership.meta(age, job.meta.index);
    let (sender, archive) = byte_stream();
    if core.local.config.snapshot_execution == SnapshotExecution::InPlace {
        let mut bytes = Vec::new();
        let compression = archive::Compression { workers: 0, ..archive::Compression::default() };
        job.write(&mut bytes, compression).map_err(|error| Error::Internal(error.to_string()))?;
        tokio::spawn(send_chunks(bytes, sender, permit));
        return Ok(SnapshotStream { meta, history, archive });
    }
    let compression = archive::Compression {
        workers: core.local.config.compress_threads,
        before_work: || {
            lower_priority();
            scheduler::profile::label_thread("server;save snapshot;compress");
        },
        ..archive::Compression::default()
    };
    // The task ends when the archive is complete or the receiver is dropped.
    tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let _scope = scheduler::profile::enter("server;save snapshot");
        let mut out = ChunkWriter { sender, chunk: Vec::with_capacity(CHUNK_SIZE) };
        let written = job.write(&mut out, compression).and_then(|()| out.flush());
        if let Err(error) = written {
            tracing::warn!("cannot finish the snapshot: {error}");
            out.sender.blocking_send(Err(StreamError(error.to_string())));
        }
    });
    Ok(SnapshotStream { meta, history, archive })
}

/// The inputs for writing an archive.
struct ArchiveJob {
    view: View,
    meta: archive::Meta,
    mtime: u64,
}

impl ArchiveJob {
    fn write(mut self, out: impl Write, compression: archive::Compression) -> io::Result<()> {
        // The container needs sizes before contents, so the first pass only counts.
        self.meta.size =
            i64::try_from(state::archive::size(&self.view)).map_err(io::Error::other)?;
        let mut writer = archive::Writer::new(out, &self.meta, self.mtime, compression)?;
        state::archive::write(&self.view, &mut writer)?;
        writer.finish().map(drop)
    }
}

/// Sends an in-memory archive in chunks.
async fn send_chunks(bytes: Vec<u8>, sender: ByteSender, _permit: OwnedSemaphorePermit) {
    for piece in bytes.chunks(CHUNK_SIZE) {
        if !sender.send(Ok(Bytes::copy_from_slice(piece))).await {
            return;
        }
    }
}

/// Lowers the priority of a compression thread, so that requests take precedence.
fn lower_priority() {
    // Only Linux applies this to the calling thread alone. On failure, it keeps its normal priority.
    if cfg!(target_os = "linux") {
        let _ = rustix::process::setpriority_process(None, 10);
    }
}

/// Builds the archive's `meta.json`. The size is filled in later.
fn archive_meta(local: &LocalServer, view: &View) -> archive::Meta {
    let (term, index) = (view.term(), view.index());
    let status = local.consensus.status();
    let configuration_index = operate::configuration_index(&status);
    let voters = status.voters.into_iter().map(|peer| peer.address);
    let voters: Vec<String> = voters.collect();
    archive::Meta {
        version: 1,
        id: format!("{term}-{index}-{}", local.clock.now_ms()),
        index,
        term,
        peers: archive::Meta::encode_peers(voters.iter().map(String::as_str)),
        configuration: archive::Configuration {
            servers: voters
                .into_iter()
                .map(|address| archive::Server {
                    suffrage: archive::Suffrage::VOTER,
                    id: address.clone(),
                    address,
                })
                .collect(),
        },
        configuration_index,
        size: 0,
    }
}

/// Buffers writes and sends them in chunks.
struct ChunkWriter {
    sender: ByteSender,
    chunk: Vec<u8>,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.chunk.extend_from_slice(bytes);
        if self.chunk.len() >= CHUNK_SIZE {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        let piece = std::mem::replace(&mut self.chunk, Vec::with_capacity(CHUNK_SIZE));
        if self.sender.blocking_send(Ok(Bytes::from(piece))) {
            Ok(())
        } else {
            Err(io::Error::new(
                io::ErrorKind::BrokenPipe,
                "the client stopped reading the snapshot",
            ))
        }
    }
}
