//! The log writer: takes the queued operations in groups, and syncs each group once (group commit).
//!
//! While a group is being synced, the next one gathers in the queue, so the number of entries per sync grows with the load.
//! A write that finds the disk full takes space from the reserve, or waits for space. If files have vanished, the writer waits
//! until they are written again, and completes no operation before that. Any other failure is final: after a failed sync it is
//! unknown what is on disk, so nothing is retried.

use std::io;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;

use super::record::{self, Record};
use super::segment::{self, Header, SEGMENT_HEADER, Segment};
use super::spare::{self, Spare};
use super::{Callback, EntryId, Log, Operation, Shared, State};
use crate::disk::{Disk, File, Workers, failed_sync, has_vanished, is_out_of_space};
use crate::durable;
use crate::manifest;
use crate::metrics;
use crate::tasks::Tasks;

/// Size at which a group is closed. In a larger one the first entry would wait too long for the last.
const GROUP_BYTES: usize = 4 << 20;

/// Idle time after which a commit mark is written without entries.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);

/// Idle time after which the writer looks whether files have vanished.
const KEEP_INTERVAL: Duration = Duration::from_millis(500);

/// Pause before a write is repeated that found the disk full, or its files gone.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Name of a new segment until its header is durable.
const ROLL_FILE: &str = "roll.tmp";

pub(crate) struct Writer {
    log: Log,
    /// The group that is being gathered.
    group: Vec<u8>,
    group_offsets: Vec<u32>,
    group_callbacks: Vec<Callback>,
    /// The last entry that was taken from the queue.
    last: Option<EntryId>,
    /// The last commit mark that was written.
    last_commit_mark: Option<EntryId>,
    /// The current segment.
    header: Header,
    file: Arc<dyn File>,
    end: u64,
    /// When this process began to write to it.
    opened: Instant,
    spare: Spare,
    /// The directory for small files, which may take all of the reserve.
    small_files: Arc<dyn Disk>,
}

/// Starts the writer, on a thread or as a task, as the disk requires it.
pub(crate) fn start(log: &Log, tasks: &Tasks) -> io::Result<()> {
    let (_, last) = log.bounds();
    let (header, file, end, marked) = {
        let state = log.state();
        let current =
            state.segments.back().ok_or_else(|| io::Error::other("the log has no segment"))?;
        (current.header, Arc::clone(&current.file), current.end, state.committed)
    };
    let mut writer = Writer {
        log: log.clone(),
        group: Vec::new(),
        group_offsets: Vec::new(),
        group_callbacks: Vec::new(),
        last,
        last_commit_mark: marked,
        header,
        file,
        end,
        opened: Instant::now(),
        spare: Spare::default(),
        small_files: log.space().reserve.disk(0),
    };
    match log.shared.disk.workers() {
        Workers::Threads => tasks.thread("log", move || writer.run_thread()),
        Workers::Tasks => {
            tasks.spawn(async move { writer.run_task().await });
            Ok(())
        }
    }
}

/// Reason for a wakeup of the writer.
enum Wakeup {
    Operations(Vec<Operation>),
    /// There were no operations for [`IDLE_TIMEOUT`] or [`KEEP_INTERVAL`].
    Idle,
    Close,
}

impl Writer {
    fn run_thread(&mut self) {
        loop {
            let next = {
                let shared: &Shared = &self.log.shared;
                let mut state = shared.state.lock();
                loop {
                    if let Some(next) = state.next() {
                        break next;
                    }
                    state.is_writer_idle = true;
                    let awaits_mark = state.awaits_mark(self.last_commit_mark);
                    let idle = if awaits_mark { IDLE_TIMEOUT } else { KEEP_INTERVAL };
                    let (woken, timeout) = shared.wake_thread.wait_timeout(state, idle);
                    state = woken;
                    if timeout.timed_out() && state.queue.is_empty() && !state.is_closing {
                        break Wakeup::Idle;
                    }
                }
            };
            let _scope = scheduler::profile::enter("raft;write log");
            let keeps_running = self
                .handle(next)
                .now_or_never()
                .expect("a disk that uses threads has no simulated delays");
            if !keeps_running {
                return;
            }
        }
    }

    async fn run_task(&mut self) {
        let log = self.log.clone();
        loop {
            let next = {
                let mut state = log.state();
                let next = state.next();
                state.is_writer_idle = next.is_none();
                next
            };
            let next = match next {
                Some(next) => next,
                None if log.state().awaits_mark(self.last_commit_mark) => {
                    let woken =
                        tokio::time::timeout(IDLE_TIMEOUT, log.shared.wake_task.notified()).await;
                    if woken.is_ok() {
                        continue;
                    }
                    Wakeup::Idle
                }
                None => {
                    log.shared.wake_task.notified().await;
                    continue;
                }
            };
            if !self.handle(next).await {
                return;
            }
        }
    }

    /// Performs operations, and returns whether the writer keeps running.
    async fn handle(&mut self, next: Wakeup) -> bool {
        let (operations, closes) = match next {
            Wakeup::Operations(operations) => (operations, false),
            Wakeup::Idle => (Vec::new(), false),
            Wakeup::Close => (Vec::new(), true),
        };
        let is_quiet = operations.is_empty();
        if is_quiet && self.group.capacity() > GROUP_BYTES / 4 {
            self.group = Vec::new();
        }
        let mut operations = operations.into_iter();
        let mut result = Ok(());
        for operation in operations.by_ref() {
            result = self.perform(operation).await;
            if result.is_err() {
                break;
            }
            self.log.state().record_progress(false);
        }
        if result.is_ok() {
            result = if is_quiet { self.write_commit_mark().await } else { self.flush().await };
        }
        if result.is_ok() && is_quiet {
            result = self.keep_files().await;
        }
        self.log.state().record_progress(true);
        if let Err(failure) = result {
            self.fail(&failure.to_string(), operations);
            return false;
        }
        if closes {
            self.spare.stop();
        }
        !closes
    }

    async fn perform(&mut self, operation: Operation) -> io::Result<()> {
        let (outcome, done) = match operation {
            Operation::Append { entries, done } => {
                for entry in entries {
                    if let Err(failure) = self.add(Record::Entry(entry)).await {
                        return complete_with_error(failure, done);
                    }
                }
                // Called after the sync of the group with the last of its entries.
                self.group_callbacks.push(done);
                return Ok(());
            }
            Operation::TruncateAfter { keep, done } => (self.truncate_after(keep).await, done),
            Operation::DropThrough { id, done } => (self.drop_through(id).await, done),
            Operation::Replace { file, bytes, done } => (self.replace(file, &bytes).await, done),
            Operation::Remove { file, done } => (self.remove(file).await, done),
            Operation::Barrier { done } => (self.flush().await, done),
        };
        let outcome = if outcome.is_ok() { self.keep_files().await } else { outcome };
        match outcome {
            Ok(()) => {
                done(Ok(()));
                Ok(())
            }
            Err(failure) => complete_with_error(failure, done),
        }
    }

    /// Adds a record to the group. Flushes the group or opens a new segment first if it doesn't fit.
    async fn add(&mut self, record: Record) -> io::Result<()> {
        let payload = match &record {
            Record::Entry(entry) => entry.body.bytes().len(),
            Record::Committed(_) => 0,
        };
        let len = record::record_len(payload);
        // Includes space for the commit mark at the end of the group.
        let needed = (len + record::RECORD_HEADER) as u64;
        if self.end + self.group.len() as u64 + needed > self.header.capacity {
            self.flush().await?;
            if self.end + needed > self.header.capacity {
                self.roll(self.last, needed).await?;
            }
        }
        if self.group.len() >= GROUP_BYTES {
            self.flush().await?;
        }
        let offset = self.end + self.group.len() as u64;
        if let Record::Entry(entry) = &record {
            self.group_offsets.push(narrow(offset)?);
            self.last = Some(entry.id);
        }
        record::encode(&record, self.header.sequence, narrow(self.end)?, &mut self.group);
        Ok(())
    }

    /// Returns the index of the next entry.
    fn next_index(&self) -> u64 {
        self.log.state().segments.back().map_or(0, Segment::next_index)
    }

    /// Writes and syncs the group, then calls its callbacks.
    async fn flush(&mut self) -> io::Result<()> {
        if self.group.is_empty() {
            return Ok(());
        }
        let committed = self.log.committed();
        if committed > self.last_commit_mark
            && let Some(committed) = committed
            && self.end + (self.group.len() + record::RECORD_HEADER) as u64 <= self.header.capacity
        {
            let group = narrow(self.end)?;
            record::encode(
                &Record::Committed(committed),
                self.header.sequence,
                group,
                &mut self.group,
            );
            self.last_commit_mark = Some(committed);
        }
        let began = Instant::now();
        let mut written = self.when_possible(|writer| writer.write_group()).await;
        if written.is_ok() {
            written = self.sync(&*Arc::clone(&self.file)).await;
        }
        // Also after a failure: a network file system fails writes to a removed file, and memory may be the last copy.
        let kept = self.keep_files().await;
        written.and(kept)?;
        metrics::record(&metrics::DISPATCH, began);
        self.end += self.group.len() as u64;
        let bytes = self.group.len() as u64;
        if !self.group_offsets.is_empty() {
            metrics::record_written(self.group_offsets.len(), bytes);
        }
        self.group.clear();
        {
            let mut guard = self.log.state();
            let state = &mut *guard;
            state.record_progress(false);
            state.last_sync = Some(began.elapsed());
            state.counts.bytes += bytes;
            if !self.group_offsets.is_empty() {
                state.counts.syncs += 1;
                state.counts.entries += self.group_offsets.len() as u64;
            }
            if let Some(segment) = state.segments.back_mut() {
                segment.offsets.append(&mut self.group_offsets);
                segment.end = self.end;
                state.written_end = segment.next_index();
            }
            state.trim_cache(self.log.shared.sizes.cache);
        }
        for done in self.group_callbacks.drain(..) {
            done(Ok(()));
        }
        if self.spare.is_due_after(bytes, self.header.capacity)
            && self.spare.is_absent()
            && self.log.space().is_plentiful()
        {
            self.spare.prepare(&self.log.shared.disk, self.log.shared.sizes.segment);
        }
        Ok(())
    }

    /// Writes the group. That needs space if the file system could not reserve the segment, or copies on write.
    fn write_group(&self) -> io::Result<()> {
        let space = self.log.space();
        let write = || self.file.write_at(self.end, &self.group);
        let written = space.reserve.lend(self.group.len() as u64, space.small_files_bytes(), write);
        if written.as_ref().is_err_and(is_out_of_space) {
            // A part of the group would look like a lost tail at the next start. The zeros fail where the group did.
            let _ = self.file.write_at(self.end, &vec![0; self.group.len()]);
        }
        written
    }

    /// Returns when a start would find all that was written.
    async fn keep_files(&mut self) -> io::Result<()> {
        self.when_possible(|writer| writer.log.space().keep_files()).await
    }

    /// Repeats a write until the disk has its files and space for it, or the member shuts down.
    async fn when_possible<T>(
        &mut self,
        mut write: impl FnMut(&mut Self) -> io::Result<T>,
    ) -> io::Result<T> {
        loop {
            let result = write(self);
            if !self.waits_to_repeat(result.as_ref().err()).await {
                return result;
            }
        }
    }

    /// Pauses and returns true if a write that ended with this error is to be repeated.
    async fn waits_to_repeat(&mut self, error: Option<&io::Error>) -> bool {
        let waits = error.is_some_and(|it| is_out_of_space(it) || has_vanished(it)) && {
            let state = self.log.state();
            !state.is_stopping && !state.is_closing
        };
        self.log.space().set_waiting(error.filter(|_| waits));
        match self.log.shared.disk.workers() {
            _ if !waits => {}
            Workers::Threads => std::thread::park_timeout(RETRY_PAUSE),
            Workers::Tasks => tokio::time::sleep(RETRY_PAUSE).await,
        }
        waits
    }

    /// Writes a commit mark without entries, so that after a restart the last entries are known to be committed.
    async fn write_commit_mark(&mut self) -> io::Result<()> {
        let committed = self.log.committed();
        if committed > self.last_commit_mark
            && let Some(committed) = committed
        {
            self.last_commit_mark = Some(committed);
            self.add(Record::Committed(committed)).await?;
            self.flush().await?;
        }
        Ok(())
    }

    async fn sync(&mut self, file: &dyn File) -> io::Result<()> {
        self.pause().await;
        file.sync_data()
    }

    async fn pause(&mut self) {
        durable::simulate_delay(&*self.log.shared.disk).await;
    }

    /// Opens a new segment for the entries after `previous`. `needed` is the size of its first record.
    async fn roll(&mut self, previous: Option<EntryId>, needed: u64) -> io::Result<()> {
        let index = previous.map_or(0, |previous| previous.index + 1);
        let disk = Arc::clone(&self.log.shared.disk);
        let smallest = SEGMENT_HEADER as u64 + needed;
        let header = Header {
            sequence: self.header.sequence + 1,
            first_index: index,
            previous,
            previous_end: self.end,
            capacity: self.log.shared.sizes.segment.max(smallest),
        };
        let (name, file, header) =
            self.when_possible(|writer| writer.begin_segment(header, smallest)).await?;
        self.sync(&*file).await?;
        let target = segment::file_name(header.sequence);
        self.when_possible(|writer| writer.small_files.rename(name, &target)).await?;
        self.pause().await;
        disk.sync_dir()?;
        self.header = header;
        self.file = Arc::clone(&file);
        self.end = SEGMENT_HEADER as u64;
        self.last = previous;
        metrics::ROTATIONS.increment(1);
        metrics::SEGMENT_AGE
            .set(mem::replace(&mut self.opened, Instant::now()).elapsed().as_secs_f64());
        {
            let mut state = self.log.state();
            for segment in &mut state.segments {
                segment.truncate_from(index);
            }
            state.segments.push_back(Segment { header, file, offsets: Vec::new(), end: self.end });
            state.written_end = index;
            state.record_progress(false);
        }
        // After the segment's directory entry is durable, and before its first record.
        manifest::write(&*Arc::clone(&self.small_files), header.sequence).await;
        self.log.space().used.notify_one();
        Ok(())
    }

    /// Creates a segment with this header, from the preallocated one if that is ready and large enough. On a disk that is
    /// nearly full, the segment is smaller than the header says.
    fn begin_segment(
        &mut self,
        header: Header,
        smallest: u64,
    ) -> io::Result<(&'static str, Arc<dyn File>, Header)> {
        let (disk, space) = (&self.log.shared.disk, self.log.space());
        // Nothing is lost if the preallocated segment has vanished.
        if self.spare.take()
            && self.log.shared.sizes.segment >= smallest
            && let Ok(file) = disk.open(spare::FILE)
        {
            file.write_at(0, &header.encode())?;
            return Ok((spare::FILE, file, header));
        }
        let create = |header: Header, is_sparse: bool| {
            let file = disk.create(ROLL_FILE)?;
            if is_sparse {
                file.set_len(header.capacity)?;
            } else {
                file.reserve(header.capacity)?;
            }
            file.write_at(0, &header.encode())?;
            Ok((ROLL_FILE, file, header))
        };
        if space.is_plentiful() {
            // Repeated truncations leave segments that are nearly empty.
            match create(header, smallest == SEGMENT_HEADER as u64) {
                Err(error) if is_out_of_space(&error) => {}
                created => return created,
            }
        }
        // The preallocated segment, complete or not, may take the space.
        if !self.spare.stop() {
            let _ = disk.remove(spare::FILE);
        }
        let header = Header { capacity: space.small_segment().max(smallest), ..header };
        space.reserve.lend(header.capacity, space.small_files_bytes(), || create(header, false))
    }

    async fn truncate_after(&mut self, keep: Option<EntryId>) -> io::Result<()> {
        self.flush().await?;
        self.roll(keep, 0).await
    }

    async fn drop_through(&mut self, id: EntryId) -> io::Result<()> {
        self.flush().await?;
        if self.next_index() <= id.index {
            // The log ends before that entry, so all of it is dropped.
            self.roll(Some(id), 0).await?;
        }
        let disk = Arc::clone(&self.log.shared.disk);
        loop {
            let oldest = {
                let mut state = self.log.state();
                let is_droppable = state.segments.len() > 1
                    && state.segments.front().is_some_and(|oldest| {
                        oldest.offsets.is_empty()
                            || oldest.next_index() <= id.index.saturating_add(1)
                    });
                if !is_droppable {
                    return Ok(());
                }
                state.segments.pop_front()
            };
            let Some(oldest) = oldest else { return Ok(()) };
            self.pause().await;
            // One at a time, since a gap in the numbers would be damage.
            let name = segment::file_name(oldest.header.sequence);
            self.when_possible(|_| disk.retire(&name).map_err(final_unless_vanished)).await?;
            self.log.state().record_progress(false);
        }
    }

    /// Replaces a small file, after all earlier entries are durable: a vote refers to the log at that time, and the library
    /// takes a saved vote to mean that all earlier entries are saved, too.
    async fn replace(&mut self, file: &str, bytes: &[u8]) -> io::Result<()> {
        self.flush().await?;
        let disk = Arc::clone(&self.small_files);
        loop {
            let result = durable::replace(&*disk, file, bytes).await;
            if !self.waits_to_repeat(result.as_ref().err()).await {
                return result;
            }
        }
    }

    async fn remove(&mut self, file: &str) -> io::Result<()> {
        self.flush().await?;
        let disk = Arc::clone(&self.log.shared.disk);
        self.when_possible(|_| durable::remove(&*disk, file).map_err(final_unless_vanished)).await
    }

    /// Marks the log as failed, and completes all pending and later operations with an error.
    fn fail(&mut self, reason: &str, rest: impl Iterator<Item = Operation>) {
        tracing::error!(reason, "failed to write the log, stopping this server");
        let queued = {
            let mut state = self.log.state();
            state.failure = Some(format!("the log cannot be written: {reason}"));
            mem::take(&mut state.queue)
        };
        self.log.shared.failed.notify_waiters();
        for done in self.group_callbacks.drain(..) {
            done(Err(io::Error::other(String::from(reason))));
        }
        for operation in rest.chain(queued) {
            operation.fail(reason);
        }
        self.spare.stop();
    }
}

impl State {
    /// Returns whether a commit mark after this one is due, or will be. A commit doesn't wake the writer.
    fn awaits_mark(&self, written: Option<EntryId>) -> bool {
        self.committed.max(self.last) > written
    }

    fn next(&mut self) -> Option<Wakeup> {
        if !self.queue.is_empty() {
            Some(Wakeup::Operations(mem::take(&mut self.queue)))
        } else if self.is_closing {
            Some(Wakeup::Close)
        } else {
            None
        }
    }
}

/// Wraps the error of a removal, whose sync must not be repeated.
fn final_unless_vanished(error: io::Error) -> io::Error {
    if has_vanished(&error) { error } else { failed_sync(error) }
}

fn complete_with_error(failure: io::Error, done: Callback) -> io::Result<()> {
    done(Err(io::Error::new(failure.kind(), failure.to_string())));
    Err(failure)
}

/// Converts an offset. Segments are far smaller than 4 GiB, which `Config` ensures.
fn narrow(offset: u64) -> io::Result<u32> {
    u32::try_from(offset).map_err(io::Error::other)
}
