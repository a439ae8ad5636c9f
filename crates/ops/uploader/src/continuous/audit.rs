//! Checks between snapshots that a destination still restores the last upload, and that no other cluster writes to it.

use std::time::Duration;

use client::Consistency;
use model::backup::{Audit, Problem};
use model::history::{Cursor, MissingReason, RecordId};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::Backup;
use super::alarm::GAP_ALARM;
use super::links::{Links, Questions};
use super::losses::Extent;
use super::progress::{DestinationProgress, NewBase, State};
use super::source::{After, ReadError, Request};
use crate::rng::backoff;
use crate::standing::{StoreStanding, latest_alarm, unlisted_alarm};
use crate::take::{LONG_STORE_TIMEOUT, within};
use crate::{Destination, metrics};
use backup::Writer;
use backup::history::{ChangeName, StoredTimeline, Timelines};
use backup::stores::{StoreError, StoredChanges};
use backup::{Depth, StoreMetadata};

/// The time between audits while changes are uploaded.
pub(super) const INTERVAL: Duration = Duration::from_secs(30);

/// The time between audits of an idle cluster, whose requests would otherwise be nearly all audits.
const IDLE_INTERVAL: Duration = Duration::from_secs(5 * 60);

impl Backup<'_> {
    /// Returns a record of the current timeline that a store has, and that the cluster has lost or never made.
    ///
    /// A mark that has left the journal counts as the cluster's own. A cluster that gives up records starts another timeline,
    /// and `links` compares the store with that.
    pub(super) async fn foreign_end(
        &self,
        position: usize,
        timeline: &StoredTimeline,
    ) -> Result<Option<Cursor>, ReadError> {
        let ends = timeline.loose_ends().into_iter().rev();
        let ends = Vec::from_iter(ends.map(|it| Cursor::after(timeline.id, it)));
        let known = self.progress.get(|state| state.destinations[position].own_ends.clone());
        for &end in ends.iter().filter(|it| !known.contains(it)) {
            let (after, upto) = (After::Cursor(end), Some(end.record.index));
            match self
                .source
                .read(Request { after, upto, wait: Duration::ZERO, stored: None })
                .await
            {
                Err(ReadError::Missing(it)) if it.reason == MissingReason::Diverged => {
                    return Ok(Some(end));
                }
                Err(error) if !error.is_final() => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        self.progress.update(|state| state.destinations[position].own_ends = ends);
        Ok(None)
    }
}

/// Runs the audits that somebody waits for: the first of a new leader, and one for all syncs that began before it.
///
/// The verdict waits for the first. A server may have started from an older copy of its disk, and only the store shows that.
pub(super) async fn run_awaited(backup: &Backup<'_>, position: usize) -> ! {
    let mut auditor = Auditor::new(backup, position);
    let mut failures = 0_u32;
    loop {
        let next = |state: &mut State| {
            let destination = &state.destinations[position];
            let sync = state.wanted.number;
            if destination.is_audited && destination.audit.sync == sync {
                return None;
            }
            Some((sync, auditable(destination)?))
        };
        let (sync, stored) = backup.progress.until(next).await;
        // After a repair it looks again.
        match auditor.run(stored).await {
            Some(false) if auditor.progress(|destination| destination.wants_base) => {}
            Some(is_contested) => {
                failures = 0;
                backup.progress.update(|state| {
                    let destination = &mut state.destinations[position];
                    destination.audit = Audit { sync, is_contested, ..destination.audit };
                    destination.is_audited = true;
                });
            }
            None => {
                failures = failures.saturating_add(1);
                let next =
                    backup.progress.until(|state| (state.wanted.number != sync).then_some(()));
                failures = timeout(backoff(failures), next).await.map_or(failures, |()| 0);
            }
        }
    }
}

/// Returns the last upload, if a base should lead to it.
fn auditable(destination: &DestinationProgress) -> Option<Cursor> {
    destination.first.and(destination.stored).filter(|_| !destination.wants_base)
}

/// The audits of one destination.
pub(super) struct Auditor<'a> {
    backup: &'a Backup<'a>,
    position: usize,
    place: &'a Destination,
    /// A new leader may be a copy, so it looks often at first.
    began: Instant,
    /// When the last audit without an alarm was, and the last upload before it.
    last: Option<(Instant, Cursor)>,
}

impl<'a> Auditor<'a> {
    pub(super) fn new(backup: &'a Backup<'a>, position: usize) -> Self {
        let place = &backup.settings.destinations[position];
        Self { backup, position, place, began: Instant::now(), last: None }
    }

    fn progress<T>(&self, read: impl FnOnce(&DestinationProgress) -> T) -> T {
        self.backup.progress.get(|state| read(&state.destinations[self.position]))
    }

    /// Audits the destination if that is due.
    pub(super) async fn tick(&mut self) {
        let Some(stored) = self.progress(auditable) else { return };
        let is_idle = self.began.elapsed() > IDLE_INTERVAL
            && self.last.is_some_and(|(at, last)| last == stored && at.elapsed() < IDLE_INTERVAL);
        if !is_idle {
            self.run(stored).await;
        }
    }

    /// Audits the destination, and returns whether a restore of its latest point would fail; `None` if that is unknown.
    async fn run(&mut self, stored: Cursor) -> Option<bool> {
        let began = Instant::now();
        let audited = within(LONG_STORE_TIMEOUT, Box::pin(self.audit(stored))).await;
        let (alarms, is_contested) = audited.unwrap_or_else(|error| {
            if matches!(error, StoreError::Vanished { .. }) {
                self.want_base();
            }
            (
                vec![unlisted_alarm(&error)],
                matches!(error, StoreError::AccessDenied { .. }).then_some(true),
            )
        });
        // A store that could not be compared with the journal is not known to be sound.
        self.last = (alarms.is_empty() && is_contested.is_some()).then_some((began, stored));
        self.backup.progress.set_alarms(self.position, &self.place.store, alarms);
        is_contested
    }

    /// Returns the alarms, and whether the latest point is contested.
    async fn audit(&self, stored: Cursor) -> Result<(Vec<Problem>, Option<bool>), StoreError> {
        let (Self { backup, place, .. }, timeline) = (self, stored.timeline);
        let own = self.progress(|destination| destination.base);
        let metadata = StoreMetadata::read(&place.store, Depth::Recent).await?;
        let writer = Writer::Following(timeline);
        let standing = StoreStanding::read(backup.settings, place, metadata, writer).await?;
        let StoreStanding { metadata, timelines, .. } = &standing;
        place.listed(timelines);
        self.watch_for_losses(Extent::of(metadata, timelines));
        let mut alarms =
            Vec::from_iter(latest_alarm(backup.settings, place, timelines, Some(timeline)));
        if timelines.unread.is_some() {
            return Ok((alarms, None));
        }
        let based = timelines.get(timeline).filter(|it| it.newest_base().is_some());
        // No snapshot would make it the latest again, so the cluster shows with another timeline that it runs.
        let is_left = based.and(timelines.latest_timeline()).is_some_and(|it| it.id != timeline);
        let foreign = match timelines.get(timeline) {
            Some(found) => self.foreign_record(found, stored, is_left).await,
            None => Ok(None),
        };
        if let Ok(Some(at)) = foreign {
            // The next audit repeats it. The note of the new timeline's base then shows the conflict to every reader.
            let _ = backup.leave_timeline(&place.store, at).await;
            alarms.push(Problem::ForeignChanges);
        }
        let links = self.links(timelines, timeline).await;
        if links.as_ref().is_ok_and(|it| it.forks.is_some()) {
            alarms.push(Problem::LostWrites);
        }
        let is_contested = !alarms.is_empty();
        if based.is_some() && metadata.is_behind(&standing.ownership) && self.runs(timeline).await {
            alarms.extend(standing.record(place, backup.rng.instance_id()).await);
        }
        match based {
            // Its bases are older than the notes that were read, or their notes can't be read.
            None if metadata.is_partial || !timelines.unreadable.is_empty() => self.want_base(),
            found if !found.is_some_and(|it| restores(it, stored, own)) => {
                self.report_gap();
            }
            Some(found) if self.has_resized(found) => self.want_base(),
            _ => {}
        }
        Ok((alarms, foreign.and(links).ok().map(|_| is_contested)))
    }

    /// Returns a record of the cluster's timeline that is not the cluster's. `is_left` says that the store has a later timeline.
    async fn foreign_record(
        &self,
        found: &StoredTimeline,
        stored: Cursor,
        is_left: bool,
    ) -> Result<Option<Cursor>, ReadError> {
        let index = found.end().index;
        if (is_left || index > stored.record.index)
            && let Some(own) = self.last_index(found.id).await?
            && (is_left || own < index)
        {
            return Ok(Some(Cursor::after(found.id, RecordId { index, time_ms: 0 })));
        }
        self.backup.foreign_end(self.position, found).await
    }

    /// Has the store compared with its records if it has shrunk since the last audit, or may have got back what it had lost.
    fn watch_for_losses(&self, extent: Extent) {
        self.backup.progress.update(|state| {
            let destination = &mut state.destinations[self.position];
            let earlier = destination.extent.take();
            let has_shrunk = earlier.is_none_or(|earlier| extent.lacks_part_of(earlier));
            // What a gap has cost shows only in the base and the list of checksums that follow it.
            let has_gap =
                destination.gap.as_ref().is_some_and(|(found, _)| found.elapsed() < GAP_ALARM);
            destination.wants_comparison |= has_shrunk || has_gap || destination.loss.is_some();
            destination.extent = Some(extent);
        });
    }

    /// Asks the servers what the last note may have missed, and has another one written if there is something.
    async fn links(&self, timelines: &Timelines, own: Uuid) -> Result<Links, ReadError> {
        let questions = Questions::of(timelines, own, &[]);
        if self.progress(|destination| destination.answered == questions) {
            return Ok(Links::default());
        }
        let links = questions.ask(self.backup.source).await?;
        if links.is_empty() {
            self.backup
                .progress
                .update(|state| state.destinations[self.position].answered = questions);
        } else {
            self.want_base();
        }
        Ok(links)
    }

    /// Returns whether the cluster has a leader and this timeline. An agent can outlive its cluster.
    async fn runs(&self, timeline: Uuid) -> bool {
        matches!(self.last_index(timeline).await, Ok(Some(_)))
    }

    /// Returns the index of the cluster's last record; `None` if the cluster has another timeline.
    async fn last_index(&self, timeline: Uuid) -> Result<Option<model::Index>, ReadError> {
        let (current, status) = self.backup.source.status(Consistency::Consistent).await?;
        Ok((current.id == timeline).then_some(status.last.index))
    }

    fn want_base(&self) {
        self.backup.progress.want_base(self.position);
    }

    /// Returns whether an object since the newest base has another size than before.
    ///
    /// That is no alarm, since a second instance may have stored the same changes, whose encryption differs in length.
    fn has_resized(&self, timeline: &StoredTimeline) -> bool {
        let base = timeline.bases.last().map_or(0, |base| base.summary.index);
        let is_needed = |name: &ChangeName| name.timeline == timeline.id && name.last > base;
        let resized = self.backup.progress.update(|state| {
            let destination = &mut state.destinations[self.position];
            destination.sizes.retain(|name, _| is_needed(name));
            let mut needed = timeline.objects.iter().filter(|it| is_needed(&it.name));
            needed.find(|it| {
                destination.record_size(it.name, it.size).is_some_and(|size| size != it.size)
            })
        });
        if let Some(StoredChanges { name, .. }) = resized {
            let store = self.place.store.describe();
            tracing::warn!("{name} in {store} has changed its size, and may be damaged");
        }
        resized.is_some()
    }

    fn report_gap(&self) {
        let gap = Problem::UploadsRemoved;
        tracing::error!("{}: {gap}", self.place.store.describe());
        metrics::GAPS.increment(1);
        self.backup.progress.update(|state| {
            let destination = &mut state.destinations[self.position];
            (destination.gap, destination.wants_base, destination.is_broken) =
                (Some((Instant::now(), gap)), true, true);
            destination.wants_comparison = true;
        });
    }
}

/// Returns whether a base leads to the last upload. This instance's own counts also if it could not be read back.
fn restores(timeline: &StoredTimeline, stored: Cursor, own: Option<NewBase>) -> bool {
    let unverified = timeline
        .failed_bases
        .iter()
        .filter(|base| own.is_some_and(|own| own.id == base.name.id && !own.is_verified));
    let ends = unverified.map(|base| timeline.reach(base));
    let verified = timeline.restorable().pop().map(|range| range.last);
    ends.chain(verified).any(|last| last >= stored.record.index)
}
