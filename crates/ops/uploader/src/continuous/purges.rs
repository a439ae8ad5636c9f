//! Finds the points that a store can't restore, since a purge has removed a version before its upload.

use std::collections::BTreeSet;

use model::history::{Gap, Kind};
use model::{Index, Text};
use uuid::Uuid;

/// The most ranges in a note. The last one then takes in the later ones.
const RANGES_MAX: usize = 64;

/// A change that lacks a purged version.
#[derive(Debug, Clone)]
pub(super) struct PurgedChange {
    pub(super) index: Index,
    pub(super) object: (Kind, Text),
    /// Whether it lacks the version that it writes. Otherwise it lacks only the one that it replaces.
    pub(super) lacks_result: bool,
}

/// The purged versions in the uploads of one timeline.
#[derive(Debug, Default)]
pub(super) struct Purges {
    timeline: Uuid,
    /// The objects whose current version is missing.
    missing: BTreeSet<(Kind, Text)>,
    ranges: Vec<Gap>,
}

impl Purges {
    /// Takes the next change, and returns whether it ends a range.
    pub(super) fn add(&mut self, timeline: Uuid, change: &PurgedChange) -> bool {
        if timeline != self.timeline {
            *self = Self { timeline, ..Self::default() };
        }
        let (index, was_whole) = (change.index, self.missing.is_empty());
        if change.lacks_result {
            self.missing.insert(change.object.clone());
        } else {
            self.missing.remove(&change.object);
        }
        let is_whole = self.missing.is_empty();
        match self.ranges.last_mut() {
            _ if was_whole && is_whole => {}
            Some(last) if !was_whole => last.to = last.to.max(index - Index::from(is_whole)),
            Some(_) | None => self.ranges.push(Gap { from: index, to: index }),
        }
        is_whole && !was_whole
    }

    /// Returns the ranges of a timeline together with those that earlier notes have.
    pub(super) fn with(&self, timeline: Uuid, noted: impl Iterator<Item = Gap>) -> Vec<Gap> {
        let own = self.ranges.iter().copied().filter(|_| timeline == self.timeline);
        let mut merged = Vec::<Gap>::new();
        for (from, to) in BTreeSet::from_iter(noted.chain(own).map(|it| (it.from, it.to))) {
            let is_full = merged.len() == RANGES_MAX;
            match merged.last_mut() {
                Some(last) if is_full || from <= last.to => last.to = last.to.max(to),
                Some(_) | None => merged.push(Gap { from, to }),
            }
        }
        merged
    }
}
