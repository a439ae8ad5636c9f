//! Builds the states of a plan.

use model::history::TimelineEnd;
use snapshots::seal::Identities;

use super::plan::later_states;
use super::{Plan, Step, Wish};
use crate::history::{
    self, At, BuildError, Built, Event, ReadError, ShownPoint, ShownTimeline, Source, Timelines,
};
use crate::stores::Store;

/// The most states of a store that are tried in search of the newest one. Each may cost a download.
const ATTEMPTS_MAX: usize = 64;

/// Why no state is built.
#[derive(Debug)]
pub struct Failure {
    /// The position of the store that the error is about.
    pub store: usize,
    /// The error.
    pub error: BuildError,
}

/// The furthest state that continues a point.
#[derive(Debug, Default)]
pub struct Newest {
    /// It is `None` if no state after the point can be built.
    pub built: Option<Built>,
    /// The position of a store that has a later one, and why that can't be built.
    pub unbuilt: Option<(usize, String)>,
}

/// Several stores, and the keys for them.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
    /// The stores, in the order of the plan.
    pub stores: &'a [Store],
    /// The contents of each.
    pub contents: &'a [&'a Timelines],
    /// The keys for what is encrypted.
    pub identities: Option<&'a Identities>,
}

impl Reader<'_> {
    /// Builds the point of a plan, and returns it with the position of its store. It follows the ends of all stores.
    ///
    /// # Errors
    /// If no step gives it.
    pub async fn build(
        &self,
        plan: &Plan,
        report: &mut dyn FnMut(Event),
    ) -> Result<(usize, Built), Failure> {
        let mut failures = Vec::new();
        for step in &plan.steps {
            let error = match self.take(step, report).await {
                Ok(mut built) => {
                    self.contents.iter().for_each(|it| built.follow(it));
                    plan.incomplete
                        .map(incomplete)
                        .map(Event::Warning)
                        .into_iter()
                        .for_each(&mut *report);
                    return Ok((step.store, built));
                }
                Err(error) => error,
            };
            let is_of_store = matches!(
                error,
                BuildError::Unrestorable(_)
                    | BuildError::Read(ReadError::Store(_) | ReadError::Document(_))
            );
            let failure = Failure { store: step.store, error };
            if !is_of_store {
                return Err(failure);
            }
            failures.push(failure);
        }
        // A store that was not read may have the point, and the furthest one knows the nearest points.
        let weight = |it: &Failure| {
            (matches!(it.error, BuildError::Read(_)), self.contents[it.store].highest_index)
        };
        let failure = failures.into_iter().rev().max_by_key(weight);
        Err(failure.unwrap_or(Failure { store: 0, error: BuildError::NoHistory }))
    }

    /// Builds the furthest state that continues a point; without one, any state.
    ///
    /// # Errors
    /// If a store or this machine fails.
    pub async fn newest(
        &self,
        point: Option<&Built>,
        report: &mut dyn FnMut(Event),
    ) -> Result<Newest, Failure> {
        let end = point.map(|it| TimelineEnd { timeline: it.timeline, index: it.point.index });
        let (mut newest, mut unbuilt_last) = (Newest::default(), 0);
        let reached = |newest: &Newest| newest.built.as_ref().map(|it| it.point.index);
        for search in later_states(self.contents, end) {
            let Some(store) = search.steps.first().map(|it| it.store) else { continue };
            if reached(&newest) >= Some(search.last) {
                break;
            }
            let found = self.search(&search.steps, point, report).await;
            let found = found.map_err(|error| Failure { store, error: error.into() })?;
            if reached(&found) > reached(&newest) {
                newest.built = found.built;
            }
            if newest.unbuilt.is_none() {
                (newest.unbuilt, unbuilt_last) = (found.unbuilt, search.last);
            }
        }
        // Another store may have had the same state.
        let is_whole = reached(&newest) >= Some(unbuilt_last);
        Ok(Newest { unbuilt: newest.unbuilt.filter(|_| !is_whole), ..newest })
    }

    /// Returns the first state of one store that can be built, and that continues the point.
    async fn search(
        &self,
        steps: &[Step],
        point: Option<&Built>,
        report: &mut dyn FnMut(Event),
    ) -> Result<Newest, ReadError> {
        let roots = |it: &Built| {
            it.view.trust().authority().map(|it| it.roots.all.clone()).unwrap_or_default()
        };
        // A state with other roots is of another cluster.
        let continues = |state: &Built, point: &Built| {
            (state.timeline != point.timeline || state.point.index >= point.point.index)
                && roots(state).starts_with(&roots(point))
        };
        let mut unbuilt = None;
        for step in steps.iter().take(ATTEMPTS_MAX) {
            self.contents[step.store].check_latest()?;
            let mut built = self.take(step, report).await;
            if let Err(error @ BuildError::Unrestorable(refused)) = &built
                && let Some(before) = refused.before
            {
                unbuilt = unbuilt.or(Some((step.store, error.to_string())));
                let text = format!("what happened after index {} is unknown", ShownPoint(before));
                report(Event::Warning(text));
                let wish = Wish { at: At::Index(before.index), ..step.wish.clone() };
                built = self.take(&Step { wish, ..*step }, report).await;
            }
            match built {
                Ok(it) if point.is_none_or(|point| continues(&it, point)) => {
                    return Ok(Newest { built: Some(it), unbuilt });
                }
                Ok(_) => {}
                Err(BuildError::Read(error)) => return Err(error),
                Err(error) => unbuilt = unbuilt.or(Some((step.store, error.to_string()))),
            }
        }
        Ok(Newest { built: None, unbuilt })
    }

    async fn take(&self, step: &Step, report: &mut dyn FnMut(Event)) -> Result<Built, BuildError> {
        let (Wish { at, timeline }, timelines) = (&step.wish, self.contents[step.store]);
        let (store, timeline) = (&self.stores[step.store], timeline.as_deref());
        let source = Source { store, timelines, timeline, identities: self.identities };
        Box::pin(history::build(source, *at, report)).await
    }
}

/// Returns the warning that a rebuild from this store alone would give, if it looks like a copy without its changes.
pub fn missing_changes(store: &Timelines) -> Option<String> {
    let plan = Plan::new(&[store], &Wish { at: At::Latest, timeline: None });
    plan.ok()?.incomplete.map(incomplete)
}

fn incomplete(end: TimelineEnd) -> String {
    format!(
        "the store has snapshots of timeline {}, but not its changes, so writes after index {} may be missing; \
         if it is a copy, copy the folder changes/ too",
        ShownTimeline(end.timeline),
        end.index
    )
}
