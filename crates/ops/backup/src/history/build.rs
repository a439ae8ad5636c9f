//! Builds the state at a point: loads a base, and replays the records up to the point.

use std::io::{self, Write};
use std::ops::ControlFlow::{Break, Continue};

use model::Index;
use model::history::{Origin, Record, RecordId, TimelineEnd};
use state::View;
use state::history::Replay;
use uuid::Uuid;
use wire::archive::{Compression, Meta, Writer};

use super::base::{self, BaseError};
use super::expiry::may_lack_changes;
use super::walk::Walk;
use super::{
    At, Base, BuildError, ChangeName, Obstacle, ReadError, ShownPoint, ShownTimeline,
    StoredTimeline, Timelines, Unrestorable,
};
use crate::Name;
use crate::stores::Store;
use snapshots::seal::{DecryptionError, Identities};

/// What a full restore adds to the highest index of the store, so that clients never see an index twice.
pub const INDEX_MARGIN: Index = 1_000_000;

/// What it also adds for each millisecond since the store's latest snapshot: more indexes than a cluster can use.
///
/// A rebuilt cluster may be lost before it has stored anything. The next rebuild is later, so it begins above that cluster.
const INDEXES_PER_MS: Index = 100;

/// The most time that counts, so that a wrong clock leaves indexes far below 2^53, up to which JSON parsers are exact.
const OUTAGE_MAX_MS: u64 = 10 * 366 * 24 * 60 * 60 * 1000;

/// The most objects that are left out at a fork of a timeline. Each costs another replay from the base.
const FORKS_MAX: usize = 4;

/// The most timelines before a restore that a warning names.
const LEFT_SHOWN: usize = 4;

/// What a long operation reports while it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// This share of a base is loaded, in percent.
    Loading(u64),
    /// Changes are read: the index that is reached, and the last one to read.
    Reading(Index, Index),
    /// Something is wrong or missing that doesn't make the result wrong.
    Warning(String),
}

/// Where a history is read.
#[derive(Debug, Clone, Copy)]
pub struct Source<'a> {
    /// The store.
    pub store: &'a Store,
    /// Its contents.
    pub timelines: &'a Timelines,
    /// A prefix of the id of the timeline, if the user has chosen one.
    pub timeline: Option<&'a str>,
    /// The keys for what is encrypted.
    pub identities: Option<&'a Identities>,
}

/// The state at a point.
#[derive(Debug)]
pub struct Built {
    /// The point's timeline.
    pub timeline: Uuid,
    /// The point's index, and the time of the last record up to it.
    pub point: RecordId,
    /// The state.
    pub view: View,
    /// The metadata of the base.
    meta: Meta,
    /// The highest index of the store.
    highest_index: Index,
    /// The time of the state in the store's latest snapshot, in milliseconds since 1970.
    saved_ms: u64,
    /// The ends of the stores' timelines. Whoever restores this point has chosen it over them.
    ends: Vec<TimelineEnd>,
}

impl Built {
    /// Lets a restore follow all that a store has. Call it for each store.
    pub fn follow(&mut self, timelines: &Timelines) {
        // A state keeps the last ends. The heads lead to the other timelines of a store that is as it was listed.
        let (heads, others): (Vec<_>, Vec<_>) =
            timelines.ends().partition(|it| timelines.heads.contains(&it.timeline));
        self.ends.splice(..0, others);
        // Rotation may have removed the timelines that those follow, and a store may return to a copy that ends in one of them.
        let followed = timelines.all.iter().flat_map(|timeline| &timeline.follows);
        self.ends
            .splice(..0, followed.filter(|end| timelines.get(end.timeline).is_none()).copied());
        self.ends.extend(heads);
        self.highest_index = self.highest_index.max(timelines.highest_index);
    }

    /// Writes the state as an ordinary snapshot.
    ///
    /// # Errors
    /// The errors of `output`.
    pub fn write(&self, output: impl Write) -> io::Result<()> {
        let end = TimelineEnd { timeline: self.timeline, index: self.point.index };
        let end = self.view.timeline_ends().map(|_| end);
        self.write_as((self.view.following(end.as_slice()), self.point.index), output)
    }

    /// Returns the state for a restore, and an index far above all that the store has seen, and above those of an earlier
    /// restore from it. `now_ms` is the time in milliseconds since 1970.
    pub fn for_restore(&self, now_ms: u64) -> (View, Index) {
        let outage_ms = now_ms.saturating_sub(self.saved_ms).min(OUTAGE_MAX_MS);
        let margin = INDEX_MARGIN + outage_ms * INDEXES_PER_MS;
        (self.view.following(&self.ends), self.highest_index.saturating_add(margin))
    }

    /// Writes the result of [`Self::for_restore`] as a snapshot.
    ///
    /// # Errors
    /// The errors of `output`.
    pub fn write_for_restore(&self, now_ms: u64, output: impl Write) -> io::Result<()> {
        self.write_as(self.for_restore(now_ms), output)
    }

    fn write_as(&self, (view, index): (View, Index), output: impl Write) -> io::Result<()> {
        let time_ms = self.point.time_ms;
        let size = i64::try_from(state::archive::size(&view)).map_err(io::Error::other)?;
        let id = format!("{}-{index}-{time_ms}", self.meta.term);
        let meta = Meta { id, index, size, ..self.meta.clone() };
        let mut writer = Writer::new(output, &meta, time_ms / 1000, Compression::default())?;
        state::archive::write(&view, &mut writer)?;
        writer.finish()?.flush()
    }
}

/// Builds the state at a point. It computes for long without yielding.
///
/// # Errors
/// Unless the store proves that this is the state at the point.
pub async fn build(
    source: Source<'_>,
    at: At,
    mut report: impl FnMut(Event),
) -> Result<Built, BuildError> {
    let timeline = match source.timeline {
        Some(prefix) => source.timelines.find(prefix),
        None => source.timelines.choose(at),
    };
    let timeline = timeline.map_err(|error| source.timelines.unless_unread(error))?;
    // A base whose note was not read may be the end of the timeline, or have later values of keys that aren't recorded.
    if at == At::Latest || !timeline.exclude_prefixes.is_empty() {
        source.timelines.check_notes_after(timeline.all_bases().map(|it| it.name).max())?;
    }
    warnings(source, timeline, at).map(Event::Warning).for_each(&mut report);
    let (unusable, fork, loaded, unread) = (Vec::new(), None, None, None);
    let mut builder = Builder { source, timeline, at, report, unusable, fork, loaded, unread };
    let outcome = builder.try_bases().await;
    match builder.unread.take() {
        // That base may have led to the point.
        Some(unread) if outcome.is_err() => return Err(unread.into()),
        Some(unread) => {
            (builder.report)(Event::Warning(format!("using an older snapshot: {unread}")))
        }
        None => {}
    }
    if matches!(outcome, Err(BuildError::Unrestorable(_))) {
        builder.check_absence().await?;
    }
    if let (Ok(built), At::Latest) = (&outcome, at)
        && may_lack_changes(source.store, timeline.end(), source.identities).await?
    {
        return Err(builder.refuse(Obstacle::Expired, Some(built.point), None));
    }
    outcome
}

/// Returns what a user should know about any state of this timeline.
fn warnings(source: Source<'_>, timeline: &StoredTimeline, at: At) -> impl Iterator<Item = String> {
    let prefixes = &timeline.exclude_prefixes;
    let excluded = (!prefixes.is_empty()).then(|| {
        format!(
            "keys below {prefixes:?} are not recorded; they are as the preceding snapshot has them"
        )
    });
    let other = source.timelines.unplaced_after(timeline);
    let other = other.filter(|_| at == At::Latest || timeline.newest_id().is_none());
    let other = other.map(|name| {
        format!(
            "the newer snapshot {name} is not used, since it has no note that names its timeline"
        )
    });
    let unreadable = source.timelines.unreadable.last().map(|name| {
        let count = source.timelines.unreadable.len();
        format!("snapshots whose notes can't be read are not used: {count}, up to {name}")
    });
    let is_default = at == At::Latest && source.timeline.is_none();
    let left = left_behind(source.timelines, timeline).filter(|_| is_default);
    excluded.into_iter().chain(other).chain(unreadable).chain(left)
}

/// Names the timelines before a restore, as long as their changes are kept. It may have been an attempt at an earlier point.
fn left_behind(timelines: &Timelines, timeline: &StoredTimeline) -> Option<String> {
    let is_kept = |it: &&StoredTimeline| it.id != timeline.id && !it.objects.is_empty();
    let describe = |it: &StoredTimeline| {
        format!("-timeline={} ends at index {}", ShownTimeline(it.id), ShownPoint(it.last_mark()))
    };
    let earlier = timelines.all.iter().rev().filter(is_kept).take(LEFT_SHOWN).map(describe);
    let earlier = Vec::from_iter(earlier).join(", ");
    (timeline.origin == Some(Origin::Restore) && !earlier.is_empty()).then(|| {
        format!(
            "timeline {} began with a restore or a rebuild. If that went back to an earlier point, the writes that it \
             left out are in another timeline: {earlier}",
            ShownTimeline(timeline.id)
        )
    })
}

/// The state on the way to a point.
struct Replayed {
    replay: Replay,
    /// The newest record that it contains.
    last: RecordId,
    /// The newest point so far at which no row was unknown.
    known: RecordId,
    /// The record that didn't fit.
    mismatch: Option<Obstacle>,
}

impl Replayed {
    /// Notes that no record lies above the last one up to this index.
    fn reach(&mut self, index: Index) {
        if !self.replay.has_unknown_rows() && self.mismatch.is_none() {
            self.known = RecordId { index, ..self.last };
        }
    }

    /// Applies a record, and returns whether it fits.
    fn apply(&mut self, record: &Record) -> bool {
        self.reach(record.index - 1);
        match self.replay.apply(record) {
            Ok(()) => self.last = record.id(),
            Err(reason) => self.mismatch = Some(Obstacle::Mismatch(reason)),
        }
        self.mismatch.is_none()
    }
}

struct Builder<'a, F> {
    source: Source<'a>,
    timeline: &'a StoredTimeline,
    at: At,
    report: F,
    /// The bases that have failed to load.
    unusable: Vec<Name>,
    /// The object that has led the last replay into a history that later objects don't continue.
    fork: Option<ChangeName>,
    /// The base that was loaded last.
    loaded: Option<Name>,
    /// The error with which the store has failed to give a better one.
    unread: Option<ReadError>,
}

impl<F: FnMut(Event)> Builder<'_, F> {
    /// Builds the point from the best base that leads to it.
    async fn try_bases(&mut self) -> Result<Built, BuildError> {
        let mut outcome = Err(self.no_base());
        let mut reached = None;
        for base in self.timeline.bases_for(self.at) {
            // An older base leads to the same obstacle.
            if reached.is_some_and(|reached| base.summary.index <= reached) {
                continue;
            }
            let Some((view, meta)) = self.load(base).await? else {
                outcome = if reached.is_none() { Err(self.no_base()) } else { outcome };
                continue;
            };
            outcome = self.replay(base, view, meta, &[]).await;
            let Err(BuildError::Unrestorable(refused)) = &outcome else { break };
            if let Some(built) = self.replay_around_fork(base).await? {
                return Ok(built);
            }
            reached = Some(refused.before.map_or(base.summary.index, |before| before.index));
        }
        outcome
    }

    /// Checks that no error has hidden what is missing on the way to the point.
    async fn check_absence(&mut self) -> Result<(), ReadError> {
        let Source { store, timelines, .. } = self.source;
        timelines.check_notes_after(self.loaded)?;
        // A share that was unmounted after the listing leaves an empty directory.
        if self.timeline.all_bases().next().is_some()
            && let Some(vanished) = store.vanished()
            && store.list().await?.is_empty()
        {
            return Err(vanished.into());
        }
        Ok(())
    }

    /// Returns `None` if another base has to serve.
    async fn load(&mut self, base: &Base) -> Result<Option<(View, Meta)>, BuildError> {
        let progress = |percent| (self.report)(Event::Loading(percent));
        match base::load(self.source.store, base, self.source.identities, progress).await {
            Ok(loaded) => {
                self.loaded = Some(base.name);
                Ok(Some(loaded))
            }
            // An older base gives the same state if all keys are recorded. A second failure is that of the whole store.
            Err(BaseError::Read(error @ ReadError::Store(_)))
                if self.unread.is_none() && self.timeline.exclude_prefixes.is_empty() =>
            {
                self.unread = Some(error);
                Ok(None)
            }
            Err(BaseError::Read(error)) => Err(error.into()),
            Err(BaseError::Decryption(
                reason @ (DecryptionError::NoIdentity | DecryptionError::WrongIdentity),
            )) => Err(BuildError::Identity(reason)),
            Err(reason) => {
                (self.report)(Event::Warning(format!("cannot use {}: {reason}", base.name)));
                self.unusable.push(base.name);
                Ok(None)
            }
        }
    }

    /// Replays again without the objects that lead away from the point. Returns `None` if that doesn't reach it either.
    ///
    /// Marks show a fork to the plan. In a store without marks, only the records do.
    async fn replay_around_fork(&mut self, base: &Base) -> Result<Option<Built>, BuildError> {
        let mut forks = Vec::new();
        while let Some(fork) = self.fork.take().filter(|_| forks.len() < FORKS_MAX) {
            forks.push(fork);
            let Some((view, meta)) = self.load(base).await? else { break };
            match self.replay(base, view, meta, &forks).await {
                Ok(built) => return Ok(Some(built)),
                Err(error @ BuildError::Read(_)) => return Err(error),
                Err(_) => {}
            }
        }
        Ok(None)
    }

    async fn replay(
        &mut self,
        base: &Base,
        view: View,
        meta: Meta,
        forks: &[ChangeName],
    ) -> Result<Built, BuildError> {
        let Source { store, timelines, identities, .. } = self.source;
        let (timeline, last) = (self.timeline, base.record);
        let mut walk = Walk::new(store, timeline, identities, (Some(last), base.summary.index));
        walk.avoid(forks);
        let mut state = Replayed { replay: Replay::new(&view), last, known: last, mismatch: None };
        // Rows that are shared would be copied.
        drop(view);
        let index = self.walk_to_point(&mut walk, &mut state).await?;
        let point = RecordId { index, ..state.last };
        let view = match state.replay.view() {
            Ok(view) => view,
            Err(_) => {
                let (before, mut at_point) = (state.known, state.replay.clone());
                let end = timeline.last_index();
                let after = look_ahead(&mut walk, &mut state, &mut at_point, end).await?;
                let after = after.or_else(|| self.base_after(index));
                let refuse = |reason| self.refuse(Obstacle::Purged(reason), Some(before), after);
                at_point.view().map_err(refuse)?
            }
        };
        for (name, fault) in walk.into_faults() {
            (self.report)(Event::Warning(format!("cannot use {name}: {fault}")));
        }
        // If a clock was ahead, ids stay ahead. The servers' clock may have been right.
        let latest =
            timelines.all.iter().rev().find_map(StoredTimeline::newest_base).unwrap_or(base);
        let saved_ms = latest.taken_ms().min(latest.record.time_ms);
        let (ends, timeline) = (vec![timeline.edge()], timeline.id);
        let mut built = Built { timeline, point, view, meta, highest_index: 0, saved_ms, ends };
        built.follow(timelines);
        Ok(built)
    }

    /// Applies the records up to the point, and returns its index.
    async fn walk_to_point(
        &mut self,
        walk: &mut Walk<'_>,
        state: &mut Replayed,
    ) -> Result<Index, BuildError> {
        let end = self.timeline.last_index();
        let (upto, time_ms) = match self.at {
            At::Latest => (end, u64::MAX),
            At::Index(index) => (index.min(end), u64::MAX),
            At::Time(time_ms) => (end, time_ms),
        };
        let mut has_later_record = false;
        let walked = walk.run(upto, |record| {
            (self.report)(Event::Reading(record.index, upto));
            has_later_record = record.stamp.time_ms > time_ms;
            if !has_later_record && state.apply(&record) { Continue(()) } else { Break(()) }
        });
        let walked = walked.await?;
        let is_reached = match self.at {
            At::Latest => walked.is_ok(),
            At::Index(index) => walked.is_ok() && index <= end,
            At::Time(time_ms) => {
                let proves = |base: &Base| base.record == state.last && base.taken_ms() >= time_ms;
                has_later_record
                    || state.last.time_ms == time_ms
                    || self.timeline.all_bases().any(proves)
            }
        };
        state.reach(walk.complete());
        let obstacle = match (state.mismatch.take(), walked) {
            (Some(mismatch), _) => mismatch,
            (None, _) if is_reached && matches!(self.at, At::Time(_)) => {
                self.check_clock((state.last, walk.complete()), time_ms).await?;
                return Ok(state.last.index);
            }
            (None, _) if is_reached => return Ok(upto),
            (None, Ok(())) => Obstacle::BeyondEnd,
            (None, Err(found)) => {
                self.fork = walk.fork();
                Obstacle::Gap(*found)
            }
        };
        Err(self.refuse(obstacle, Some(state.known), self.base_after(walk.complete())))
    }

    /// Refuses a time that a later record precedes, too. Reads up to the next base, and trusts the notes beyond it.
    async fn check_clock(
        &mut self,
        (first, complete): (RecordId, Index),
        time_ms: u64,
    ) -> Result<(), BuildError> {
        let (base, horizon) = self.timeline.horizon(time_ms);
        let later = base.filter(|base| base.record.index > first.index);
        let (mut last, complete) =
            later.map_or((first, complete), |it| (it.record, it.summary.index));
        let Source { store, identities, .. } = self.source;
        let mut walk = Walk::new(store, self.timeline, identities, (Some(last), complete));
        // What is missing behind the point doesn't concern it.
        let _ = (walk.run(horizon, |record| {
            (self.report)(Event::Reading(record.index, horizon));
            if record.stamp.time_ms <= time_ms {
                last = record.id();
            }
            Continue(())
        }))
        .await?;
        if last == first { Ok(()) } else { Err(BuildError::AmbiguousTime(first, last)) }
    }

    /// Returns the first point above an index that a base stands for.
    fn base_after(&self, index: Index) -> Option<RecordId> {
        let mut bases =
            self.timeline.bases.iter().filter(|base| !self.unusable.contains(&base.name));
        bases.find(|base| base.record.index > index).map(|base| base.record)
    }

    fn no_base(&self) -> BuildError {
        self.refuse(Obstacle::NoBase, None, self.base_after(0))
    }

    fn refuse(
        &self,
        obstacle: Obstacle,
        before: Option<RecordId>,
        after: Option<RecordId>,
    ) -> BuildError {
        let timeline = self.timeline.id;
        BuildError::Unrestorable(Box::new(Unrestorable { timeline, obstacle, before, after }))
    }
}

/// Replays on, and returns the first point at which no row is unknown. On the way, `at_point` learns what it lacks.
async fn look_ahead(
    walk: &mut Walk<'_>,
    state: &mut Replayed,
    at_point: &mut Replay,
    end: Index,
) -> Result<Option<RecordId>, ReadError> {
    let each = |record: Record| {
        at_point.learn(&state.replay, &record);
        if state.apply(&record) && state.replay.has_unknown_rows() {
            Continue(())
        } else {
            Break(())
        }
    };
    let is_whole = walk.run(end, each).await?.is_ok();
    Ok((is_whole && state.mismatch.is_none() && !state.replay.has_unknown_rows())
        .then_some(state.last))
}
