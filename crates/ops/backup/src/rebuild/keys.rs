//! Finds the recipients that a cluster has retired, from the notes of its snapshots.

use std::collections::{BTreeMap, BTreeSet};

use model::Index;
use model::history::TimelineEnd;
use uuid::Uuid;

use crate::{Branch, Listed};

/// The recipients of each cluster that has written to some stores.
#[derive(Debug, Clone, Default)]
pub struct KeyHistory(BTreeMap<Branch, Keys>);

#[derive(Debug, Clone, Default)]
struct Keys {
    timelines: BTreeSet<Uuid>,
    /// Those of any snapshot.
    used: BTreeSet<String>,
    /// The index of the newest snapshot, and its recipients.
    newest: (Index, Vec<String>),
}

impl KeyHistory {
    /// Adds what the snapshots of one store say.
    pub fn learn(&mut self, snapshots: &[Listed]) {
        for note in snapshots.iter().filter_map(|it| it.note.present()) {
            let Some((place, branch)) = note.history.zip(note.generation) else { continue };
            let keys = self.0.entry(branch).or_default();
            keys.timelines.insert(place.timeline);
            keys.used.extend(note.recipients.iter().cloned());
            if place.record.index >= keys.newest.0 {
                keys.newest = (place.record.index, note.recipients.clone());
            }
        }
    }

    /// Returns the recipients of all snapshots.
    pub fn used(&self) -> impl Iterator<Item = &String> {
        self.0.values().flat_map(|it| &it.used)
    }

    /// Returns the recipients that the predecessors of a state have given up in writes that it lacks.
    ///
    /// The state has the timelines up to `followed`. The cluster `own` is no predecessor.
    pub fn retired_after(&self, followed: &[TimelineEnd], own: Option<Branch>) -> Vec<String> {
        let is_ahead = |keys: &&Keys| {
            let ends = followed.iter().filter(|it| keys.timelines.contains(&it.timeline));
            // An index of 0 is unknown.
            let known = ends.map(|it| it.index).max().filter(|it| *it > 0);
            known.is_some_and(|it| it < keys.newest.0) && !keys.newest.1.is_empty()
        };
        let others = self.0.iter().filter(|(branch, _)| Some(**branch) != own).map(|it| it.1);
        let retired = others
            .filter(is_ahead)
            .flat_map(|keys| keys.used.iter().filter(|it| !keys.newest.1.contains(it)));
        retired.cloned().collect()
    }
}
