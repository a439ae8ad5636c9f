//! Snapshot restore: verifies the whole archive, then replicates it through the log. Only the final
//! entry changes the state.

pub(crate) mod absentees;
pub(crate) mod kept;
pub(crate) mod memory;
mod preview;
pub(crate) mod rebuild;
pub(crate) mod review;
pub(crate) mod room;
pub(crate) mod snapshots;
pub(crate) mod survivor;
pub(crate) mod takeover;

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{FuturesOrdered, StreamExt as _};
use model::history::RestoreTerms;
use model::takeover::Phase;
use model::{
    Command, CommandResponse, Error, Index, RestoreBegin, RestoreChunk, RestoreCommit, RestorePart,
    Section, TokenCheck,
};
use rpc::{ByteStream, CallError, Hop, RestoreOptions, RestoreSummary, ServerError};
use scheduler::{DropInBackground, Priority, offload};
use state::archive::{
    Chunks, Credentials, MeshAuthority, Revision, SelectionError, TypeName, UnknownRecords,
    Verified, resolve_source, resolve_target, verify_for_restore,
};
use uuid::Uuid;
use wire::archive::pipe::unpack_and_copy;

use self::kept::{Decision, Extent};
use self::review::{Review, is_own};
use self::snapshots::Snapshots;
use crate::access::Resolver;
use crate::acl;
use crate::datacenters::Datacenters;
use crate::leadership::LeaderTracker;
use crate::leadership::route::{self, Target};
use crate::local::config::SnapshotExecution;
use crate::local::{LocalServer, gate};
use crate::proposer::Proposer;
use crate::proposer::stamp::Author;
use crate::trust::Trust;

/// How much of the state is read from its file at a time.
pub(crate) const READ_SIZE: usize = 256 * 1024;

/// How many chunks may wait for the disks and the network. Other writes queue behind them.
const CHUNKS_IN_FLIGHT: usize = 4;

/// How often a long restore logs how far it is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// What restores, their dry runs and rebuilds work with.
pub(crate) struct Restorer {
    pub(crate) local: Arc<LocalServer>,
    pub(crate) leadership: Arc<LeaderTracker>,
    pub(crate) datacenters: Arc<Datacenters>,
    pub(crate) resolver: Arc<Resolver>,
    pub(crate) proposer: Arc<Proposer>,
    pub(crate) trust: Arc<Trust>,
    pub(crate) snapshots: Arc<Snapshots>,
    /// Shared with the state machine.
    pub(crate) built: rebuild::BuiltState,
}

/// Restores all or part of the state from `archive`, forwarding to the leader if necessary.
///
/// An error means that nothing changed, unless it says otherwise. As in Consul 0.7.1, a restore is
/// not held while there is no leader.
pub(crate) async fn restore(
    restorer: &Restorer,
    hop: Hop,
    options: RestoreOptions,
    archive: ByteStream,
) -> Result<RestoreSummary, ServerError> {
    if !restorer.local.serves(&options.datacenter) {
        return Box::pin(restorer.datacenters.restore(hop, &options, archive)).await;
    }
    match route::target_without_hold(&restorer.leadership, hop).await? {
        Target::Local => {
            restore_local(restorer, options, archive).await.map_err(ServerError::Failed)
        }
        Target::Remote(leader) => {
            let dry_run = options.dry_run;
            let restored =
                restorer.local.rpc.restore(&leader.server, Hop::Forwarded, options, archive).await;
            restored.map_err(|error| match error {
                CallError::OutcomeUnknown(reason) if !dry_run => {
                    tracing::warn!("lost the connection to the leader during a restore: {reason}");
                    ServerError::Failed(unknown_outcome())
                }
                CallError::NotSent(reason) | CallError::OutcomeUnknown(reason) => {
                    ServerError::Failed(
                        Error::Unavailable(format!("{reason}; nothing was changed")).into_remote(),
                    )
                }
                CallError::Server(_) => route::snapshot_error(error),
            })
        }
    }
}

/// Restores a snapshot on this server, which is the leader.
async fn restore_local(
    restorer: &Restorer,
    options: RestoreOptions,
    archive: ByteStream,
) -> Result<RestoreSummary, Error> {
    let view = restorer.resolver.view_for(&options.token).await?;
    let authorized =
        restorer.resolver.authorize(&view, &options.token, TokenCheck::Management).await;
    let accessor = restorer.resolver.accessor(&view, &options.token);
    let author = Author::Client { accessor, source: options.source.clone() };
    drop(view);
    authorized?;
    if options.dry_run {
        return preview::preview(restorer, options, archive).await;
    }
    let (takeover, is_whole) = (options.takeover, options.part.is_none());
    gate::check_phase(&restorer.local, |phase| phase == Phase::Awaiting && is_whole)?;
    takeover::require_awaiting(&restorer.local, takeover)?;
    let _slot = restorer.snapshots.admit_upload()?;

    let no_undo = options.no_undo;
    let (checked, review) = verify_upload(&restorer.local, options, archive).await?;
    let extent = match (is_whole, no_undo) {
        (false, _) => Extent::Part,
        (true, true) => Extent::WithoutUndo,
        (true, false) => Extent::Whole(checked.verified.records.values().map(|it| it.bytes).sum()),
    };
    let checked = VerifiedArchive { takeover, ..checked };
    replicate(restorer, &author, checked, Some(review), Some(extent)).await
}

/// Passes a verified archive through the log. Without a review and an extent, there is no former state.
pub(crate) async fn replicate(
    restorer: &Restorer,
    author: &Author,
    checked: VerifiedArchive,
    review: Option<Review>,
    extent: Option<Extent>,
) -> Result<RestoreSummary, Error> {
    // Lock only after verification, so that a slow upload blocks no other restore.
    let _one_at_a_time = restorer.snapshots.try_lock_restore()?;
    let Decision { terms, warnings } = match extent {
        Some(extent) => Box::pin(admit(restorer, &checked, extent)).await?,
        None => Decision::default(),
    };
    let (mut verified, is_whole) = (checked.verified.clone(), checked.part.is_none());
    let id = restorer.local.ids.generate();
    let mut open = restorer.snapshots.open_restore();
    let started = tokio::time::Instant::now();
    crate::metrics::RESTORES.increment(1);
    let sent = send(restorer, author, id, checked, review, terms).await;
    crate::metrics::record(&crate::metrics::RESTORE, started);
    open.is_closed = sent.is_ok() || abort_open_restore(&restorer.proposer).await;
    // The snapshot may lack the master token, which the next request may use.
    if sent.is_ok()
        && let Err(error) = acl::built_in::ensure_tokens(&restorer.local, &restorer.proposer).await
    {
        tracing::warn!("cannot create the built-in ACL tokens after a restore: {error}");
    }
    let of_access = sent?;
    if is_whole {
        match crate::trust::adopt(&restorer.trust, &verified.mesh_authority).await {
            Ok(true) => verified.skipped.retain(|kind, _| !MeshAuthority::has_type(*kind)),
            Ok(false) => {}
            Err(error) => verified.warnings.push(format!("the authority is left out: {error}")),
        }
    }
    if let Some(first) = of_access.warnings.first() {
        tracing::warn!("restore: {first}");
    }
    let mut summary = summarize(&verified);
    summary.warnings.splice(0..0, of_access.warnings);
    summary.warnings.extend(warnings);
    summary.deleted_tokens = of_access.deleted_tokens;
    summary.restored = of_access.restored;
    if is_whole && let Some(restored) = &mut summary.restored {
        let Restorer { local, proposer, .. } = restorer;
        let settled = room::settle(local, proposer, restored.index, &mut summary.warnings);
        restored.can_undo &= Box::pin(settled).await;
    }
    Ok(summary)
}

/// Decides on the terms of a restore into a running cluster, and frees the memory that it needs.
async fn admit(
    restorer: &Restorer,
    checked: &VerifiedArchive,
    extent: Extent,
) -> Result<Decision, Error> {
    let Restorer { local, proposer, .. } = restorer;
    // A server of the previous release can't decode those rows, even if the restore leaves them out.
    if checked.verified.provenance.trust.needs_lasting_tokens() {
        let level = protocol::Feature::LastingJoinTokens.level();
        if local.state.view().finished_level() < Some(level) {
            return Err(Error::Invalid(format!(
                "the snapshot has lasting join tokens, which need the upgrade to {} to be finished; run: consul operator upgrade finish",
                level.release()
            )));
        }
    }
    let loaded_bytes = checked.verified.memory_bytes;
    memory::foresee(local, loaded_bytes)?;
    let locks = local.state.view().lock_rule(&checked.credentials.provenance);
    let mut decision = kept::decide(local, extent, locks, None).await?;
    decision.warnings.extend(memory::free(local, proposer, loaded_bytes).await?);
    Ok(decision)
}

/// Logs and returns what a restore leaves out.
pub(crate) fn summarize(verified: &Verified) -> RestoreSummary {
    let mut skipped = Vec::new();
    for (kind, tally) in &verified.skipped {
        tracing::warn!("not restored: {} records of type {}", tally.count, TypeName(*kind));
        skipped.push((TypeName(*kind).to_string(), tally.count));
    }
    if let [first, more @ ..] = &verified.warnings[..] {
        tracing::warn!("restore: {first} ({} more in 'consul snapshot inspect')", more.len());
    }
    RestoreSummary { skipped, warnings: verified.warnings.clone(), ..RestoreSummary::default() }
}

/// Decides from the credentials of a snapshot how its restore departs from it.
pub(crate) trait Reviser: Send + 'static {
    /// Runs off the event loop. An error refuses the snapshot.
    fn revise(&mut self, snapshot: &Credentials) -> Result<Revision, Error>;
}

/// The reviser of a restore that takes its snapshot as it is.
pub(crate) struct Exact;

impl Reviser for Exact {
    fn revise(&mut self, _: &Credentials) -> Result<Revision, Error> {
        Ok(Revision::default())
    }
}

/// Receives and verifies an archive, and compares its tokens with those of the cluster.
pub(crate) async fn verify_upload(
    local: &LocalServer,
    options: RestoreOptions,
    archive: ByteStream,
) -> Result<(VerifiedArchive, Review), Error> {
    let review = Review::new(local, &options);
    let part = options.part.map(|part| resolve_target(&local.state.view(), &part));
    verify_revised(local, part.transpose().map_err(refusal)?, archive, review).await
}

/// Receives, verifies and revises an archive, off the event loop. Returns the reviser too.
pub(crate) async fn verify_revised<R: Reviser>(
    local: &LocalServer,
    part: Option<RestorePart>,
    archive: ByteStream,
    mut reviser: R,
) -> Result<(VerifiedArchive, R), Error> {
    let scratch = local.config.scratch_dir.clone();
    let mut upload = UploadReader { archive, rest: Bytes::new() };
    let check = move |archive: &mut dyn Read| {
        verify(&scratch, archive, part, &mut reviser).map(|checked| (checked, reviser))
    };
    match local.config.snapshot_execution {
        SnapshotExecution::OnAThread => {
            tokio::task::spawn_blocking(move || check(&mut upload)).await.map_err(|_| {
                Error::Internal("snapshot verification panicked; nothing was changed".to_owned())
            })?
        }
        SnapshotExecution::InPlace => check(&mut upload.whole().await?),
    }
}

/// The delay before a failed abort is retried.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Aborts interrupted restores while this server is the leader.
///
/// An open restore blocks checkpoints and holds memory on all servers until the next restore or the
/// next leader.
pub(crate) async fn abort_abandoned(snapshots: &Snapshots, proposer: &Proposer) {
    loop {
        snapshots.restore_abandoned().await;
        // If this duty is cancelled here, the guard makes it retry after its restart.
        let mut open = snapshots.open_restore();
        tracing::warn!("a restore was interrupted; discarding its partial data");
        loop {
            {
                let _one_at_a_time = snapshots.lock_restore().await;
                open.is_closed = abort_open_restore(proposer).await;
            }
            if open.is_closed {
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Aborts any open restore on all servers by committing a mismatching id. Returns whether the entry
/// was committed.
///
/// The caller must retry on failure. A new leader's first entry also aborts the restore, but a
/// briefly partitioned leader may continue in the same term.
async fn abort_open_restore(proposer: &Proposer) -> bool {
    let nothing = RestoreCommit { id: Uuid::nil(), chunks: 0, hash: [0; 32], terms: None };
    // The state machine is expected to reject this commit.
    let refused = proposer.propose(Command::RestoreCommit(nothing)).await;
    // While a majority lacks disk space, the entry is not written.
    !matches!(
        refused,
        Err(Error::NoLeader
            | Error::OutcomeUnknown
            | Error::Unavailable(_)
            | Error::Unsupported(_)
            | Error::Overloaded { .. })
    )
}

/// Proposes a restore: begin, chunks, commit. Returns the summary of the review, with what the commit has done.
///
/// If it breaks off before the commit, nothing has changed.
async fn send(
    restorer: &Restorer,
    author: &Author,
    id: Uuid,
    checked: VerifiedArchive,
    review: Option<Review>,
    terms: Option<RestoreTerms>,
) -> Result<RestoreSummary, Error> {
    let VerifiedArchive { state, snapshot_index, verified, hash, part, credentials, takeover } =
        checked;
    let proposer = &*restorer.proposer;
    let has_catalog = part.as_ref().is_none_or(|it| it.includes(Section::Catalog));
    let (last_index, follows) = (verified.last_index, verified.follows);
    let begin = RestoreBegin { id, last_index, snapshot_index, part: part.clone(), follows };
    proposer.propose_for(author, Command::RestoreBegin(begin)).await.map_err(
        |error| match error {
            // Nothing has begun.
            Error::NoLeader => error,
            other => interrupted(other),
        },
    )?;
    // From here on, a change of the entry ends the restore on all servers.
    takeover::require_awaiting(&restorer.local, takeover)?;
    let state = BufReader::with_capacity(READ_SIZE, state);
    let chunks = DropInBackground::new(Chunks::of_part(state, part).map_err(unreadable)?);
    let (mut next, mut sequence) = (next_chunk(chunks).await?, 0);
    let (mut sent, mut reported) = (FuturesOrdered::new(), tokio::time::Instant::now());
    while let Some((records, rest)) = next {
        let chunk = Command::RestoreChunk(RestoreChunk { id, sequence, records });
        sent.push_back(proposer.propose_for(author, chunk));
        // Each proposal has begun before the next chunk is read, so they enter the log in order.
        let mut read = std::pin::pin!(next_chunk(rest));
        next = loop {
            tokio::select! {
                biased;
                Some(proposed) = sent.next() => drop(proposed.map_err(interrupted)?),
                read = &mut read, if sent.len() < CHUNKS_IN_FLIGHT => break read?,
            }
        };
        sequence += 1;
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = tokio::time::Instant::now();
            tracing::info!("restore: replicating chunk {sequence} of {}", verified.chunks);
        }
    }
    while let Some(proposed) = sent.next().await {
        proposed.map_err(interrupted)?;
    }
    restorer
        .snapshots
        .note_own_catalog(has_catalog && is_own(&restorer.local, &credentials.provenance));
    let of_access = match review {
        Some(review) => review.conclude(credentials).await?,
        None => RestoreSummary::default(),
    };
    // The state machines compare both with what they were sent, so a file that changed in between changes nothing.
    let commit = RestoreCommit { id, chunks: verified.chunks, hash, terms };
    match proposer.propose_for(author, Command::RestoreCommit(commit)).await {
        Ok(CommandResponse::Restored(done)) => {
            Ok(RestoreSummary { restored: Some(*done), ..of_access })
        }
        Ok(_) => Ok(of_access),
        Err(Error::OutcomeUnknown) => Err(unknown_outcome()),
        Err(error) => Err(interrupted(error)),
    }
}

/// The chunks that are not read yet. Closing their unlinked file frees all its pages, which takes long.
type UnreadChunks = DropInBackground<Chunks<BufReader<File>>>;

/// Reads a chunk off the event loop, and returns it with the rest; `None` at the end.
///
/// Reading converts each record. It waits for no disk, since the file
/// was just written and is in the page cache.
async fn next_chunk(mut chunks: UnreadChunks) -> Result<Option<(Vec<u8>, UnreadChunks)>, Error> {
    let (records, rest) = offload(Priority::Normal, move || (chunks.next_chunk(), chunks)).await;
    Ok(records.map_err(unreadable)?.map(|records| (records, rest)))
}

fn unreadable(error: impl std::fmt::Display) -> Error {
    Error::Internal(format!("cannot read the checked snapshot again: {error}; nothing was changed"))
}

/// The error for a leader that was lost when the commit may have been in its log.
fn unknown_outcome() -> Error {
    Error::Unavailable(
        "leadership was lost while the restore was committed: it happened either wholly or not at all; repeating it is safe".to_owned(),
    )
}

/// Converts an error from before the commit, when even an unknown outcome changes nothing.
fn interrupted(error: Error) -> Error {
    match error {
        Error::OutcomeUnknown | Error::NoLeader => Error::Unavailable(
            "leadership was lost during the restore; nothing was changed, repeat it".to_owned(),
        ),
        other => other,
    }
}

/// A fully read and verified archive.
pub(crate) struct VerifiedArchive {
    pub(crate) state: File,
    pub(crate) snapshot_index: Index,
    pub(crate) verified: Verified,
    /// The hash of the chunks.
    hash: [u8; 32],
    /// The part to restore; `None` for everything.
    pub(crate) part: Option<RestorePart>,
    /// The tokens in the part, before any revision.
    pub(crate) credentials: Arc<Credentials>,
    /// The index of the awaited takeover that it is for.
    pub(crate) takeover: Option<Index>,
}

/// Unpacks the archive into an unlinked file and decodes every record. Blocks for a time
/// proportional to its size.
fn verify(
    scratch: &Path,
    archive: &mut dyn Read,
    part: Option<RestorePart>,
    reviser: &mut dyn Reviser,
) -> Result<VerifiedArchive, Error> {
    let _scope = scheduler::profile::enter("server;verify snapshot");
    let failed = |error: io::Error| {
        Error::Internal(format!(
            "cannot keep the snapshot in {} while it is checked: {error}; nothing was changed",
            scratch.display()
        ))
    };
    let mut state = tempfile::tempfile_in(scratch).map_err(failed)?;
    let mut out =
        BufWriter::with_capacity(READ_SIZE, SpaceCheckedFile { file: &mut state, unchecked: 0 });
    let mut credentials = Credentials::default();
    let mut check = |state: &mut dyn Read, part: Option<&RestorePart>| {
        verify_for_restore(state, UnknownRecords::Skip, part, |kind, object| {
            credentials.note(kind, object);
        })
    };
    // The names in a part depend on the whole state, so its records are checked afterwards.
    let (contents, whole) =
        unpack_and_copy(archive, &mut out, |state| part.is_none().then(|| check(state, None)));
    let contents = contents.map_err(|error| Error::Invalid(error.to_string()))?;
    out.flush().map_err(failed)?;
    drop(out);
    let meta = contents.meta;
    meta.check_restorable(contents.state_size)
        .map_err(|error| Error::Invalid(error.to_string()))?;
    state.rewind().map_err(failed)?;
    let reader = BufReader::with_capacity(READ_SIZE, &mut state);
    let part = part.map(|part| resolve_source(reader, &part)).transpose().map_err(refusal)?;
    state.rewind().map_err(failed)?;
    let of_part = || check(&mut BufReader::with_capacity(READ_SIZE, &mut state), part.as_ref());
    let (mut verified, mut hash) = whole.unwrap_or_else(of_part).map_err(refusal)?;
    state.rewind().map_err(failed)?;
    credentials.provenance = verified.provenance.clone();
    let revision = reviser.revise(&credentials)?;
    if revision != Revision::default() {
        state = revised(scratch, state, &revision).map_err(failed)?;
        let reader = BufReader::with_capacity(READ_SIZE, &mut state);
        (verified, hash) =
            verify_for_restore(reader, UnknownRecords::Skip, part.as_ref(), |_, _| {})
                .map_err(refusal)?;
        state.rewind().map_err(failed)?;
    }
    let credentials = Arc::new(credentials);
    Ok(VerifiedArchive {
        state,
        snapshot_index: meta.index,
        verified,
        hash,
        part,
        credentials,
        takeover: None,
    })
}

/// Returns an unlinked copy of a verified state with the revision, at its start.
fn revised(scratch: &Path, state: File, revision: &Revision) -> io::Result<File> {
    let mut copy = tempfile::tempfile_in(scratch)?;
    let mut out =
        BufWriter::with_capacity(READ_SIZE, SpaceCheckedFile { file: &mut copy, unchecked: 0 });
    revision
        .copy(&mut BufReader::with_capacity(READ_SIZE, state), &mut out)
        .map_err(io::Error::other)?;
    drop(out);
    copy.rewind().map(|()| copy)
}

/// Converts the reason why a state, or a part of it, can't be restored.
fn refusal(error: impl Into<SelectionError>) -> Error {
    Error::Invalid(match error.into() {
        SelectionError::State(error) => {
            format!("Raft error when restoring snapshot: failed to restore snapshot: {error}")
        }
        error @ (SelectionError::NoKeys(_) | SelectionError::Empty | SelectionError::Part(_)) => {
            error.to_string()
        }
    })
}

/// Free disk space that an upload must leave. The Raft log shares the disk, and a server that
/// cannot write its log stops.
const FREE_SPACE_MIN: u64 = 256 * 1024 * 1024;

/// Bytes written between checks of the free space.
const SPACE_CHECK_INTERVAL: u64 = 16 * 1024 * 1024;

/// A file whose writes fail when disk space runs low: a small archive can unpack to a huge state.
struct SpaceCheckedFile<'a> {
    file: &'a mut File,
    unchecked: u64,
}

impl Write for SpaceCheckedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unchecked += bytes.len() as u64;
        if self.unchecked > SPACE_CHECK_INTERVAL {
            self.unchecked = 0;
            let room = rustix::fs::fstatvfs(&*self.file)?;
            if room.f_bavail.saturating_mul(room.f_frsize) < FREE_SPACE_MIN {
                return Err(io::Error::other("not enough disk space to verify the snapshot"));
            }
        }
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A blocking reader over the uploaded archive.
struct UploadReader {
    archive: ByteStream,
    rest: Bytes,
}

impl UploadReader {
    /// Reads the whole upload into memory.
    async fn whole(mut self) -> Result<io::Cursor<Vec<u8>>, Error> {
        let mut bytes = Vec::new();
        while let Some(piece) = self.archive.next().await {
            bytes.extend_from_slice(
                &piece.map_err(|error| {
                    Error::invalid(format!("the upload was interrupted: {error}"))
                })?,
            );
        }
        Ok(io::Cursor::new(bytes))
    }
}

impl Read for UploadReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.archive.blocking_next() {
                Some(Ok(piece)) => self.rest = piece,
                Some(Err(error)) => return Err(io::Error::other(error)),
                None => return Ok(0),
            }
        }
        let length = buffer.len().min(self.rest.len());
        buffer[..length].copy_from_slice(&self.rest.split_to(length));
        Ok(length)
    }
}
