//! Asks the servers for the marks at which the timelines of a store end, where the indexes in a snapshot can't decide.
//!
//! A recovered log may be longer than what the store has, and still lack its records. And a state names only its last
//! timelines, while a store may have missed more.

use client::Consistency;
use model::history::{Cursor, Gap, MissingReason, TimelineEnd};
use uuid::Uuid;

use super::audit::ENDS_MAX;
use super::source::{After, ReadError, Request, Source};
use backup::history::{StoredTimeline, Timelines};
use backup::{Conflict, Note};

/// What the note of a snapshot says beyond the snapshot, since it depends on the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Links {
    /// The ends that the cluster has, although it no longer names them.
    follows: Vec<TimelineEnd>,
    /// The end of its recovered log, if that lacks records of the store.
    pub(super) forks: Option<TimelineEnd>,
    /// The indexes at which the store lacks a purged version.
    pub(crate) purged: Vec<Gap>,
}

impl Links {
    /// Adds what an earlier verification of the snapshot has found, which left nothing to ask.
    pub(crate) fn after(mut self, earlier: &Self) -> Self {
        self.follows.extend(&earlier.follows);
        Self { forks: self.forks.or(earlier.forks), ..self }
    }

    /// Completes a note. The last end stays that of the previous timeline.
    pub(crate) fn add_to(&self, note: &mut Note) {
        if let Some(follows) = &mut note.follows {
            follows.retain(|it| !self.follows.contains(it));
            follows.splice(..0, self.follows.iter().copied());
        }
        note.forks = self.forks;
        note.purged.clone_from(&self.purged);
    }
}

/// The marks of a store that only the servers can place.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Questions {
    /// The ends that may be those of a recovered log.
    ends: Vec<End>,
    /// The last marks of the heads that no timeline names.
    unnamed: Vec<Cursor>,
}

/// The end of a timeline that the cluster follows.
#[derive(Debug, Clone, PartialEq, Eq)]
struct End {
    end: TimelineEnd,
    /// Whether a note says that a recovery followed. Otherwise the store has missed what did.
    is_recovered: bool,
    /// The marks of the store, which a log with that end must have.
    marks: Vec<Cursor>,
}

impl End {
    fn all(timelines: &Timelines, own: &StoredTimeline) -> Vec<Self> {
        let others = || timelines.all.iter().filter(|it| it.id != own.id);
        let is_missed = |end: &TimelineEnd| {
            own.follows.last() != Some(end) && others().all(|it| !it.follows.contains(end))
        };
        let question = |&end: &TimelineEnd| {
            let is_recovered = own.recovered_from == Some(end);
            let left = timelines.get(end.timeline).filter(|it| it.edge().index <= end.index)?;
            let marks = left.loose_ends().into_iter().rev().take(ENDS_MAX);
            let marks = marks.map(|it| Cursor::after(left.id, it)).collect();
            (is_recovered || is_missed(&end)).then_some(Self { end, is_recovered, marks })
        };
        own.follows.iter().filter_map(question).collect()
    }

    /// Returns whether the cluster's log has other records than the store.
    async fn forks(&self, source: Source<'_>) -> Result<bool, ReadError> {
        // A restore also follows the ends that an operator has given up, and those aren't in its log.
        if !self.is_recovered && !source.has_end(self.end).await? {
            return Ok(false);
        }
        // What has expired from the journal was committed long before the recovery.
        let first = source.status(Consistency::Consistent).await?.1.first.index;
        for mark in self.marks.iter().filter(|it| it.record.index >= first) {
            if source.has(*mark).await? == Some(false) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Questions {
    /// Returns those of the cluster with this timeline.
    pub(crate) fn of(timelines: &Timelines, own: Uuid) -> Self {
        let ends = timelines.get(own).map(|own| End::all(timelines, own)).unwrap_or_default();
        let heads = match &timelines.conflict {
            Some(Conflict::Heads(heads)) => &heads[..],
            Some(Conflict::Unreadable { .. }) | None => &[],
        };
        let named = || timelines.all.iter().flat_map(|it| &it.follows).map(|it| it.timeline);
        let unnamed =
            heads.iter().filter(|it| it.timeline != own && named().all(|id| id != it.timeline));
        Self { ends, unnamed: unnamed.map(|it| Cursor::after(it.timeline, it.last)).collect() }
    }

    /// Asks the servers.
    pub(crate) async fn ask(&self, source: Source<'_>) -> Result<Links, ReadError> {
        let mut links = Links::default();
        for it in &self.ends {
            if links.forks.is_none() && it.forks(source).await? {
                links.forks = Some(it.end);
            }
        }
        for mark in &self.unnamed {
            if source.has(*mark).await? == Some(true) {
                links
                    .follows
                    .push(TimelineEnd { timeline: mark.timeline, index: mark.record.index });
            }
        }
        Ok(links)
    }
}

impl Source<'_> {
    /// Returns whether the journal has a record of that timeline at that index.
    async fn has_end(self, end: TimelineEnd) -> Result<bool, ReadError> {
        let (after, upto) =
            (After::Index(end.timeline, end.index.saturating_sub(1)), Some(end.index));
        let request = Request { after, upto, wait: std::time::Duration::ZERO, stored: None };
        match self.read_with(&request, Consistency::Consistent).await {
            Err(error) if error.is_final() => Ok(false),
            page => Ok(page?.is_some()),
        }
    }

    /// Returns whether the journal has the record of a mark; `None` if it has a gap there.
    pub(super) async fn has(self, mark: Cursor) -> Result<Option<bool>, ReadError> {
        let (after, upto) = (After::Cursor(mark), Some(mark.record.index));
        let request = Request { after, upto, wait: std::time::Duration::ZERO, stored: None };
        match self.read_with(&request, Consistency::Consistent).await {
            Ok(_) => Ok(Some(true)),
            Err(ReadError::Missing(it))
                if matches!(it.reason, MissingReason::Timeline | MissingReason::Diverged) =>
            {
                Ok(Some(false))
            }
            Err(error) if error.is_final() => Ok(None),
            Err(error) => Err(error),
        }
    }
}
