//! Asks the servers for the marks at which the timelines of a store end, where the indexes in a snapshot can't decide.
//!
//! A recovered log may be longer than what the store has, and still lack its records. So a note names the end of such a log only
//! after the store was compared with it, and that edge is the record of the comparison. It outlives the journal.
//! A store that can no longer be compared gets a conflict.
//!
//! A state also names only its last timelines, while a store may have missed more.

use std::time::Duration;

use client::Consistency;
use model::history::{Cursor, Gap, MissingReason, TimelineEnd};
use uuid::Uuid;

use super::source::{After, ReadError, Request, Source};
use backup::history::{StoredTimeline, Timelines};
use backup::{Conflict, Note};

/// The most purged ranges that a note repeats for release 0.7.0, which reads no markers.
const NOTED_PURGES_MAX: usize = 64;

/// What the note of a snapshot says beyond the snapshot, since it depends on the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Links {
    /// Whether the servers have answered the questions of the store.
    is_answered: bool,
    /// The ends that the cluster has, although it no longer names them.
    follows: Vec<TimelineEnd>,
    /// The end of its recovered log, if that lacks records of the store, or may.
    pub(super) forks: Option<TimelineEnd>,
    /// The indexes at which the store lacks a purged version.
    purged: Vec<Gap>,
}

impl Links {
    /// Adds what the servers say about a store. `taken` is the note as the snapshot alone gives it.
    ///
    /// If they don't answer, the ends of recovered logs stay out of the note, and the audit asks again.
    pub(crate) async fn learn(&mut self, source: Source<'_>, timelines: &Timelines, taken: &Note) {
        let Some(own) = taken.history.and_then(|place| timelines.get(place.timeline)) else {
            return;
        };
        self.purged = own.purged[own.purged.len().saturating_sub(NOTED_PURGES_MAX)..].to_vec();
        let questions = Questions::of(timelines, own.id, &self.withheld(taken));
        match questions.ask(source).await {
            // An earlier verification of the snapshot may have found links, which left nothing to ask.
            Ok(found) => {
                self.is_answered = true;
                self.follows.extend(found.follows);
                self.forks = self.forks.or(found.forks);
            }
            Err(error) => tracing::debug!("cannot compare a store with the journal: {error}"),
        }
    }

    /// Returns whether they add nothing to the graph.
    pub(super) fn is_empty(&self) -> bool {
        self.follows.is_empty() && self.forks.is_none()
    }

    /// Returns the ends that the note must not name yet.
    fn withheld(&self, taken: &Note) -> Vec<TimelineEnd> {
        if self.is_answered { Vec::new() } else { taken.recovered_ends() }
    }

    /// Completes a note. The last end stays that of the previous timeline.
    pub(crate) fn add_to(&self, note: &mut Note, taken: &Note) {
        if let Some(named) = &taken.follows {
            let withheld = self.withheld(taken);
            let added = self.follows.iter().filter(|end| !named.contains(end));
            let kept = named.iter().filter(|end| !withheld.contains(end));
            note.follows = Some(added.chain(kept).copied().collect());
        }
        note.forks = self.forks;
        note.purged.clone_from(&self.purged);
    }
}

/// The marks of a store that only the servers can place.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Questions {
    /// The ends that may be those of a recovered log.
    ends: Vec<End>,
    /// The last marks of the heads that no timeline names.
    unnamed: Vec<Cursor>,
}

/// The end of a timeline that the cluster follows.
#[derive(Debug, Clone, PartialEq, Eq)]
struct End {
    end: TimelineEnd,
    doubt: Doubt,
    /// The marks of the store, newest first. A log with that end must have them all.
    marks: Vec<Cursor>,
}

/// Why an end is compared with the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Doubt {
    /// A recovered log ends there, and the store has no record of a comparison. Only a match lets the cluster follow it.
    Uncompared,
    /// A recovered log ends there, and the store has matched it. A lost leader may have uploaded more since.
    Compared,
    /// The store has missed what followed. That may have been a recovery by release 0.7.0, of which no state has a record.
    Missed,
}

/// What the journal says about a mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    /// It has that record.
    Same,
    /// It has another one, or none, at that index.
    Different,
    /// The index has expired from it, or lies in a gap.
    Unknown,
}

impl End {
    fn all(timelines: &Timelines, own: &StoredTimeline, withheld: &[TimelineEnd]) -> Vec<Self> {
        let is_missed = |end: &TimelineEnd| {
            let mut others = timelines.all.iter().filter(|other| other.id != own.id);
            own.follows.last() != Some(end) && others.all(|other| !other.follows.contains(end))
        };
        let named = own.follows.iter().filter(|end| !withheld.contains(end));
        let mut ends = Vec::new();
        for &end in withheld.iter().chain(named) {
            let Some(left) = timelines.get(end.timeline) else { continue };
            // That edge doesn't cover the timeline, so the graph shows the conflict by itself.
            if left.edge().index > end.index {
                continue;
            }
            let doubt = if own.recovered_ends.contains(&end) {
                Doubt::Compared
            } else if withheld.contains(&end) {
                if timelines.is_head(left.id) { Doubt::Uncompared } else { Doubt::Compared }
            } else if is_missed(&end) {
                Doubt::Missed
            } else {
                continue;
            };
            let marks = left.loose_ends().into_iter().rev();
            let marks = marks.map(|mark| Cursor::after(left.id, mark)).collect();
            ends.push(Self { end, doubt, marks });
        }
        ends
    }

    /// Returns whether the cluster's log has other records than the store, or may have.
    async fn forks(&self, source: Source<'_>) -> Result<bool, ReadError> {
        // A restore also follows the ends that an operator has given up, and those aren't in its log. A rebuilt cluster has
        // none of the earlier ones there, and its own records under their indexes say nothing.
        if self.doubt != Doubt::Uncompared && !source.has_end(self.end).await? {
            return Ok(false);
        }
        let Some((&last, earlier)) = self.marks.split_first() else { return Ok(false) };
        match source.compare(last).await? {
            Comparison::Different => return Ok(true),
            Comparison::Unknown if self.doubt == Doubt::Uncompared => return Ok(true),
            Comparison::Same | Comparison::Unknown => {}
        }
        // A log with the last record has all that lead to it. An earlier mark can only be the end of a fork within the timeline.
        let first = source.first_index().await?;
        for &mark in earlier.iter().filter(|mark| mark.record.index >= first) {
            if source.compare(mark).await? == Comparison::Different {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Questions {
    /// Returns those of the cluster with the timeline `own`. Its next note would also name the ends in `withheld`.
    pub(super) fn of(timelines: &Timelines, own: Uuid, withheld: &[TimelineEnd]) -> Self {
        let ends = timelines.get(own).map(|own| End::all(timelines, own, withheld));
        let heads = match &timelines.conflict {
            Some(Conflict::Heads(heads)) => &heads[..],
            Some(Conflict::Unreadable { .. }) | None => &[],
        };
        let is_named = |id: Uuid| {
            let named = timelines.all.iter().flat_map(|timeline| &timeline.follows);
            id == own || named.chain(withheld).any(|end| end.timeline == id)
        };
        let unnamed = heads.iter().filter(|head| !is_named(head.timeline));
        let unnamed = unnamed.map(|head| Cursor::after(head.timeline, head.last)).collect();
        Self { ends: ends.unwrap_or_default(), unnamed }
    }

    /// Asks the servers.
    pub(super) async fn ask(&self, source: Source<'_>) -> Result<Links, ReadError> {
        let mut links = Links::default();
        for question in &self.ends {
            if question.forks(source).await? {
                links.forks = Some(question.end);
                break;
            }
        }
        for &mark in &self.unnamed {
            if source.compare(mark).await? == Comparison::Same {
                let end = TimelineEnd { timeline: mark.timeline, index: mark.record.index };
                links.follows.push(end);
            }
        }
        Ok(links)
    }
}

impl Source<'_> {
    /// Returns the index of the oldest record in the leader's journal.
    async fn first_index(self) -> Result<model::Index, ReadError> {
        let (_, status) = self.status(Consistency::Consistent).await?;
        Ok(status.first.index)
    }

    /// Returns whether the journal has a record of that timeline at that index.
    async fn has_end(self, end: TimelineEnd) -> Result<bool, ReadError> {
        let after = After::Index(end.timeline, end.index.saturating_sub(1));
        let request = Request { after, upto: Some(end.index), wait: Duration::ZERO, stored: None };
        match self.read_with(&request, Consistency::Consistent).await {
            Err(error) if error.is_final() => Ok(false),
            page => Ok(page?.is_some()),
        }
    }

    /// Compares a mark with the leader's journal.
    pub(super) async fn compare(self, mark: Cursor) -> Result<Comparison, ReadError> {
        let after = After::Cursor(mark);
        let upto = Some(mark.record.index);
        let request = Request { after, upto, wait: Duration::ZERO, stored: None };
        let reason = match self.read_with(&request, Consistency::Consistent).await {
            Ok(_) => return Ok(Comparison::Same),
            Err(ReadError::Missing(missing)) => missing.reason,
            Err(error) if error.is_final() => return Ok(Comparison::Unknown),
            Err(error) => return Err(error),
        };
        // For an earlier timeline, the servers give one reason whether the record differs or has expired.
        let is_different = reason == MissingReason::Diverged
            || reason == MissingReason::Timeline && mark.record.index >= self.first_index().await?;
        Ok(if is_different { Comparison::Different } else { Comparison::Unknown })
    }
}
