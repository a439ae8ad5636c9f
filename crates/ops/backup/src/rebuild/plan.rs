//! Decides from which store and timeline a state is built.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use model::Index;
use model::history::TimelineEnd;
use uuid::Uuid;

use super::Failure;
use crate::Name;
use crate::history::{At, BuildError, Latest, StoredTimeline, Timelines, heads};

/// The point that an operator asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wish {
    /// The point.
    pub at: At,
    /// A prefix of the id of its timeline, if the operator has chosen one.
    pub timeline: Option<String>,
}

impl Wish {
    /// Returns whether the operator has chosen nothing, so that no write may be left out.
    pub fn is_latest(&self) -> bool {
        self.at == At::Latest && self.timeline.is_none()
    }
}

/// One attempt to build a state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The position of the store.
    pub store: usize,
    /// What is built from it.
    pub wish: Wish,
}

/// How a wish is fulfilled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The attempts, of which there is at least one. Each gives the same state, and the next is made if a store fails.
    pub steps: Vec<Step>,
    /// The snapshot of the first store that is the latest state, if no history leads there.
    pub snapshot: Option<Name>,
    /// The end of the timeline, if the stores seem to lack its changes, and thereby later writes.
    pub incomplete: Option<TimelineEnd>,
}

impl Plan {
    /// Plans a point. `stores` are all that can be read, at least one, and the first is preferred.
    ///
    /// # Errors
    /// If the latest point is asked for, and the stores have several or have failed to give what decides that, or if the
    /// timeline is ambiguous.
    pub fn new(stores: &[&Timelines], wish: &Wish) -> Result<Self, Failure> {
        let refuse = |error| {
            let unread =
                |(store, it): (usize, &&Timelines)| Some((store, it.check_links().err()?.into()));
            let (store, error) = stores.iter().enumerate().find_map(unread).unwrap_or((0, error));
            Failure { store, error }
        };
        let named = wish.timeline.iter().flat_map(|id| stores.iter().flat_map(|it| it.find(id)));
        if BTreeSet::from_iter(named.map(|it| it.id)).len() > 1 {
            return Err(refuse(BuildError::SeveralTimelines));
        }
        let same = |store| Step { store, wish: wish.clone() };
        let mut plan = Self { steps: Vec::new(), snapshot: None, incomplete: None };
        match (&wish.timeline, wish.at) {
            (None, At::Latest) => {
                match heads(stores).map_err(BuildError::Conflict).map_err(refuse)? {
                    Latest::Nothing => {}
                    Latest::Snapshot { store, name } => {
                        (plan.steps, plan.snapshot) = (vec![same(store)], Some(name));
                    }
                    Latest::Timeline(head) => {
                        let holders = furthest(stores, |it| it.get(head.timeline));
                        plan.incomplete = incomplete(stores, &holders);
                        plan.steps.extend(holders.into_iter().map(|(store, timeline)| {
                            // A store that agrees also says what a restore has left behind.
                            let own = stores[store].latest_timeline();
                            let agrees = own.is_some_and(|it| it.id == timeline.id);
                            let timeline = (!agrees).then(|| timeline.id.to_string());
                            Step { store, wish: Wish { at: At::Latest, timeline } }
                        }));
                    }
                }
            }
            (Some(prefix), At::Latest) => {
                let holders = furthest(stores, |it| it.find(prefix).ok());
                plan.incomplete = incomplete(stores, &holders);
                plan.steps.extend(holders.into_iter().map(|(store, _)| same(store)));
            }
            (Some(prefix), At::Index(_) | At::Time(_)) => {
                let has = |store: &usize| stores[*store].find(prefix).is_ok();
                plan.steps.extend((0..stores.len()).filter(has).map(same));
            }
            (None, At::Index(_) | At::Time(_)) => {
                // Another cluster has the same indexes and times.
                let first = stores.iter().find(|it| !it.all.is_empty());
                let is_own = |store: &usize| first.is_some_and(|it| is_related(it, stores[*store]));
                plan.steps.extend((0..stores.len()).filter(is_own).map(same));
            }
        }
        if plan.steps.is_empty() {
            // Its error says what is missing.
            plan.steps.push(same(0));
        }
        Ok(plan)
    }
}

/// A store's position, and what it has of a timeline.
type Holder<'a> = (usize, &'a StoredTimeline);

/// Returns the stores that have the most of a timeline.
fn furthest<'a>(
    stores: &[&'a Timelines],
    find: impl Fn(&'a Timelines) -> Option<&'a StoredTimeline>,
) -> Vec<Holder<'a>> {
    let found = stores.iter().enumerate().filter_map(|(store, it)| Some((store, find(it)?)));
    let mut holders = Vec::from_iter(found);
    let last = holders.iter().map(|(_, it)| it.end().index).max();
    holders.retain(|(_, it)| Some(it.end().index) == last);
    holders
}

/// Returns the end of a timeline if each of its holders looks like a copy without the changes: it has none at all, or none
/// between the timeline's last two snapshots.
fn incomplete(stores: &[&Timelines], holders: &[Holder<'_>]) -> Option<TimelineEnd> {
    let lacks_changes = |(store, timeline): &Holder<'_>| {
        let indexes = || timeline.bases.iter().map(|it| it.record.index);
        let earlier = indexes().filter(|it| Some(*it) < indexes().next_back()).max();
        match earlier {
            Some(earlier) => timeline.objects.iter().all(|it| it.name.last <= earlier),
            // A timeline that a restore has just begun has none yet, but those before it have.
            None => stores[*store].all.iter().all(|it| it.objects.is_empty()),
        }
    };
    holders.first().filter(|_| holders.iter().all(lacks_changes)).map(|(_, it)| it.end())
}

/// Returns whether two stores have or follow one timeline.
fn is_related(one: &Timelines, other: &Timelines) -> bool {
    fn known(store: &Timelines) -> impl Iterator<Item = Uuid> {
        store.all.iter().flat_map(|it| it.follows.iter().map(|end| end.timeline).chain([it.id]))
    }
    let ids = BTreeSet::from_iter(known(one));
    known(other).any(|it| ids.contains(&it))
}

/// The states of one store that continue a point, the latest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Search {
    /// The index of the first.
    pub(super) last: Index,
    pub(super) steps: Vec<Step>,
}

/// Plans the search for the newest state that continues a point, or for any state. The furthest store comes first.
///
/// In a conflict, the search stays in the point's cluster.
pub(super) fn later_states(stores: &[&Timelines], point: Option<TimelineEnd>) -> Vec<Search> {
    let branch = point.and_then(|point| stores.iter().find_map(|it| it.get(point.timeline)));
    let branch = branch.filter(|_| heads(stores).is_err()).map(|it| it.branch);
    let search = |(store, timelines): (usize, &&Timelines)| {
        let first = point.and_then(|at| timelines.all.iter().position(|it| it.id == at.timeline));
        let index_min = point.map_or(0, |it| it.index);
        let later = timelines.all[first.unwrap_or(0)..].iter().rev().filter(|it| {
            (first.is_some() || it.last_index() > index_min)
                && branch.is_none_or(|branch| it.branch == branch)
        });
        let steps = later.clone().flat_map(|timeline| {
            // A base may be the first object with another key.
            let bases = timeline.bases.iter().skip(1).rev();
            let indexes = bases.map(|it| it.record.index.saturating_sub(1)).filter(|index| {
                point.is_none_or(|it| it.timeline != timeline.id || *index > it.index)
            });
            let wish = |at| Wish { at, timeline: Some(timeline.id.to_string()) };
            let points = [At::Latest].into_iter().chain(indexes.map(At::Index));
            Vec::from_iter(points.map(|at| Step { store, wish: wish(at) }))
        });
        Some(Search { last: later.clone().next()?.end().index, steps: steps.collect() })
    };
    let mut all = Vec::from_iter(stores.iter().enumerate().filter_map(search));
    all.sort_by_key(|it| Reverse(it.last));
    all
}
