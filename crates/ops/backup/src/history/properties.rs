//! Draws restores, rebuilds, recoveries, disks that go back, stale stores, rotations and wrong clocks, and compares what the
//! stores conclude with a model that knows every write.
//!
//! Its bursts have more timelines than a state names, and more clusters than an owner record has entries for.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use jiff::Timestamp;
use model::Index;
use model::history::{Origin, RecordId, TimelineEnd};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use uuid::Uuid;

use super::{At, ChangeName, Changes, Conflict, Latest, Timelines, heads};
use crate::stores::{StoredChanges, StoredSnapshot};
use crate::{Branch, HistoryPlace, Listed, Name, Note, NoteState, OwnerRecord, Ownership};
use crate::{Policy, Retention, Rotation, Rotator, Rules, StoreMetadata, Summary, Survey, Writer};

const YEAR_NS: u64 = 365 * 24 * 3600 * 1_000_000_000;

const BURST: u32 = 20;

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
    /// The timelines that its state still names, oldest first.
    named: Vec<Uuid>,
}

impl Cluster {
    /// Starts a timeline that follows these ends, and this one up to an index.
    fn begin(mut self, id: u32, origin: Origin, ends: &[TimelineEnd], index: Index) -> Self {
        for end in ends.iter().chain([&TimelineEnd { timeline: self.timeline, index }]) {
            extend(&mut self.has, [(end.timeline, end.index)]);
            self.named.retain(|it| *it != end.timeline);
            self.named.push(end.timeline);
        }
        self.named.drain(..self.named.len().saturating_sub(TimelineEnd::KEPT));
        Self { timeline: Uuid::from_u128(id.into()), origin, index: self.index + 1, ..self }
    }
}

#[derive(Clone, Default)]
struct Shelf {
    snapshots: Vec<(StoredSnapshot, Note)>,
    changes: Vec<StoredChanges>,
    record: OwnerRecord,
    /// What an operator has given up here.
    given_up: Ends,
}

impl Shelf {
    fn metadata(&self) -> (StoreMetadata, Timelines) {
        let listed = |(stored, note): &(_, Note)| Listed {
            stored: *stored,
            note: NoteState::Present(Box::new(note.clone())),
        };
        let changes = Changes { objects: self.changes.clone(), ..Changes::default() };
        let metadata =
            StoreMetadata::of(self.snapshots.iter().map(listed).collect(), self.record.clone());
        let timelines = metadata.timelines(&changes);
        (metadata, timelines)
    }

    fn timelines(&self) -> Timelines {
        self.metadata().1
    }

    fn latest(&self) -> Option<Uuid> {
        self.timelines().choose(At::Latest).ok().map(|it| it.id)
    }

    fn ends(&self) -> Ends {
        let bases = self.snapshots.iter().filter_map(|it| it.1.history);
        let objects = self.changes.iter().map(|it| (it.name.timeline, it.name.last));
        let mut ends = Ends::new();
        extend(&mut ends, bases.map(|it| (it.timeline, it.record.index)).chain(objects));
        ends
    }

    /// Appends the owner record of a writer.
    fn append(&mut self, cluster: &Cluster) {
        let (metadata, timelines) = self.metadata();
        let writer = Some(Writer::Following(cluster.timeline));
        let ownership = Ownership::new(&metadata, &timelines, writer);
        self.record = ownership.next_record(None, &metadata).unwrap();
        if timelines.conflict.is_some() {
            let retention = Retention { newest: 1, ..Retention::default() };
            let period = Some(Duration::ZERO);
            let rules = Rules { retention, interval: Duration::ZERO, continuous_retain: period };
            let policy = Policy { rules, rotator: Rotator::Servers, gets_changes: true };
            let changes = Changes { objects: self.changes.clone(), ..Changes::default() };
            let survey = Survey { metadata: &metadata, changes: &changes, damaged: &[] };
            if let Some((stored, _)) = self.snapshots.last() {
                assert!(Rotation::plan(survey, policy, stored.name).is_err(), "a conflict removes");
            }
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
            // The servers confirm the ends of heads that their state no longer names.
            let unnamed = self.timelines().heads.into_iter();
            let unnamed = unnamed.filter(|it| !cluster.named.contains(it));
            let end = |id| Some(TimelineEnd { timeline: id, index: *cluster.has.get(&id)? });
            let follows = unnamed.chain(cluster.named.iter().copied()).filter_map(end);
            let name = Name { id: now_ns, encrypted: false };
            let stored = StoredSnapshot { name, size: 1, modified_at, has_note: true };
            let record = RecordId { index, time_ms: now_ns / 1_000_000 };
            let note = Note {
                summary: Some(Summary { index, ..Summary::default() }),
                history: Some(HistoryPlace { timeline, origin, record }),
                generation: Some(Branch::Generation(cluster.generation)),
                follows: Some(follows.collect()),
                failure: None,
                ..Note::unverified(&stored, Timestamp::UNIX_EPOCH)
            };
            self.snapshots.push((stored, note));
            self.snapshots.sort_by_key(|it| it.0.name);
        }
        self.append(cluster);
    }

    /// Removes all but the first timeline and the latest, as a monthly rule would.
    fn rotate(&mut self, latest: Uuid) {
        let stays = |id: Uuid| id == latest || id.as_u128() == 1;
        self.snapshots.retain(|it| it.1.history.is_some_and(|it| stays(it.timeline)));
        self.changes.retain(|it| stays(it.name.timeline));
    }

    /// Returns whether a cluster has every write of the store that was not given up.
    fn is_covered_by(&self, cluster: &Cluster, given_up: &Ends) -> bool {
        let is_in =
            |ends: &Ends, (timeline, index): (&Uuid, &Index)| ends.get(timeline) >= Some(index);
        self.ends().iter().all(|end| {
            *end.0 == cluster.timeline || is_in(&cluster.has, end) || is_in(given_up, end)
        })
    }
}

/// The stores and the clusters of one seed.
struct World {
    rng: StdRng,
    /// Draws the time of each upload, unless the clocks are right.
    clocks: Option<StdRng>,
    /// The number of timelines and uploads so far.
    count: u32,
    running: Cluster,
    /// The last state of each timeline.
    all: BTreeMap<Uuid, Cluster>,
    stores: [Shelf; 2],
}

impl World {
    fn begin(&mut self, mut from: Cluster, origin: Origin, is_new: bool, ends: &[TimelineEnd]) {
        // Whoever replaces a timeline replaces what that has come from.
        ends.iter().for_each(|it| extend(&mut from.has, self.all[&it.timeline].has.clone()));
        self.count += 1;
        let (generation, index) = (if is_new { self.count } else { from.generation }, from.index);
        self.running = Cluster { generation, ..from.begin(self.count, origin, ends, index) };
        self.all.insert(self.running.timeline, self.running.clone());
    }

    /// Rebuilds from a store. Where `latest` is refused, the operator chooses a timeline.
    fn rebuild(&mut self, at: usize) {
        let ends = self.stores[at].ends();
        let timeline = self.stores[at].latest().unwrap_or(*ends.keys().next().unwrap());
        let built = Cluster { index: ends[&timeline], ..self.all[&timeline].clone() };
        let ends = Vec::from_iter(self.stores[at].timelines().ends());
        self.begin(built, Origin::Restore, true, &ends);
    }

    fn upload(&mut self, at: usize, saves: bool) {
        self.count += 1;
        let years = self.clocks.as_mut().map_or(50, |it| it.random_range(1..100));
        let now_ns = years * YEAR_NS + u64::from(self.count) * 1_000_000_000;
        self.stores[at].upload(&self.running, now_ns, saves);
        // A cluster whose place another has taken starts an unrelated timeline.
        if self.stores[at].latest().is_some_and(|it| it != self.running.timeline) {
            self.count += 1;
            self.running = self.running.clone().begin(self.count, Origin::Diverged, &[], 0);
            self.all.insert(self.running.timeline, self.running.clone());
            self.stores[at].upload(&self.running, now_ns + 1, true);
        }
    }

    /// Checks that the latest point of both stores has their writes, whatever their order.
    fn check_together(&self, case: &str) {
        let [one, other] = self.stores.each_ref().map(Shelf::timelines);
        let [latest, reversed] = [[&one, &other], [&other, &one]].map(|it| match heads(&it) {
            Ok(Latest::Timeline(head)) => Some((head.timeline, head.last.index)),
            Err(Conflict::Heads(_)) => None,
            other => panic!("{other:?}: {case}"),
        });
        assert_eq!(latest, reversed, "{case}");
        let mut given_up = self.stores[0].given_up.clone();
        extend(&mut given_up, self.stores[1].given_up.clone());
        for (store, (id, index)) in self.stores.iter().zip(latest.into_iter().cycle()) {
            assert!(store.is_covered_by(&self.all[&id], &given_up), "together it lacks: {case}");
            assert!(store.ends().get(&id) <= Some(&index), "a store is further: {case}");
        }
    }
}

/// Plays the events of a seed, and returns `latest` of each store after each, with a description.
fn play(seed: u64, has_wrong_clocks: bool) -> Vec<(Option<Uuid>, String)> {
    let (timeline, origin) = (Uuid::from_u128(1), Origin::Bootstrap);
    let (has, named) = (Ends::new(), Vec::new());
    let first = Cluster { generation: 1, timeline, origin, index: 1, has, named };
    let mut world = World {
        rng: StdRng::seed_from_u64(seed),
        clocks: has_wrong_clocks.then(|| StdRng::seed_from_u64(!seed)),
        count: 1,
        running: first.clone(),
        all: BTreeMap::from([(timeline, first.clone())]),
        stores: Default::default(),
    };
    (0..2).for_each(|at| world.upload(at, true));
    let (mut disks, mut copies) = (vec![first], Vec::<Shelf>::new());
    // What the stores have seen of a cluster that then didn't run may be a rival until an operator chooses.
    let (mut events, mut has_returned, mut outcomes) = (Vec::new(), false, Vec::new());
    for _ in 0..12 {
        let (event, at) = (world.rng.random_range(0..26), world.rng.random_range(0..2));
        let disk = disks[world.rng.random_range(0..disks.len())].clone();
        let former = world.rng.random_range(0..world.all.len());
        let (running, former) = (world.running.clone(), world.all.values().nth(former).cloned());
        has_returned |= (8..12).contains(&event);
        match event {
            0..2 => world.begin(running, Origin::Restore, false, &[]),
            2..4 => {
                let ends = Vec::from_iter(world.stores[at].timelines().ends());
                world.begin(running, Origin::Restore, false, &ends);
            }
            4..6 => world.rebuild(at),
            6..10 => world.begin(disk, Origin::Diverged, event < 8, &[]),
            10..12 => world.running = former.unwrap(),
            12..14 => copies.push(world.stores[at].clone()),
            14..16 => world.stores[at] = copies.last().unwrap_or(&world.stores[at]).clone(),
            16 => (0..BURST).for_each(|_| {
                world.begin(world.running.clone(), Origin::Restore, seed.is_multiple_of(2), &[]);
                world.upload(at, true);
            }),
            _ => {}
        }
        world.running.index += world.rng.random_range(0..3);
        disks.push(world.running.clone());
        world.all.insert(world.running.timeline, world.running.clone());
        events.push((event, at));
        for position in 0..2 {
            let chooses = (17..19).contains(&event) && position == at;
            let is_reached = world.rng.random_bool(0.7) || chooses;
            let saves = world.rng.random_bool(0.3);
            if is_reached {
                world.upload(position, saves);
            }
            let (store, running) = (&mut world.stores[position], &world.running);
            let case = format!("seed {seed}, store {position}, after {events:?}");
            if chooses {
                let others = store.ends().into_iter().filter(|(it, _)| *it != running.timeline);
                for (id, index) in others {
                    extend(&mut store.given_up, world.all[&id].has.clone());
                    extend(&mut store.given_up, [(id, index)]);
                }
                let timelines = store.timelines();
                store.record.settle(running.timeline, &timelines);
                assert_eq!(store.latest(), Some(running.timeline), "a choice fails: {case}");
            }
            let latest = store.latest();
            let is_covered = |it: &Cluster| store.is_covered_by(it, &store.given_up);
            assert!(latest.is_none_or(|it| is_covered(&world.all[&it])), "it lacks writes: {case}");
            if is_reached {
                assert!(latest.is_none_or(|it| it == running.timeline), "no alarm: {case}");
                let must_be_latest =
                    !has_returned && store.given_up.is_empty() && is_covered(running);
                assert!(latest.is_some() || !must_be_latest, "a conflict without a cause: {case}");
            }
            if let Some(latest) = latest.filter(|_| is_reached && (19..21).contains(&event)) {
                store.rotate(latest);
                assert_eq!(store.latest(), Some(latest), "rotation changes latest: {case}");
            }
            outcomes.push((latest, case));
        }
        world.check_together(&format!("seed {seed}, after {events:?}"));
    }
    outcomes
}

#[test]
fn latest_has_every_write_whatever_the_ids_and_file_times_say() {
    for seed in 0..testkit::size(10, 60) {
        for (wrong, right) in play(seed, true).into_iter().zip(play(seed, false)) {
            assert_eq!(wrong.0, right.0, "{}", wrong.1);
        }
    }
}
