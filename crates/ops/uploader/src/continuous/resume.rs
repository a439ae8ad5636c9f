//! Finds the position at which the changes of a destination continue, without a private key.

use std::time::Duration;

use client::Consistency;
use client::history::Status;
use model::Index;
use model::history::{Cursor, Origin, RecordId};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::follow::Follower;
use super::links::Comparison;
use super::object::CopyError;
use super::progress::{NewBase, State};
use super::source::{ReadError, within};
use crate::keys;
use crate::standing::{latest_alarm, unlisted_alarm};
use crate::take::{self, STORE_TIMEOUT};
use backup::history::{Base, StoredTimeline, Timelines};
use backup::stores::{StoreError, StoredChanges};

/// How often a destination without a base is listed.
const LIST_INTERVAL: Duration = Duration::from_secs(60);

/// How long the leader of the servers may take for the status, before any server is asked.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// Where reading begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) cursor: Cursor,
    /// The index up to which the destination has the records; not below the cursor.
    pub(super) stored: Index,
    /// No record lies above the cursor up to this index.
    pub(super) base_index: Index,
}

impl Start {
    fn at(cursor: Cursor, base_index: Index) -> Self {
        Self { cursor, stored: cursor.record.index, base_index }
    }
}

/// The end of what a store can restore of a timeline.
struct End<'a> {
    /// The oldest point from which all later ones can be restored.
    first: RecordId,
    /// The newest base.
    base: &'a Base,
    /// The last record that has a mark: that of the last object, or else that of the base.
    last: RecordId,
}

impl<'a> End<'a> {
    fn of(timeline: &'a StoredTimeline) -> Option<Self> {
        let (range, base) = (timeline.restorable().pop()?, timeline.bases.last()?);
        let is_last =
            |it: &&StoredChanges| it.name.last == range.last && range.last > base.summary.index;
        let object = timeline.objects.iter().filter(is_last).min_by_key(|object| object.size);
        let last = object.and_then(|it| it.name.end()).unwrap_or(base.record);
        Some(Self { first: range.first, base, last })
    }
}

/// What a look at the servers and the store has found.
enum Found {
    /// The position in the current timeline, and the first point that can be restored.
    Position(Start, RecordId),
    /// No base of the current timeline. The servers may have the rest of the previous one.
    Previous(Start),
    /// No base from which the servers continue; the current timeline, and the first point that was reported for it.
    Nothing(Uuid, Option<RecordId>),
}

impl Follower<'_, '_> {
    /// Returns the position once there is one, and whether this instance was the leader when it looked.
    pub(super) async fn search(&mut self) -> (Start, bool) {
        let (progress, position) = (&self.backup.progress, self.position);
        let news = |state: &State| (state.is_leading, state.destinations[position].base);
        loop {
            let seen @ (is_leading, base) = progress.get(news);
            self.update_progress(|destination| {
                (destination.first, destination.stored) = (None, None);
                destination.due = destination.due.or_else(|| Some(Instant::now()));
            });
            let found = self.look(base).await;
            let wants_base = matches!(found, Ok(Found::Previous(_) | Found::Nothing(..)));
            progress.update(|state| {
                let wants_base = wants_base || state.destinations[position].is_unproved;
                state.destinations[position].wants_base =
                    wants_base && is_leading && news(state) == seen;
            });
            let changed = progress.until(|state| (news(state) != seen).then_some(()));
            match found {
                Ok(Found::Position(start, first)) => {
                    let first = Cursor::after(start.cursor.timeline, first);
                    self.update_progress(|destination| {
                        (destination.first, destination.due) = (Some(first), None)
                    });
                    return (start, is_leading);
                }
                Ok(Found::Previous(start)) => return (start, is_leading),
                Ok(Found::Nothing(timeline, first)) => {
                    self.succeed();
                    tokio::select! {
                        biased;
                        _ = timeout(LIST_INTERVAL, changed) => {}
                        () = self.until_reported(timeline, first) => {}
                    }
                }
                Err(error) => drop(timeout(self.fail(&error), changed).await),
            }
        }
    }

    /// Waits for another timeline, or until another instance reports that it has stored a base.
    async fn until_reported(&self, timeline: Uuid, first: Option<RecordId>) {
        loop {
            sleep(self.interval().min(LEADER_TIMEOUT)).await;
            if let Ok((current, status)) = self.backup.source.status(Consistency::Leader).await
                && (current.id, self.reported(&status, timeline).map(|it| it.0))
                    != (timeline, first)
            {
                return;
            }
        }
    }

    async fn look(&mut self, own: Option<NewBase>) -> Result<Found, CopyError> {
        let source = self.backup.source;
        let (current, status) =
            match within(LEADER_TIMEOUT, source.status(Consistency::Leader)).await {
                Err(error) if !error.is_final() => source.status(Consistency::Stale).await?,
                status => status?,
            };
        self.backlog_end = status.last.index;
        let (timeline, reported) = (current.id, self.reported(&status, current.id));
        let nothing = Found::Nothing(timeline, reported.map(|(first, _)| first));
        let listed = self.list(timeline).await?;
        let stored = listed.as_ref().and_then(|listed| listed.get(timeline));
        let has_had_base = stored.is_some() || own.is_some_and(|it| it.place.timeline == timeline);
        self.update_progress(|destination| {
            destination.is_restored = current.origin == Origin::Restore && !has_had_base
        });
        let found = match stored.zip(stored.and_then(End::of)) {
            Some((_, end)) if self.was_refused(timeline, end.last.index) => None,
            Some((stored, end)) => match self.continue_at(stored, &end, &status).await {
                Ok(start) => Some((start, end.first)),
                Err(error) if error.is_final() => {
                    let last = RecordId { index: end.last.index, time_ms: 0 };
                    self.handle_refusal(Cursor::after(timeline, last), error).await;
                    None
                }
                Err(error) => return Err(error.into()),
            },
            None => None,
        };
        let is_blind = listed.as_ref().is_none_or(|listed| !listed.unreadable.is_empty());
        let found = found.or_else(|| self.unlisted(timeline, own, reported.filter(|_| is_blind)));
        Ok(match (found, listed.as_ref().filter(|_| stored.is_none())) {
            (Some((start, first)), _) => Found::Position(start, first),
            (None, Some(listed)) => self.previous(listed).await?.map_or(nothing, Found::Previous),
            (None, None) => nothing,
        })
    }

    /// Reads the end of the store, and reports its alarms. Returns `None` if the credentials permit only uploads.
    async fn list(&self, timeline: Uuid) -> Result<Option<Timelines>, StoreError> {
        let place = &self.backup.settings.destinations[self.position];
        keys::adopt(self.backup.source.client, self.backup.settings, place, false).await?;
        let read = Box::pin(Timelines::read_recent(self.store));
        let (listed, alarm) = match take::within(STORE_TIMEOUT, read).await {
            Ok(listed) => {
                place.listed(&listed);
                let alarm = latest_alarm(self.backup.settings, place, &listed, Some(timeline));
                (Some(listed), alarm)
            }
            Err(error @ StoreError::AccessDenied { .. }) => (None, Some(unlisted_alarm(&error))),
            Err(error) => return Err(error),
        };
        self.backup.progress.set_alarms(self.position, self.store, Vec::from_iter(alarm));
        Ok(listed)
    }

    fn was_refused(&self, timeline: Uuid, index: Index) -> bool {
        self.refused.get(&timeline).is_some_and(|refused| index <= *refused)
    }

    /// Returns the position that follows from this instance's base or from a report, where the store can't be read.
    fn unlisted(
        &self,
        timeline: Uuid,
        own: Option<NewBase>,
        reported: Option<(RecordId, RecordId)>,
    ) -> Option<(Start, RecordId)> {
        let own = own.filter(|base| base.place.timeline == timeline);
        let own = own.map(|base| (Start::at(base.place.cursor(), base.index), base.place.record));
        let reported =
            reported.map(|(first, last)| (Start::at(Cursor::after(timeline, last), 0), first));
        let all = own.into_iter().chain(reported);
        all.filter(|(start, _)| !self.was_refused(timeline, start.stored))
            .max_by_key(|it| it.0.stored)
    }

    /// Returns the start for the rest of the store's newest timeline, unless the cluster has another history of it.
    async fn previous(&self, listed: &Timelines) -> Result<Option<Start>, ReadError> {
        let timeline = listed.all.last().filter(|it| !self.was_refused(it.id, 0));
        let Some((id, end)) = timeline.and_then(|it| Some((it.id, End::of(it)?))) else {
            return Ok(None);
        };
        let start = Start::at(Cursor::after(id, end.last), end.base.summary.index);
        let comparison = self.backup.source.compare(start.cursor).await?;
        Ok((comparison == Comparison::Same).then_some(start))
    }

    /// Returns the position at the end of a store, unless the store has records that the cluster has lost.
    async fn continue_at(
        &self,
        timeline: &StoredTimeline,
        end: &End<'_>,
        status: &Status,
    ) -> Result<Start, ReadError> {
        let highest = timeline.end().index;
        if highest > status.last.index {
            let (current, status) = self.backup.source.status(Consistency::Consistent).await?;
            if current.id == timeline.id && highest > status.last.index {
                return Err(ReadError::Diverged);
            }
        }
        let is_unmarked =
            |it: &StoredChanges| it.name.times.is_none() && it.name.last > end.last.index;
        if timeline.objects.iter().any(is_unmarked) {
            self.update_progress(|destination| destination.is_unproved = true);
        }
        // The first read proves that the cluster has this record.
        Ok(Start::at(Cursor::after(timeline.id, end.last), end.base.summary.index))
    }
}
