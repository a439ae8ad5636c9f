//! Checks a store of continuous backups: what it claims builds the observer's state.
//!
//! A store with flipped bits may refuse a point, but never builds another state.

use std::collections::BTreeSet;

use backup::history::{
    At, BuildError, Built, ChangeName, ChangeReader, Obstacle, Source, Timelines, build,
};
use backup::stores::Store;
use futures::TryStreamExt;
use model::history::{Image, Kind, Record, RowChange};
use model::{Check, Index, Text, Uuid};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::copy;
use super::rows::{difference, rows};
use super::shown::{AGREEMENT, Between};
use super::truth::{Run, StepId, Truth};
use crate::backups::SimStore;
use crate::check::Violation;

const BUILDS: &str = "each index that a store claims builds that state";

fn failed(error: impl ToString) -> Violation {
    Violation::new(BUILDS, error.to_string())
}

/// Returns whether a check differs only in the name of its service, which loading any snapshot takes from that service.
fn renames_service(change: &RowChange) -> bool {
    let unnamed = |check: &Check| Check { service_name: Text::default(), ..check.clone() };
    matches!(
        (change.before.image(), change.after.image()),
        (Some(Image::Check(one)), Some(Image::Check(other))) if unnamed(one) == unnamed(other)
    )
}

/// The contents of a store at one moment.
pub(super) struct Contents {
    run: Run,
    store: Store,
    pub(super) timelines: Timelines,
    /// The keys of the objects with flipped bits.
    damaged: BTreeSet<String>,
}

impl Contents {
    pub(super) async fn read(run: &Run, store: &SimStore) -> Result<Self, Violation> {
        let damaged = store.damaged();
        let store = store.copy();
        let timelines = Timelines::read(&store).await.map_err(failed)?;
        Ok(Self { run: run.clone(), store, timelines, damaged })
    }

    /// Returns the ranges that it claims to restore of the cluster, each with its timeline.
    pub(super) fn claims(&self) -> Vec<(Uuid, Index, Index)> {
        let ranges = self.timelines.all.iter().filter(|it| it.id != copy::TIMELINE);
        let ranges = ranges.flat_map(|timeline| {
            let ranges = timeline.restorable().into_iter();
            ranges.map(|range| (timeline.id, range.first.index, range.last))
        });
        ranges.collect()
    }

    /// Builds some claimed indexes. To build all would take too long, so [`Self::check_objects`] covers the others.
    pub(super) async fn check_builds(
        &self,
        count: usize,
        rng: &mut ChaCha8Rng,
    ) -> Result<(), Violation> {
        let claims = self.claims();
        for _ in (0..count).filter(|_| !claims.is_empty()) {
            let (timeline, first, last) = claims[rng.random_range(0..claims.len())];
            let index = [first, last].get(rng.random_range(0..6)).copied();
            self.build(timeline, index.unwrap_or_else(|| rng.random_range(first..=last))).await?;
        }
        Ok(())
    }

    /// Builds a claimed index, and compares it with the real state. Returns `None` if a purge or damage prevents that.
    pub(super) async fn build(
        &self,
        timeline: Uuid,
        index: Index,
    ) -> Result<Option<Built>, Violation> {
        let id = timeline.to_string();
        let (store, timelines) = (&self.store, &self.timelines);
        let source = Source { store, timelines, timeline: Some(&id), identities: None };
        let built = Box::pin(build(source, At::Index(index), |_| ())).await;
        let covers = |it: &(Uuid, Index, Index)| it.0 == timeline && (it.1..=it.2).contains(&index);
        let last = self.claims().into_iter().find(covers).map_or(index, |claim| claim.2);
        let point = format!("index {index} of {timeline}");
        self.run.world.record("build", || format!("{point}: {:?}", built.as_ref().err()));
        self.run.truth(|truth| match built {
            Ok(built) => truth.check_built(&built, index).map(|()| Some(built)),
            Err(BuildError::Unrestorable(refused))
                if matches!(refused.obstacle, Obstacle::Purged(_))
                    && truth.has_purged_row(timeline, index, last) =>
            {
                truth.count("builds refused after a purge");
                Ok(None)
            }
            Err(_) if self.has_damage(timeline, index) => {
                truth.count("builds refused after damage");
                Ok(None)
            }
            Err(error) => Err(failed(format!("{point}: {error}"))),
        })
    }

    /// Returns whether the newest base up to an index is damaged, or a change object between the two.
    fn has_damage(&self, timeline: Uuid, index: Index) -> bool {
        let Some(timeline) = self.timelines.get(timeline) else { return false };
        let Some(base) = timeline.bases.iter().rfind(|base| base.record.index <= index) else {
            return false;
        };
        let changes = timeline.objects.iter().map(|object| object.name);
        let needed = changes.filter(|name| name.last > base.record.index && name.after < index);
        let mut keys = needed.map(|name| name.to_string()).chain([base.name.to_string()]);
        keys.any(|key| self.damaged.contains(&key))
    }

    /// Checks that `latest` selects this timeline and builds it at least up to this index. The inner error says why not.
    pub(super) async fn restores_latest(
        &self,
        timeline: Uuid,
        index: Index,
    ) -> Result<Result<(), String>, Violation> {
        let recent = Timelines::read_recent(&self.store).await.map_err(failed)?;
        let last = match recent.choose(At::Latest) {
            Ok(chosen) if chosen.id != timeline => {
                return Ok(Err(format!("it selects {}", chosen.id)));
            }
            Ok(chosen) => chosen.last_index(),
            Err(error) => return Ok(Err(error.to_string())),
        };
        if last < index || !self.claims().iter().any(|it| (it.0, it.2) == (timeline, last)) {
            return Ok(Err(format!("{:?} don't reach {last} and {index}", self.claims())));
        }
        if self.build(timeline, last).await?.is_none() && self.has_damage(timeline, last) {
            return Ok(Err(format!("index {last} needs one of {:?}", self.damaged)));
        }
        Ok(Ok(()))
    }

    /// Checks that each change object has exactly the records that its name promises.
    pub(super) async fn check_objects(&self) -> Result<(), Violation> {
        for object in self.timelines.all.iter().flat_map(|timeline| &timeline.objects) {
            if self.damaged.contains(&object.name.to_string()) {
                continue;
            }
            let content = self.store.get_changes(object.name).await.map_err(failed)?;
            let bytes = content.try_collect::<Vec<_>>().await.map_err(failed)?.concat();
            let mut reader = ChangeReader::new(object.name, &bytes[..], None).map_err(failed)?;
            let mut parts = Vec::new();
            while let Some(block) = reader.next_block().map_err(failed)? {
                for part in state::history::decode(&block) {
                    parts.push(part.map_err(failed)?);
                }
            }
            self.run.truth(|truth| truth.check_object(object.name, &parts))?;
        }
        Ok(())
    }
}

impl Truth {
    pub(super) fn check_built(&mut self, built: &Built, index: Index) -> Result<(), Violation> {
        let found = rows(&built.view);
        let differences = self.at(built.timeline, index).map(|id| {
            let mut differing = difference(&self.steps[id].rows, &found);
            differing.retain(|change| !self.steps[id].excludes(change.kind, &change.name));
            differing.retain(|change| !renames_service(change));
            differing
        });
        match differences.min_by_key(Vec::len) {
            Some(differing) if differing.is_empty() => {}
            differing => return Err(failed(format!("at index {index}: {differing:?}"))),
        }
        self.count("builds");
        Ok(())
    }

    /// Returns whether a later purge has removed a version of a state, which no change up to the index `last` has either.
    fn has_purged_row(&self, timeline: Uuid, index: Index, last: Index) -> bool {
        self.at(timeline, index).any(|id| {
            self.steps[id].rows.iter().any(|(object, image)| {
                let has = |step: StepId| self.steps[step].rows.get(object) == Some(image);
                let written = self.branch(id).take_while(|step| has(*step)).last().unwrap_or(id);
                self.tips(written)
                    .into_iter()
                    .any(|tip| self.is_purged(tip, written, &object.1, image))
                    || (self.at(timeline, last).any(has)
                        && self.may_be_purged((written, written), object, Some(image)))
            })
        })
    }

    fn check_object(&mut self, name: ChangeName, parts: &[Record]) -> Result<(), Violation> {
        let differs = |what| Violation::new(AGREEMENT, format!("{name}: {what}"));
        let last = parts.last().filter(|part| part.index == name.last);
        let last = last.ok_or_else(|| differs("it lacks its last record".to_owned()))?;
        let last = self.record((name.timeline, last.index, last.stamp.time_ms))?;
        let records = self.records(last).take_while(|id| self.steps[*id].index > name.after);
        let mut expected: Vec<_> = records.flat_map(|id| self.places(id).rev()).collect();
        for (part, change) in
            parts.iter().flat_map(|part| part.changes.iter().map(move |it| (part, it)))
        {
            let (id, position) =
                expected.pop().ok_or_else(|| differs(format!("{change:?} is extra")))?;
            let (step, real) = (&self.steps[id], &self.steps[id].changes[position]);
            if (part.index, &part.stamp, change.kind, &change.name)
                != (step.index, &step.stamp, real.kind, &real.name)
            {
                return Err(differs(format!("{part:?} has {real:?} at index {}", step.index)));
            }
            if real.kind != Kind::History {
                // Backups keep what was purged after they had got it.
                let between = Between { earliest: id, latest: last };
                self.check_slot(&change.before, &real.before, (id, real), between)?;
                self.check_slot(&change.after, &real.after, (id, real), between)?;
            }
        }
        if !expected.is_empty() {
            return Err(differs(format!("it lacks {} changes", expected.len())));
        }
        self.count("change objects");
        Ok(())
    }
}
