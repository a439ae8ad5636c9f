//! Compares a store with its own records, copies what it has lost from another store, and raises an alarm for the rest.
//!
//! The comparison reads all notes and lists, so it runs after a start, once a day, and when an audit sees less than the one
//! before it. The alarm lasts until the objects are back, the rules let them expire, or an operator gives them up.

use std::time::Duration;

use futures::FutureExt as _;
use model::backup::Problem;
use tokio::time::{Instant, timeout};

use super::progress::State;
use super::{Backup, refill};
use crate::Destination;
use crate::take::{LONG_STORE_TIMEOUT, within};
use backup::history::{Missing, MissingFinder, PointRange, StoredTimeline, Timelines};
use backup::stores::StoreError;
use backup::{Name, StoreMetadata};

/// How long a new leader leaves the store to its first uploads, unless an audit comes earlier.
const START_DELAY: Duration = Duration::from_secs(10);

/// The longest time between two comparisons.
const INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// The time after which a comparison or a copy that has failed is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(5 * 60);

/// The most ranges, and the most snapshots, that an alarm names.
const NAMED_MAX: usize = 3;

/// What an audit has seen of a store.
#[derive(Debug, Default)]
pub(super) struct Extent {
    snapshots: Vec<Name>,
    /// Whether older snapshots were left out.
    is_partial: bool,
    /// The points of the timelines that were listed whole.
    points: Vec<PointRange>,
}

impl Extent {
    pub(super) fn of(metadata: &StoreMetadata, timelines: &Timelines) -> Self {
        let is_partial = metadata.is_partial;
        let whole = timelines.all.iter().filter(|timeline| !is_partial && !timeline.is_partial);
        Self {
            snapshots: metadata.snapshots.iter().map(|snapshot| snapshot.stored.name).collect(),
            is_partial,
            points: whole.flat_map(StoredTimeline::reached).collect(),
        }
    }

    /// Returns whether it lacks something that an earlier audit has seen.
    pub(super) fn lacks_part_of(&self, earlier: Self) -> bool {
        let is_left_out = |name: &Name| self.is_partial && Some(name) < self.snapshots.first();
        let is_gone = |name| !is_left_out(name) && self.snapshots.binary_search(name).is_err();
        earlier.snapshots.iter().any(is_gone)
            || !PointRange::subtract(earlier.points, &self.points).is_empty()
    }
}

/// Runs until the future is dropped.
pub(super) async fn run(backup: &Backup<'_>, position: usize) -> ! {
    let place = &backup.settings.destinations[position];
    let mut watch =
        Watch { backup, position, place, finder: MissingFinder::default(), unfilled: None };
    let mut delay = START_DELAY;
    let mut has_failed = false;
    loop {
        let is_wanted = |state: &mut State| {
            std::mem::take(&mut state.destinations[position].wants_comparison).then_some(())
        };
        let _ = timeout(delay, backup.progress.until(is_wanted)).await;
        let compared = watch.compare().boxed().await;
        delay = if compared.is_ok() { INTERVAL } else { RETRY_DELAY };
        let had_failed = std::mem::replace(&mut has_failed, compared.is_err());
        match compared {
            Ok(missing) => watch.set_alarm(alarm(&missing, place)),
            // The audit reports a store that is away, or denies a listing. It doesn't read the older records.
            Err(error @ StoreError::Failed { .. }) if had_failed => {
                watch.set_alarm(Some(Problem::Error { why: error.to_string() }));
            }
            Err(error) => tracing::debug!("{}: {error}", place.store.describe()),
        }
    }
}

struct Watch<'a> {
    backup: &'a Backup<'a>,
    position: usize,
    place: &'a Destination,
    finder: MissingFinder,
    /// What the last attempt to copy has left missing, and when.
    unfilled: Option<(Instant, Missing)>,
}

impl Watch<'_> {
    /// Returns what the store has lost, and no other one can give it.
    async fn compare(&mut self) -> Result<Missing, StoreError> {
        let mut missing = self.find().await?;
        let was_tried = self.unfilled.as_ref().is_some_and(|(tried_at, unfilled)| {
            (&unfilled.points, &unfilled.snapshots) == (&missing.points, &missing.snapshots)
                && tried_at.elapsed() < RETRY_DELAY
        });
        if was_tried {
            return Ok(missing);
        }
        for source in self.backup.alike_destinations(self.position) {
            if missing.is_empty() {
                break;
            }
            // A copy may take long, and the verdict must not wait for it.
            self.set_alarm(alarm(&missing, self.place));
            if refill::copy(self.backup, source, self.position, &missing).boxed().await {
                self.report_refill(source);
                missing = self.find().await?;
            }
        }
        self.unfilled = Some((Instant::now(), missing.clone()));
        Ok(missing)
    }

    async fn find(&mut self) -> Result<Missing, StoreError> {
        within(LONG_STORE_TIMEOUT, self.finder.find(&self.place.store)).await
    }

    fn report_refill(&self, source: usize) {
        let source = self.backup.settings.destinations[source].store.describe();
        let refilled = Problem::Refilled { source };
        tracing::error!("{}: {refilled}", self.place.store.describe());
        self.backup.progress.update(|state| {
            state.destinations[self.position].damage = Some((Instant::now(), refilled));
        });
    }

    fn set_alarm(&self, alarm: Option<Problem>) {
        let before = self.backup.progress.update(|state| {
            std::mem::replace(&mut state.destinations[self.position].loss, alarm.clone())
        });
        if let Some(alarm) = alarm.filter(|alarm| before.as_ref() != Some(alarm)) {
            tracing::error!("{}: {alarm}", self.place.store.describe());
        }
    }
}

fn alarm(missing: &Missing, place: &Destination) -> Option<Problem> {
    if missing.is_empty() {
        return None;
    }
    let points = missing.points.iter().take(NAMED_MAX);
    Some(Problem::Lost {
        points: points.map(|range| (range.timeline, range.from, range.to)).collect(),
        snapshots: missing.snapshots.iter().take(NAMED_MAX).map(Name::to_string).collect(),
        store: place.arguments.clone(),
    })
}
