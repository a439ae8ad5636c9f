//! What a cluster may remove from a store that has the branches of others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uuid::Uuid;

use super::{Branch, Ownership};
use crate::aging::{ages, step_max};
use crate::{Hold, Listed, Name, Rules};

/// The objects that the rules of retention may remove.
#[derive(Debug, Default)]
pub(crate) struct RemovalScope {
    /// The snapshots of rivals. They neither expire nor count, and their notes are left alone.
    pub(crate) foreign: BTreeSet<Name>,
    /// The snapshots of predecessors, which stay for the retention.
    pub(crate) spared: BTreeSet<Name>,
    /// Whether the changes of each known timeline may expire.
    timelines: BTreeMap<Uuid, bool>,
    /// Whether the writer is the owner and has no rival, so that what names no cluster is its own.
    is_alone: bool,
}

impl RemovalScope {
    /// Returns the scope of a store's only cluster.
    #[cfg(test)]
    pub(crate) fn all() -> Self {
        Self { is_alone: true, ..Self::default() }
    }

    /// Returns whether the changes of a timeline may expire.
    pub(crate) fn covers(&self, timeline: Uuid) -> bool {
        self.timelines.get(&timeline).copied().unwrap_or(self.is_alone)
    }
}

/// Returns for how long these rules keep every snapshot or point; `None` if they keep all.
fn period(rules: Rules) -> Option<Duration> {
    let step = step_max(rules.interval);
    let count = u32::try_from(rules.retention.newest).unwrap_or(u32::MAX);
    // The last changes of a branch are up to an interval younger than its last snapshot.
    let points = rules.continuous_retain.map_or(Duration::ZERO, |it| it.saturating_add(step));
    (!rules.retention.keeps_all()).then(|| step.saturating_mul(count).max(points))
}

impl Ownership {
    /// Returns what the writer may remove by its `rules`.
    pub(crate) fn removal_scope(&self, snapshots: &[Listed], rules: Rules) -> RemovalScope {
        if self.owner.is_none() || self.writer() != self.owner {
            return self.scope_of_own(snapshots);
        }
        let newest_ages: BTreeMap<_, _> =
            snapshots.iter().map(|it| self.branch_of(it)).zip(ages(snapshots)).collect();
        let is_spared = |branch: Option<Branch>| {
            let theirs =
                branch.and_then(|branch| self.record.entry(branch)?.rules).and_then(period);
            let period = period(rules).map_or(Duration::MAX, |own| own.max(theirs.unwrap_or(own)));
            branch.is_some()
                && branch != self.writer()
                && newest_ages.get(&branch).is_some_and(|age| *age <= period)
        };
        let spared = snapshots.iter().filter(|snapshot| {
            is_spared(self.branch_of(snapshot))
                && snapshot.note.present().is_some_and(|note| note.hold != Some(Hold::Released))
        });
        RemovalScope {
            foreign: BTreeSet::new(),
            spared: spared.map(|snapshot| snapshot.stored.name).collect(),
            timelines: self.timelines.iter().map(|(id, it)| (*id, !is_spared(Some(*it)))).collect(),
            is_alone: true,
        }
    }

    /// Permits only what is known to be the writer's, and nothing during a conflict.
    fn scope_of_own(&self, snapshots: &[Listed]) -> RemovalScope {
        let writer = self.writer().filter(|_| self.owner.is_some());
        let is_own = |branch: Option<Branch>| writer.is_some() && branch == writer;
        // A writer that names no cluster can't mark its snapshots either.
        let nameless = (self.writer == Some((Branch::Unnamed, None))).then_some(Branch::Unnamed);
        let foreign = snapshots.iter().filter(|snapshot| {
            let branch = self.branch_of(snapshot);
            let is_nameless = branch.is_none() && snapshot.note.present().is_some();
            !is_own(if is_nameless { nameless } else { branch })
        });
        let timelines = self.timelines.iter().map(|(id, it)| (*id, is_own(Some(*it))));
        RemovalScope {
            foreign: foreign.map(|snapshot| snapshot.stored.name).collect(),
            timelines: timelines.collect(),
            ..RemovalScope::default()
        }
    }
}
