//! Brings the files up to date with the queue: writes, cuts, repairs, purges and removes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use consensus::disk::Scope;
use model::Index;
use model::history::{Purge, RecordId};
use state::View;
use tokio::time::Instant;

use crate::directory::{Directory, Marker};
use crate::handle::Shared;
use crate::limits::Limits;
use crate::purge;
use crate::queue::Chunk;
use crate::reach::Limit;
use crate::reader::Reader;

/// The free space below which closed segments are removed, unless checkpoints need more.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// The number of checkpoints for which the journal leaves space.
const FREE_CHECKPOINTS: u64 = 3;

/// The free space below which nothing is kept or written.
const FREE_BYTES_TO_WRITE: u64 = 32 << 20;

/// The pause after segments were removed for space. A reader may hold a file, which delays the effect.
const SPACE_PAUSE: Duration = Duration::from_secs(2);

/// The number of segments that one step searches for purged names.
const PURGE_SEGMENTS_PER_STEP: usize = 16;

/// The weight beyond which a record certainly exceeds a journal in memory. Files store an image only once.
const VOLATILE_CHUNK_BYTES_MAX: u64 = 3 * Limits::MEMORY_BYTES_MAX;

/// Returns the space that the journal leaves free.
pub(crate) fn free_bytes_min(checkpoint_bytes: u64) -> u64 {
    FREE_BYTES_MIN.max(checkpoint_bytes.saturating_mul(FREE_CHECKPOINTS))
}

/// The state of the writer between its steps.
pub(crate) struct Writer {
    shared: Arc<Shared>,
    /// `None` until the files could be read, and after the last step.
    directory: Option<Directory>,
    /// The newest record of a checkpoint that the files were not compared with yet.
    installed: Option<RecordId>,
    round: Option<PurgeRound>,
    space_freed: Option<Instant>,
    is_finished: bool,
}

/// The application of some purges to all segments, over several steps.
struct PurgeRound {
    purges: Vec<Purge>,
    /// The first index of the last segment that is done.
    done: Index,
}

/// What the queue had at the start of a step.
struct Work {
    /// Taken first, so the chunks have all of its records that the files lack.
    view: View,
    since: Index,
    chunks: Vec<Arc<Chunk>>,
    purges: Arc<Vec<Purge>>,
    missed_purge: Index,
    limits: Limits,
    checkpoint_bytes: u64,
    syncs: u64,
    installs: u64,
    discard: Option<u64>,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            directory: None,
            installed: None,
            round: None,
            space_freed: None,
            is_finished: false,
        }
    }

    pub(crate) fn load(&mut self) -> io::Result<()> {
        if self.directory.is_none() && !self.is_finished {
            self.directory = Some(Directory::load(Arc::clone(&self.shared))?);
        }
        Ok(())
    }

    /// Returns the files, unless they are unreadable or the server has stopped.
    pub(crate) fn directory(&mut self) -> Option<&mut Directory> {
        self.directory.as_mut()
    }

    /// Does all work that is due, except for the further segments of a purge.
    pub(crate) fn step(&mut self, now: Instant) -> io::Result<()> {
        let work = self.take_work();
        let mut outcome = self.load();
        if let Some(mut directory) = self.directory.take() {
            outcome = self.update(&mut directory, &work);
            // A full disk fails the update, and needs this most.
            outcome = outcome.and(self.retain(&mut directory, &work, now));
            if work.syncs > *self.shared.synced.borrow() {
                outcome = outcome.and(directory.sync());
            }
            outcome = outcome.and(directory.disk().keep_files(Scope::Directory).map(drop));
            self.directory = Some(directory);
        }
        self.shared
            .synced
            .send_if_modified(|done| std::mem::replace(done, work.syncs) != work.syncs);
        outcome
    }

    /// Does the last step. It needs no sync, since the log has every record after its newest checkpoint.
    pub(crate) fn finish(&mut self, now: Instant) -> io::Result<()> {
        let outcome = self.step(now);
        (self.directory, self.is_finished) = (None, true);
        outcome
    }

    fn take_work(&mut self) -> Work {
        let view = self.shared.store.view();
        let mut current = self.shared.current();
        self.installed = current.queue.installed.take().or(self.installed);
        Work {
            view,
            since: current.queue.since,
            chunks: current.queue.lend(),
            purges: Arc::clone(&current.queue.purges),
            missed_purge: current.queue.missed_purge,
            limits: current.limits,
            checkpoint_bytes: current.checkpoint_bytes,
            syncs: current.syncs,
            installs: current.installs,
            discard: current.discard,
        }
    }

    fn update(&mut self, directory: &mut Directory, work: &Work) -> io::Result<()> {
        self.discard_outdated(directory, work)?;
        if work.since == 0 {
            return Ok(());
        }
        repair(directory)?;
        if let Some(last) = self.installed {
            self.round = None;
            self.compare(directory, last, work.missed_purge)?;
            self.installed = None;
        }
        let mut written = Ok(());
        for chunk in &work.chunks {
            let unwritten = self.make_room(directory, chunk)?;
            // What can't be written becomes a gap.
            written = written.and_then(|()| {
                if directory.disk().is_volatile() && chunk.bytes > VOLATILE_CHUNK_BYTES_MAX {
                    return self.expire_unwritten(directory, chunk);
                }
                require_space(directory, chunk.bytes)?;
                directory.append(&chunk.records[unwritten..], work.limits)
            });
            self.shared.current().queue.remove(chunk);
        }
        // A failed write may have left images that a purge would not find.
        written.and(repair(directory).and_then(|()| self.purge(directory, work)))
    }

    /// Has the effect of writing a chunk that exceeds the limit, and of the retention that follows.
    fn expire_unwritten(&mut self, directory: &mut Directory, chunk: &Chunk) -> io::Result<()> {
        let expired = chunk.span.last().index;
        self.round = None;
        self.shared.current().reach.limit = Some(Limit::Size);
        directory.set_marker(Marker { expired, ..directory.layout().marker })?;
        directory.remove_all()
    }

    /// Erases a journal of history that was disabled since, that has missed a purge, or that was discarded.
    fn discard_outdated(&mut self, directory: &mut Directory, work: &Work) -> io::Result<()> {
        let marker = directory.layout().marker;
        // At a start, the entry that enabled history may still have to be replayed.
        let is_replaying =
            work.since == 0 && (work.view.index() < marker.since || work.view.history().is_some());
        let mut new = marker;
        if work.since != marker.since && !is_replaying {
            new = Marker { since: work.since, ..Marker::default() };
        }
        new.purged = new.purged.max(work.missed_purge);
        if new != marker || work.discard.is_some() {
            self.round = None;
            directory.remove_all()?;
            directory.set_marker(new)?;
            self.shared.current().reach.limit = None;
            self.shared.current().discard.take_if(|newest| work.discard == Some(*newest));
        }
        Ok(())
    }

    /// Compares the files with the newest record of a checkpoint.
    fn compare(
        &self,
        directory: &mut Directory,
        last: RecordId,
        missed_purge: Index,
    ) -> io::Result<()> {
        let marker = directory.layout().marker;
        if self.contains(directory, last, last.index) {
            return Ok(());
        }
        self.discard_if_diverged(directory, last)?;
        // The files may be of a history that the cluster has lost, with other purges at the same indexes.
        directory.set_marker(Marker { purged: marker.purged.min(missed_purge), ..marker })
    }

    /// Returns whether the files have the record `last`, and all records from the index `first` on before it.
    fn contains(&self, directory: &Directory, last: RecordId, first: Index) -> bool {
        Reader::of_files(&self.shared, directory.layout()).is_some_and(|files| {
            last.index <= files.state().last.index
                && files.holes(first.saturating_sub(1), last.index).is_empty()
                && files.record_at(last.index).is_ok_and(|found| found.record == last)
        })
    }

    /// Removes all segments if they have this record's index, but not the record. It is unknown where they went astray.
    fn discard_if_diverged(&self, directory: &mut Directory, record: RecordId) -> io::Result<()> {
        let has_other = Reader::of_files(&self.shared, directory.layout()).is_some_and(|files| {
            record.index <= files.state().last.index
                && files.record_at(record.index).is_ok_and(|found| found.record != record)
        });
        if has_other {
            tracing::warn!("discarding the journal of history: the cluster has lost its records");
            directory.remove_all()?;
        }
        Ok(())
    }

    /// Cuts what contradicts a chunk, and returns the number of its records that the files have already.
    fn make_room(&mut self, directory: &mut Directory, chunk: &Chunk) -> io::Result<usize> {
        let (marker, last) = (directory.layout().marker, directory.layout().last_index());
        let (after, first) = (chunk.span.after(), chunk.span.first().index);
        let known = chunk.records.partition_point(|record| record.id().index <= last);
        let is_replayed = known > 0
            && (known == chunk.records.len() || chunk.records[known - 1].id().index == last)
            && self.contains(directory, chunk.records[known - 1].id(), first);
        let end = if is_replayed { last } else { after };
        if is_replayed && known == chunk.records.len() {
            return Ok(known);
        }
        if !is_replayed {
            self.discard_if_diverged(directory, chunk.span.previous)?;
            cut(directory, end)?;
        }
        let (expired, purged) = (marker.expired.min(end), marker.purged.min(end));
        if (expired, purged) != (marker.expired, marker.purged) {
            self.round = None;
            directory.set_marker(Marker { expired, purged, ..marker })?;
            directory.disk().sync_dir()?;
        }
        Ok(if is_replayed { known } else { 0 })
    }

    /// Continues to apply the waiting purges to the segments.
    fn purge(&mut self, directory: &mut Directory, work: &Work) -> io::Result<()> {
        let Some(state) = work.view.history().filter(|state| state.since == work.since) else {
            return Ok(());
        };
        let marker = directory.layout().marker;
        let is_due =
            |purge: &&Purge| marker.purged < purge.index && purge.index <= state.last.index;
        let round = self.round.get_or_insert_with(|| PurgeRound {
            purges: work.purges.iter().filter(is_due).cloned().collect(),
            done: 0,
        });
        if let Some(newest) = round.purges.last().map(|purge| purge.index) {
            if round.advance(directory, &work.view)? {
                self.shared.wake_now();
                return Ok(());
            }
            directory.set_marker(Marker { purged: newest, ..marker })?;
        }
        self.round = None;
        let purged = directory.layout().marker.purged.min(state.last.index);
        let mut current = self.shared.current();
        let is_same_queue = current.installs == work.installs && current.queue.since == work.since;
        if is_same_queue && !current.queue.purges.is_empty() {
            Arc::make_mut(&mut current.queue.purges).retain(|purge| purge.index > purged);
            if !current.queue.purges.is_empty() {
                self.shared.wake.notify_one();
            }
        }
        Ok(())
    }

    /// Removes the oldest segments while they exceed a limit.
    fn retain(&mut self, directory: &mut Directory, work: &Work, now: Instant) -> io::Result<()> {
        let (limits, now_ms) = (work.limits, work.view.clock_ms());
        if work.since == 0 || work.since != directory.layout().marker.since {
            return Ok(());
        }
        let closed = directory.close_if_due(now_ms, limits);
        let is_paused = self.space_freed.is_some_and(|freed| now < freed + SPACE_PAUSE);
        let mut free = directory.disk().free_bytes().filter(|_| !is_paused).unwrap_or(u64::MAX);
        let mut bytes = directory.layout().bytes();
        while let Some(oldest) = directory.layout().segments.first() {
            let (marker, size) = (directory.layout().marker, oldest.bytes);
            let last = oldest.span().last().index;
            let wanted = if directory.is_open(0) {
                FREE_BYTES_TO_WRITE
            } else {
                free_bytes_min(work.checkpoint_bytes)
            };
            let is_old = now_ms.saturating_sub(oldest.summary.at_ms.1) > limits.max_age_ms();
            if !(is_old || bytes > limits.max_bytes || free < wanted || last <= marker.expired) {
                break;
            }
            if free < wanted {
                self.space_freed = Some(now);
            }
            if last > marker.expired {
                let limit = if bytes > limits.max_bytes { Limit::Size } else { Limit::FreeSpace };
                self.shared.current().reach.limit = (!is_old).then_some(limit);
            }
            directory.set_marker(Marker { expired: marker.expired.max(last), ..marker })?;
            directory.remove(0)?;
            (bytes, free) = (bytes - size, free.saturating_add(size));
        }
        closed
    }
}

impl PurgeRound {
    /// Rewrites at most one segment, and returns whether further ones may be left.
    fn advance(&mut self, directory: &mut Directory, view: &View) -> io::Result<bool> {
        for _ in 0..PURGE_SEGMENTS_PER_STEP {
            let segments = &directory.layout().segments;
            let position = segments.partition_point(|it| it.span().first().index <= self.done);
            let Some(segment) = segments.get(position).cloned() else { return Ok(false) };
            let is_rewritten = match purge::rewrite(directory, position, &self.purges, view) {
                Ok(is_rewritten) => is_rewritten,
                Err(error) if is_lasting(&error) => {
                    tracing::warn!(%error, "removing {} from the journal of history, since it cannot be purged", segment.name());
                    let segments = &directory.layout().segments;
                    let position = segments.iter().position(|it| Arc::ptr_eq(it, &segment));
                    position.map_or(Ok(()), |position| directory.remove(position))?;
                    true
                }
                Err(error) => return Err(error),
            };
            self.done = segment.span().first().index;
            if is_rewritten {
                break;
            }
        }
        Ok(true)
    }
}

/// Returns whether another attempt to rewrite a segment would fail too.
fn is_lasting(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, QuotaExceeded, StorageFull, UnexpectedEof};
    matches!(error.kind(), InvalidData | NotFound | QuotaExceeded | StorageFull | UnexpectedEof)
}

fn require_space(directory: &Directory, bytes: u64) -> io::Result<()> {
    match directory.disk().free_bytes() {
        Some(free) if free < FREE_BYTES_TO_WRITE + bytes => Err(io::Error::new(
            io::ErrorKind::StorageFull,
            format!("only {} MiB are free", free >> 20),
        )),
        _ => Ok(()),
    }
}

/// Removes the records above an index.
fn cut(directory: &mut Directory, upto: Index) -> io::Result<()> {
    while directory.layout().last_index() > upto {
        let segments = &directory.layout().segments;
        let position = segments.len() - 1;
        if segments[position].span().first().index > upto {
            directory.remove(position)?;
        } else {
            directory.truncate(position, upto)?;
            // Otherwise a crash could bring the records back.
            directory.sync()?;
        }
    }
    Ok(())
}

/// Verifies the segments in which a read or a write has failed. What follows their damage becomes a gap.
fn repair(directory: &mut Directory) -> io::Result<()> {
    for position in (0..directory.layout().segments.len()).rev() {
        let segment = Arc::clone(&directory.layout().segments[position]);
        if segment.is_suspect() {
            directory.truncate(position, segment.span().last().index)?;
            let kept = directory.layout().segments.get(position).map(|it| it.span().last());
            if kept != Some(segment.span().last()) {
                tracing::warn!(
                    "{} in {} is damaged; its records are fetched from other servers",
                    segment.name(),
                    directory.disk().location()
                );
            }
        }
    }
    Ok(())
}
