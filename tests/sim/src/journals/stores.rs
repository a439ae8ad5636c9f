//! Checks a store of continuous backups: what it claims builds the observer's state, and merging loses nothing.

use std::collections::BTreeMap;

use backup::history::{
    At, BuildError, Built, ChangeName, ChangeReader, Obstacle, Source, Timelines, build,
};
use backup::stores::Store;
use backup::{Name, Note};
use futures::TryStreamExt;
use model::history::{Image, Kind, Record, RowChange};
use model::{Check, Index, Text, Uuid};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use storage::sim::Objects;

use super::copy;
use super::rows::{difference, rows};
use super::shown::{AGREEMENT, Between};
use super::truth::{Run, StepId, Truth};
use crate::backups::{Key, Removal, Removed, SimStore};
use crate::check::Violation;

const BUILDS: &str = "each index that a store claims builds that state";
const RETAINS: &str = "no point within the retention is lost";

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
}

impl Contents {
    pub(super) async fn read(run: &Run, store: &SimStore) -> Result<Self, Violation> {
        let store = store.copy();
        let timelines = Timelines::read(&store).await.map_err(failed)?;
        Ok(Self { run: run.clone(), store, timelines })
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

    /// Builds a claimed index, and compares it with the real state. Returns `None` if a purge prevents that.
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
            Err(error) => Err(failed(format!("{point}: {error}"))),
        })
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
        self.build(timeline, last).await.map(|_| Ok(()))
    }

    /// Checks that each change object has exactly the records that its name promises.
    pub(super) async fn check_objects(&self) -> Result<(), Violation> {
        for object in self.timelines.all.iter().flat_map(|timeline| &timeline.objects) {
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
    fn check_built(&mut self, built: &Built, index: Index) -> Result<(), Violation> {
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

/// Checks that no removal has made a point unrestorable. A run is shorter than the retention, whatever its clocks say.
pub(super) fn check_removals(run: &Run, store: &SimStore) -> Result<(), Violation> {
    let mut notes = DecodedNotes::new();
    for Removal { removed, before } in store.take_removals() {
        let before = Holdings::of(&before, &mut notes);
        match removed {
            Removed::Base(name) => before.check_base_removal(run, name)?,
            Removed::Changes(name) => before.check_changes_removal(run, name)?,
        }
    }
    Ok(())
}

/// The notes that were decoded so far, by their bytes.
type DecodedNotes = BTreeMap<bytes::Bytes, Option<Note>>;

/// A snapshot whose note promises that it can be restored.
struct Base {
    name: Name,
    timeline: Uuid,
    /// The index of its last record.
    record: Index,
    /// The index of its state. No record lies between the two.
    state: Index,
}

/// The objects of a store from which points are restored.
struct Holdings {
    bases: Vec<Base>,
    changes: Vec<ChangeName>,
}

impl Holdings {
    fn of(objects: &Objects, notes: &mut DecodedNotes) -> Self {
        let mut holdings = Self { bases: Vec::new(), changes: Vec::new() };
        for (key, object) in objects.iter() {
            match Key::parse(key) {
                Key::Changes(name) => holdings.changes.push(name),
                Key::Note(name) if objects.get(&name.to_string()).is_some() => {
                    let decode = || Note::decode(&object.content).ok();
                    if let Some(note) = notes.entry(object.content.clone()).or_insert_with(decode)
                        && note.failure.is_none()
                        && let (Some(place), Some(summary)) = (note.history, &note.summary)
                    {
                        let (timeline, record) = (place.timeline, place.record.index);
                        holdings.bases.push(Base { name, timeline, record, state: summary.index });
                    }
                }
                Key::Note(_) | Key::Snapshot(_) | Key::Other => {}
            }
        }
        holdings
    }

    /// Checks that the other objects lead to each point that a change object has led to.
    fn check_changes_removal(&self, run: &Run, name: ChangeName) -> Result<(), Violation> {
        let left = Vec::from_iter(self.changes.iter().copied().filter(|other| *other != name));
        let is_inside = |other: &&ChangeName| {
            other.timeline == name.timeline && name.after <= other.after && other.last <= name.last
        };
        // A merged object that can't be read back is withdrawn. Its last changes may be yet to be uploaded otherwise.
        if left.iter().filter(is_inside).count() > 1 {
            return Ok(());
        }
        let bases = self.bases.iter().filter(|base| base.timeline == name.timeline);
        let bases = Vec::from_iter(bases.map(|base| base.state));
        let ranges = |objects: &[ChangeName]| {
            Vec::from_iter(bases.iter().map(|base| *base..=reach(*base, name.timeline, objects)))
        };
        let (before, after) = (ranges(&self.changes), ranges(&left));
        let is_lost = |index: &Index| {
            before.iter().any(|range| range.contains(index))
                && !after.iter().any(|range| range.contains(index))
        };
        if let Some(index) = (name.after + 1..=name.last).find(is_lost) {
            let what = format!("without {name}, no base of {bases:?} leads to index {index}");
            return Err(Violation::new(RETAINS, what));
        }
        run.count("merged objects");
        Ok(())
    }

    /// Checks that another base leads to the point of a removed one. Later points follow from there.
    fn check_base_removal(&self, run: &Run, name: Name) -> Result<(), Violation> {
        let removed = self.bases.iter().find(|base| base.name == name);
        let Some(removed) = removed.filter(|base| base.timeline != copy::TIMELINE) else {
            return Ok(());
        };
        let (timeline, index) = (removed.timeline, removed.record);
        let others =
            self.bases.iter().filter(|base| base.name != name && base.timeline == timeline);
        let bases = Vec::from_iter(others.map(|base| base.record));
        let leads_there =
            |base: &Index| (*base..=reach(*base, timeline, &self.changes)).contains(&index);
        if !bases.iter().any(leads_there) {
            let what = format!(
                "without {name}, no base of {bases:?} leads to index {index} of {timeline}"
            );
            return Err(Violation::new(RETAINS, what));
        }
        run.count("rotated bases");
        Ok(())
    }
}

/// Returns the index up to which these objects continue a base.
fn reach(base: Index, timeline: Uuid, objects: &[ChangeName]) -> Index {
    let next = |index: &Index| {
        let objects = objects.iter().filter(|it| it.timeline == timeline && it.after <= *index);
        objects.map(|it| it.last).max().filter(|last| last > index)
    };
    std::iter::successors(Some(base), next).last().unwrap_or(base)
}
