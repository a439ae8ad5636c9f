//! Draws restores, rebuilds, recoveries, disks that go back, stale stores and wrong clocks, and compares what a store
//! concludes with a model that knows every write.

use std::time::{Duration, UNIX_EPOCH};

use jiff::Timestamp;
use model::history::RecordId;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::history::{At, ChangeName, Changes, StoredTimeline, Timelines};
use crate::stores::StoredSnapshot;
use crate::{HistoryPlace, Note, NoteState, Retention, Summary, Survey};

const YEAR_NS: u64 = 365 * 24 * 3600 * 1_000_000_000;

/// The last index of each timeline.
type Ends = BTreeMap<Uuid, Index>;

fn extend(ends: &mut Ends, more: impl IntoIterator<Item = (Uuid, Index)>) {
    for (timeline, index) in more {
        ends.insert(timeline, index.max(ends.get(&timeline).copied().unwrap_or(0)));
    }
}

#[derive(Clone)]
struct Cluster {
    generation: u32,
    timeline: Uuid,
    origin: Origin,
    index: Index,
    /// The writes of earlier timelines that it has, or that an operator has replaced by its own.
    has: Ends,
}

#[derive(Clone, Default)]
struct Shelf {
    snapshots: Vec<(StoredSnapshot, Note)>,
    changes: Vec<StoredChanges>,
    record: OwnerRecord,
    given_up: Ends,
}

impl Shelf {
    fn survey(&self) -> (Survey, Changes) {
        let listed = |(stored, note): &(_, Note)| Listed {
            stored: *stored,
            note: NoteState::Present(Box::new(note.clone())),
        };
        let changes = Changes { objects: self.changes.clone(), ..Changes::default() };
        (Survey::of(self.snapshots.iter().map(listed).collect(), self.record.clone()), changes)
    }

    fn timelines(&self) -> Timelines {
        let (survey, changes) = self.survey();
        survey.timelines(&changes)
    }

    fn latest(&self) -> Option<Uuid> {
        self.timelines().choose(At::Latest).ok().map(|it| it.id)
    }

    fn ends(&self) -> Ends {
        self.timelines()
            .all
            .iter()
            .map(StoredTimeline::end)
            .map(|it| (it.timeline, it.index))
            .collect()
    }

    /// Appends the owner record of a writer, or of an operator who chooses it.
    fn append(&mut self, cluster: &Cluster, chooses: bool) {
        let (survey, changes) = self.survey();
        let stored = Stored { snapshots: &survey.snapshots, changes: &changes.objects };
        let mut ownership = survey.ownership(&changes, Some(Writer::Following(cluster.timeline)));
        if chooses {
            ownership.choose(
                Branch::Generation(cluster.generation),
                Some(cluster.timeline),
                stored,
            );
        }
        self.record = ownership.next_record(None, stored).unwrap();
        if ownership.conflict().is_some() {
            let rules = Rules {
                retention: Retention { newest: 1, ..Retention::default() },
                interval: Duration::ZERO,
                continuous_retain: None,
            };
            let permit = ownership.permit(&survey.snapshots, rules);
            assert_eq!(
                permit.foreign.len(),
                survey.snapshots.len(),
                "a conflict removes snapshots"
            );
            assert!(
                self.changes.iter().all(|it| !permit.covers(it.name.timeline)),
                "a conflict removes changes"
            );
        }
    }

    /// Brings the store up to date with a cluster, as its uploader does. Its clock shows `now_ns`.
    fn upload(&mut self, cluster: &Cluster, now_ns: u64, saves: bool) {
        let &Cluster { timeline, origin, index, .. } = cluster;
        let (stored, modified_at) =
            (self.ends().get(&timeline).copied(), UNIX_EPOCH + Duration::from_nanos(now_ns));
        if let Some(after) = stored.filter(|it| *it < index) {
            let name = ChangeName::new(timeline, after, index);
            self.changes.push(StoredChanges { name, size: 1, modified_at });
            self.changes.sort_by_key(|it| it.name);
        }
        if saves || stored.is_none() {
            let id = now_ns.max(self.snapshots.last().map_or(0, |(it, _)| it.name.id + 1));
            let stored = StoredSnapshot {
                name: Name { id, encrypted: false },
                size: 1,
                modified_at,
                has_note: true,
            };
            let record = RecordId { index, time_ms: now_ns / 1_000_000 };
            let follows =
                cluster.has.iter().map(|(&timeline, &index)| TimelineEnd { timeline, index });
            let note = Note {
                summary: Some(Summary { index, ..Summary::default() }),
                history: Some(HistoryPlace { timeline, origin, record }),
                generation: Some(Branch::Generation(cluster.generation)),
                follows: Some(follows.collect()),
                failure: None,
                ..Note::unverified(&stored, Timestamp::UNIX_EPOCH)
            };
            self.snapshots.push((stored, note));
        }
        self.append(cluster, false);
    }

    /// Returns whether a cluster has every write of the store that was not given up.
    fn is_covered_by(&self, cluster: &Cluster) -> bool {
        let is_in =
            |ends: &Ends, (timeline, index): (&Uuid, &Index)| ends.get(timeline) >= Some(index);
        self.ends().iter().all(|end| {
            *end.0 == cluster.timeline || is_in(&cluster.has, end) || is_in(&self.given_up, end)
        })
    }
}

/// Plays the events of a seed, and returns `latest` of each store after each, with a description.
fn play(seed: u64, has_wrong_clocks: bool) -> Vec<(Option<Uuid>, String)> {
    let (mut rng, mut clocks) = (StdRng::seed_from_u64(seed), StdRng::seed_from_u64(!seed));
    let first = Cluster {
        generation: 1,
        timeline: Uuid::from_u128(1),
        origin: Origin::Bootstrap,
        index: 1,
        has: Ends::new(),
    };
    // The last state of each timeline, and images of disks and of stores.
    let (mut all, mut disks, mut copies) =
        (BTreeMap::new(), vec![first.clone()], Vec::<Shelf>::new());
    let (mut running, mut stores, mut outcomes) =
        (first, [Shelf::default(), Shelf::default()], Vec::new());
    stores.iter_mut().for_each(|it| it.upload(&running, YEAR_NS * 50, true));
    // What the stores have seen of a cluster that then didn't run may be a rival until an operator chooses.
    let (mut events, mut has_returned) = (Vec::new(), false);
    for step in 2..14_u32 {
        all.insert(running.timeline, running.clone());
        let (event, at) = (rng.random_range(0..12), rng.random_range(0..2));
        let after = |mut it: Cluster, origin, generation: Option<u32>, ends: Ends| {
            extend(&mut it.has, ends.into_iter().chain([(it.timeline, it.index)]));
            let (timeline, index) = (Uuid::from_u128(step.into()), it.index + 1);
            Cluster {
                generation: generation.unwrap_or(it.generation),
                timeline,
                origin,
                index,
                ..it
            }
        };
        let disk = disks[rng.random_range(0..disks.len())].clone();
        let former = all.values().nth(rng.random_range(0..all.len())).unwrap().clone();
        match event {
            0 => running = after(running, Origin::Restore, None, Ends::new()),
            1 => running = after(running, Origin::Restore, None, stores[at].ends()),
            2 => {
                // Where `latest` is refused, the operator chooses a timeline.
                let ends = stores[at].ends();
                let timeline = stores[at].latest().unwrap_or(*ends.keys().next().unwrap());
                let built = Cluster { index: ends[&timeline], ..all[&timeline].clone() };
                running = after(built, Origin::Restore, Some(step), ends);
            }
            3 => running = after(disk, Origin::Diverged, Some(step), Ends::new()),
            4 => (running, has_returned) = (after(disk, Origin::Diverged, None, Ends::new()), true),
            5 => (running, has_returned) = (former, true),
            6 => copies.push(stores[at].clone()),
            7 => stores[at] = copies.last().unwrap_or(&stores[at]).clone(),
            _ => {}
        }
        running.index += rng.random_range(0..3);
        disks.push(running.clone());
        all.insert(running.timeline, running.clone());
        events.push((event, at));
        let years = if has_wrong_clocks { clocks.random_range(1..100) } else { 50 };
        for (position, store) in stores.iter_mut().enumerate() {
            let (is_reached, saves) = (rng.random_bool(0.7), rng.random_bool(0.3));
            let chooses = event == 8 && position == at;
            if is_reached || chooses {
                store.upload(&running, years * YEAR_NS + u64::from(step) * 1_000_000_000, saves);
            }
            let (survey, changes) = store.survey();
            let ownership = survey.ownership(&changes, None);
            if is_reached
                && ownership.conflict().is_none()
                && ownership.has_left(running.timeline, &store.timelines())
            {
                let (left, id) = (running.timeline, u128::from(step) * 100 + position as u128);
                running =
                    Cluster { timeline: Uuid::from_u128(id), origin: Origin::Diverged, ..running };
                extend(&mut running.has, [(left, 0)]);
                all.insert(running.timeline, running.clone());
                store.upload(&running, years * YEAR_NS, true);
            }
            let case = format!(
                "seed {seed}, store {position}, after {events:?}: {:?}",
                store.timelines().conflict
            );
            if chooses {
                let others = store.ends().into_iter().filter(|(it, _)| *it != running.timeline);
                extend(&mut store.given_up, Vec::from_iter(others));
                store.append(&running, true);
                assert_eq!(
                    store.latest(),
                    Some(running.timeline),
                    "a choice has no effect: {case}"
                );
            }
            let latest = store.latest();
            assert!(
                latest.is_none_or(|it| store.is_covered_by(&all[&it])),
                "latest lacks writes: {case}"
            );
            if is_reached {
                assert!(
                    latest.is_none_or(|it| it == running.timeline),
                    "no alarm, but latest is another's: {case}"
                );
                let must_be_latest =
                    !has_returned && store.given_up.is_empty() && store.is_covered_by(&running);
                assert!(latest.is_some() || !must_be_latest, "a conflict without a cause: {case}");
            }
            outcomes.push((latest, case));
        }
    }
    outcomes
}

#[test]
fn latest_has_every_write_whatever_the_clocks_say() {
    for seed in 0..400 {
        for (wrong, right) in play(seed, true).into_iter().zip(play(seed, false)) {
            assert_eq!(wrong.0, right.0, "{}\n{}", wrong.1, right.1);
        }
    }
}
