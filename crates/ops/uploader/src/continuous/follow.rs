//! The loop of one destination: reads records, and uploads them when they are due.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use client::Consistency;
use client::history::Status;
use futures::FutureExt;
use model::Index;
use model::backup::Problem;
use model::history::{ArchivePosition, Cursor, MissingReason, RecordId};
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use super::Backup;
use super::batch::{Batch, Pace};
use super::object::{Contents, CopyError, copy};
use super::progress::DestinationProgress;
use super::resume::Start;
use super::source::{After, ReadError, Request, within};
use crate::rng::backoff;
use crate::{StopSignal, metrics, unless_stopped};
use backup::history::ChangeName;
use backup::stores::Store;

/// How long a read blocks. Each one reports the position, which a new leader of the servers doesn't know.
const WAIT: Duration = Duration::from_secs(5);

/// The minimum time between reads that return all there is.
const READ_PAUSE: Duration = Duration::from_millis(100);

/// How long a request may delay changes that were read already.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The maximum delay after failed uploads.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(8);

/// Follows the journal for one destination.
pub(super) struct Follower<'a, 's> {
    pub(super) backup: &'a Backup<'a>,
    /// The position of the destination in the settings.
    pub(super) position: usize,
    pub(super) store: &'a Store,
    stop: StopSignal<'s>,
    /// The newest record that the destination was seen or reported to have.
    pub(super) stored: Option<Cursor>,
    /// For each timeline, the index at which the servers have last refused to continue.
    pub(super) refused: BTreeMap<Uuid, Index>,
    /// The index of the servers' last record when this instance looked for its position.
    ///
    /// Nothing tells how long the records up to it have waited, as through an outage. The servers count their lag from the time
    /// of the write, so another minute for sessions and checks would make a healthy store overdue.
    pub(super) backlog_end: Index,
    uploaded_at: Option<Instant>,
    /// Whether this instance has made the last upload.
    is_uploader: bool,
    /// The number of consecutive failures.
    failures: u32,
}

/// The progress from one [`Start`].
struct Run {
    start: Start,
    batch: Batch,
    /// Whether the server had more than the last read returned.
    has_more: bool,
    /// Why the servers don't continue.
    refusal: Option<ReadError>,
}

impl<'a, 's> Follower<'a, 's> {
    pub(super) fn new(backup: &'a Backup<'a>, position: usize, stop: StopSignal<'s>) -> Self {
        Self {
            backup,
            position,
            store: &*backup.settings.destinations[position].store,
            stop,
            stored: None,
            refused: BTreeMap::new(),
            backlog_end: 0,
            uploaded_at: None,
            is_uploader: false,
            failures: 0,
        }
    }

    /// Runs until the agent is stopped and the last changes are uploaded.
    pub(super) async fn run(mut self) {
        let stop = self.stop.clone();
        while let Some((start, was_leading)) = unless_stopped(&stop, Box::pin(self.search())).await
        {
            let batch = Batch::new(start.cursor, start.stored, self.backup.rules.batch_bytes);
            let mut run = Run { start, batch, has_more: false, refusal: None };
            Box::pin(self.follow(&mut run, was_leading)).await;
            self.stored = Some(run.batch.start());
            if let Some(refusal) = run.refusal {
                unless_stopped(&stop, self.handle_refusal(run.batch.end(), refusal)).await;
            }
        }
    }

    /// Uploads until the servers refuse, the agent stops, or it becomes the leader, which trusts no other's reports.
    async fn follow(&mut self, run: &mut Run, mut was_leading: bool) {
        loop {
            let (is_leading, is_stopping) = (self.is_leading(), self.is_stopping());
            if is_stopping && !is_leading && !self.is_uploader {
                return;
            }
            was_leading &= is_leading;
            let is_last = is_stopping || is_leading != was_leading;
            let began = Instant::now();
            let read = self.read(run, is_last, was_leading).await;
            if read.is_ok() && run.has_more && run.refusal.is_none() && !run.batch.is_full() {
                continue;
            }
            // Without servers, the batch may be the last copy of its changes.
            let is_cut_off = read.is_err() || run.refusal.is_some();
            let is_due = |this: &Self, run: &Run| {
                is_cut_off || is_last || this.due(run).is_some_and(|due| due <= Instant::now())
            };
            if !was_leading && !run.batch.is_empty() && (run.batch.is_urgent() || is_due(self, run))
            {
                self.hear(run).await;
            }
            self.show_lag(run, read.is_err());
            let must_upload = !run.batch.is_empty() && is_due(self, run);
            let uploaded = if must_upload { self.upload(run).await } else { Ok(()) };
            let pause = match (uploaded, read) {
                (Err(error), _) => self.fail(&error),
                (Ok(()), Err(error)) => {
                    self.fail(&CopyError::Read(error)).min(self.interval()).min(DELAY_MAX)
                }
                (Ok(()), Ok(())) => {
                    self.succeed();
                    self.show_lag(run, false);
                    let is_finished = run.refusal.is_some() || (is_last && !run.has_more);
                    if is_finished && run.batch.is_empty() {
                        return;
                    }
                    if must_upload { Duration::ZERO } else { self.pause(run, began) }
                }
            };
            if is_stopping && self.failures > 0 {
                return;
            }
            self.unless_interrupted(is_leading, sleep_until(Instant::now() + pause)).await;
        }
    }

    /// Reads the next page, if the batch has room. Blocks as long as that can't delay an upload.
    async fn read(&self, run: &mut Run, is_last: bool, was_leading: bool) -> Result<(), ReadError> {
        if run.refusal.is_some() || run.batch.is_full() {
            return Ok(());
        }
        // The first read proves the position, and the audit waits for that.
        let is_first = self.progress(|destination| destination.stored.is_none());
        let wait = match self.due(run) {
            _ if is_first || is_last || run.batch.is_urgent() => Duration::ZERO,
            Some(due) => due.saturating_duration_since(Instant::now()).min(WAIT),
            None => WAIT,
        };
        let after = After::Cursor(run.batch.end());
        let request = Request { after, upto: None, wait, stored: self.report(run) };
        let reading = async {
            let read = self.backup.source.read(request);
            if run.batch.is_empty() { read.await } else { within(wait + DELAY_MAX, read).await }
        };
        let read = if wait.is_zero() {
            Some(reading.await)
        } else {
            self.unless_interrupted(was_leading, reading).await
        };
        run.has_more = false;
        match read {
            None | Some(Ok(None)) => {}
            // The base says that these indexes have no record.
            Some(Ok(Some(page))) if page.first <= run.start.base_index => {
                run.refusal = Some(ReadError::Diverged);
            }
            Some(Ok(Some(page))) => {
                run.has_more = page.has_more;
                run.batch.push(page, Instant::now());
            }
            Some(Err(error)) if error.is_final() => run.refusal = Some(error),
            Some(Err(error)) => return Err(error),
        }
        Ok(())
    }

    /// Returns the position to report. A standby only repeats what it has heard, which may be outdated.
    fn report(&self, run: &Run) -> Option<ArchivePosition> {
        let Cursor { timeline, record: last, .. } = run.batch.start();
        let first = self.progress(|it| it.first).filter(|first| first.timeline == timeline)?;
        let destination = self.store.describe();
        let position = ArchivePosition { destination, timeline, first: first.record, last };
        (self.is_leading() || self.is_uploader).then_some(position)
    }

    /// Drops the records that another instance has reported as stored.
    async fn hear(&mut self, run: &mut Run) {
        let status = within(DELAY_MAX, self.backup.source.status(Consistency::Leader)).await;
        let own = run.batch.start();
        if let Ok((_, status)) = status
            && let Some((first, last)) = self.reported(&status, own.timeline)
        {
            self.is_uploader &= last.index <= own.record.index;
            run.batch.confirm(Cursor::after(own.timeline, last));
            self.update_progress(|destination| {
                destination.first = Some(Cursor::after(own.timeline, first))
            });
        }
    }

    /// Returns the first and the last record that were reported for this destination in a timeline.
    pub(super) fn reported(&self, status: &Status, timeline: Uuid) -> Option<(RecordId, RecordId)> {
        let destination = self.store.describe();
        let positions = status.archives.iter().map(|archive| &archive.position);
        let own = positions.filter(|it| it.timeline == timeline && it.destination == destination);
        own.map(|it| (it.first, it.last)).max_by_key(|(_, last)| last.index)
    }

    /// Uploads the batch.
    async fn upload(&mut self, run: &mut Run) -> Result<(), CopyError> {
        // A backlog doesn't wait for the interval.
        let uploaded_at = if run.batch.is_full() { self.uploaded_at } else { Some(Instant::now()) };
        loop {
            let (pages, began) = (run.batch.next_object(), Instant::now());
            let Some(last) = pages.last() else {
                self.uploaded_at = uploaded_at;
                return Ok(());
            };
            let end = Cursor::after(last.end.timeline, last.end.record);
            let name = self.backup.name(self.position, run.batch.start().record, end);
            let contents = Contents { name, pages: &pages, end, is_replacement: false };
            match Box::pin(copy(self.backup, self.position, contents)).await {
                Ok(written) => {
                    self.update_progress(|destination| {
                        _ = destination.record_size(name, written.size)
                    });
                    metrics::record_since(&metrics::UPLOAD, began);
                    tracing::debug!("Uploaded {name} to {}", self.store.describe());
                    self.is_uploader = true;
                    run.batch.confirm(end);
                }
                Err(CopyError::Read(error)) if error.is_final() => {
                    run.batch.drop_incomplete();
                    run.refusal = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reports a gap, or starts a timeline after a divergence.
    pub(super) async fn handle_refusal(&mut self, at: Cursor, refusal: ReadError) {
        self.refused.insert(at.timeline, at.record.index);
        let place = self.store.describe();
        match refusal {
            ReadError::Missing(missing) if missing.cursor.timeline != at.timeline => {
                tracing::debug!("The timeline {} has ended for {place}", at.timeline);
            }
            ReadError::Missing(missing) if missing.reason != MissingReason::Diverged => {
                tracing::error!("The continuous backup in {place} has a gap: {refusal}");
                metrics::GAPS.increment(1);
                let gap = Problem::Gap { range: missing.range, reason: missing.reason };
                self.update_progress(|destination| destination.gap = Some((Instant::now(), gap)));
            }
            ReadError::Missing(_) | ReadError::Diverged => {
                while let Err(error) = self.backup.leave_timeline(self.store, at).await {
                    let pause = self.fail(&format_args!("cannot start a timeline: {error}"));
                    sleep_until(Instant::now() + pause).await;
                }
            }
            _ => {}
        }
    }

    fn due(&self, run: &Run) -> Option<Instant> {
        let (interval, uploaded_at) = (self.interval(), self.uploaded_at);
        let (is_leading, wanted) =
            self.backup.progress.get(|state| (state.is_leading, state.wanted));
        let is_awaited = wanted.index.max(self.backlog_end) > run.batch.start().record.index;
        run.batch.due(Pace { interval, is_leading, is_awaited, uploaded_at })
    }

    /// Returns the time until the next read, after one that began at `began`.
    fn pause(&self, run: &Run, began: Instant) -> Duration {
        let next = match self.due(run) {
            Some(due) if run.batch.is_urgent() && self.is_leading() => due,
            // A standby keeps reading, so that it has the changes if all servers die.
            Some(due) if run.batch.is_urgent() => due.min(began + self.interval() / 2),
            _ if run.has_more => began,
            _ => began + READ_PAUSE,
        };
        next.saturating_duration_since(Instant::now())
    }

    /// Tells the alarm since when the destination is behind. A backlog or a failure keeps the earlier time.
    fn show_lag(&self, run: &Run, is_blind: bool) {
        let due = self.due(run).into_iter().chain(is_blind.then(Instant::now)).min();
        let keeps_earlier = is_blind || run.has_more || run.refusal.is_some();
        self.update_progress(|destination| {
            destination.stored = Some(run.batch.start());
            destination.due =
                due.into_iter().chain(destination.due.filter(|_| keeps_earlier)).min();
        });
    }

    /// Reports a failure, and returns the delay before the next attempt.
    pub(super) fn fail(&mut self, error: &dyn Display) -> Duration {
        self.failures = self.failures.saturating_add(1);
        metrics::UPLOADS_FAILED.increment(1);
        // Errors name objects and positions, so their texts differ while the cause stays.
        if self.failures == 1 || self.failures.is_multiple_of(100) {
            tracing::warn!(
                "Cannot back up changes to {}, retrying: {error}",
                self.store.describe()
            );
            self.update_progress(|destination| destination.failure = Some(error.to_string()));
        }
        self.backup.rng.jitter(backoff(self.failures).min(RETRY_DELAY_MAX))
    }

    pub(super) fn succeed(&mut self) {
        if std::mem::take(&mut self.failures) > 0 {
            tracing::info!("Backing up changes to {} again", self.store.describe());
            self.update_progress(|destination| destination.failure = None);
        }
    }

    /// Runs `work` until the agent is stopped, this instance gets or loses the lock, or a sync begins.
    async fn unless_interrupted<T>(
        &self,
        is_leading: bool,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let seen = (is_leading, self.backup.progress.get(|state| state.wanted));
        let changed = self
            .backup
            .progress
            .until(|state| ((state.is_leading, state.wanted) != seen).then_some(()));
        tokio::select! {
            biased;
            () = self.stop.clone() => None,
            () = changed => None,
            done = work => Some(done),
        }
    }

    fn is_stopping(&self) -> bool {
        self.stop.clone().now_or_never().is_some()
    }

    fn is_leading(&self) -> bool {
        self.backup.progress.get(|state| state.is_leading)
    }

    pub(super) fn interval(&self) -> Duration {
        self.backup.rules.flush_interval
    }

    fn progress<T>(&self, read: impl FnOnce(&DestinationProgress) -> T) -> T {
        self.backup.progress.get(|state| read(&state.destinations[self.position]))
    }

    pub(super) fn update_progress(&self, change: impl FnOnce(&mut DestinationProgress)) {
        self.backup.progress.update(|state| change(&mut state.destinations[self.position]));
    }
}

impl Backup<'_> {
    /// Starts a timeline, since a store has records of the current one that the cluster lacks. `at` is the last of them.
    pub(super) async fn leave_timeline(&self, store: &Store, at: Cursor) -> Result<(), ReadError> {
        let _only = self.diverging.lock().await;
        match self.source.status(Consistency::Consistent).await {
            Ok((current, _)) if current.id == at.timeline => {}
            Ok(_) | Err(ReadError::Disabled) => return Ok(()),
            Err(error) => return Err(error),
        }
        self.source.start_timeline().await?;
        tracing::warn!(
            "Started a timeline, because {} has changes up to index {} that the cluster lacks; they stay in timeline {}",
            store.describe(),
            at.record.index,
            at.timeline
        );
        Ok(())
    }

    /// Returns the name of the object with the records after `start`, up to `end`.
    pub(super) fn name(&self, position: usize, start: RecordId, end: Cursor) -> ChangeName {
        let encrypted = !self.settings.destinations[position].recipients(self.settings).is_empty();
        let (after, times) = (start.index, Some((start.time_ms, end.record.time_ms)));
        ChangeName { timeline: end.timeline, after, last: end.record.index, times, encrypted }
    }
}
