//! The buckets, the faults on the way to them, and what they truly have.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backup::Name;
use backup::history::ChangeName;
use backup::stores::{Store, StoreError};
use futures::future::BoxFuture;
use rand::seq::IndexedRandom as _;
use storage::sim::{
    Condition, Connection, Fault, MemoryBucket, Objects, Operation, Request, Response,
};
use tokio::time::{Instant, sleep};

use super::log::{Entries, Entry};
use super::world::{State, Time, World};

/// The time of day at which a run begins, since 1970.
const EPOCH: Duration = Duration::from_secs(1_800_000_000);

/// The id of a snapshot is this plus the id of its last entry.
pub(super) const FIRST_SNAPSHOT_ID: u64 = EPOCH.as_secs() * 1_000_000_000;

const URL_PREFIX: &str = "sim://store-";

pub(super) fn url(store: usize) -> String {
    format!("{URL_PREFIX}{store}")
}

pub(super) fn position(url: &str) -> usize {
    let number = url.strip_prefix(URL_PREFIX).and_then(|number| number.parse().ok());
    number.expect("servers name only the stores of the simulation")
}

pub(super) struct SimStore {
    pub(super) bucket: Arc<MemoryBucket>,
    pub(super) condition: Condition,
    /// Whether its policy lets a cluster write heartbeats.
    pub(super) takes_heartbeats: bool,
    pub(super) down_until: Time,
    pub(super) slow_until: Time,
    pub(super) flaky_until: Time,
    /// Its objects while it isn't mounted, and when they return.
    pub(super) unmounted: Option<(Objects, Time)>,
    /// The copy to which it may be set back.
    pub(super) copy: Objects,
    /// When it was last set back, unmounted or mounted.
    pub(super) swapped_at: Option<Time>,
}

impl SimStore {
    pub(super) fn new(store: usize, condition: Condition, takes_heartbeats: bool) -> Self {
        let began = Instant::now();
        let clock = move || SystemTime::UNIX_EPOCH + EPOCH + began.elapsed();
        let bucket = MemoryBucket::new(url(store).as_str().into(), clock);
        bucket.set_condition(condition);
        Self {
            bucket,
            condition,
            takes_heartbeats,
            down_until: Time::ZERO,
            slow_until: Time::ZERO,
            flaky_until: Time::ZERO,
            unmounted: None,
            copy: Objects::default(),
            swapped_at: None,
        }
    }

    pub(super) fn contents(&self) -> Contents {
        Contents(self.bucket.objects().clone())
    }
}

/// Opens a store for a machine.
pub(super) fn open(world: &World, machine: usize, url: &str) -> Store {
    let store = position(url);
    let bucket = world.with(|state| Arc::clone(&state.stores[store].bucket));
    Store::new(bucket.connect(Arc::new(Route { world: world.clone(), machine, store })))
}

/// The way from one machine to one store.
#[derive(Debug)]
struct Route {
    world: World,
    machine: usize,
    store: usize,
}

/// What happens to one request.
#[derive(Default)]
struct Fate {
    delay: Duration,
    fault: Option<Fault>,
    /// After how long it arrives although it seemed lost.
    arrives_after: Option<Duration>,
}

impl Route {
    fn fate(&self, state: &mut State, is_write: bool) -> Fate {
        let now = state.now();
        let SimStore { down_until, slow_until, flaky_until, .. } = state.stores[self.store];
        let mut fate = Fate::default();
        if now < down_until || now < state.machines[self.machine].without_stores_until {
            let hangs = state.one_in(2);
            fate.delay = if hangs { state.seconds(5, 35) } else { state.millis(1, 50) };
            fate.fault = Some(if hangs { Fault::RequestLost } else { Fault::Refused });
        } else if now < flaky_until && state.one_in(if is_write { 3 } else { 20 }) {
            let faults = [Fault::Refused, Fault::RequestLost, Fault::ResponseLost];
            fate.fault = faults.choose(&mut state.rng).copied();
            let is_late = is_write && fate.fault == Some(Fault::RequestLost);
            fate.arrives_after = is_late.then(|| state.seconds(1, 90));
        } else if now < slow_until {
            fate.delay = state.millis(100, 2500);
        } else if is_write {
            fate.delay = state.millis(5, 80);
        }
        fate
    }
}

impl Connection for Route {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        Box::pin(async move {
            let is_write = !matches!(request.operation, Operation::List(_) | Operation::Get);
            let fate = self.world.with(|state| self.fate(state, is_write));
            if let Some(time) = fate.arrives_after {
                let request = request.clone();
                tokio::spawn(async move {
                    sleep(time).await;
                    drop(request.execute(None));
                });
            }
            if fate.delay.is_zero() {
                return request.execute(fate.fault);
            }
            sleep(fate.delay / 2).await;
            let response = request.execute(fate.fault);
            sleep(fate.delay / 2).await;
            response
        })
    }
}

/// The objects of a store at one time. The checkers read them without the code that servers use.
#[derive(Clone)]
pub(super) struct Contents(pub(super) Objects);

/// An object of the log of attempts.
pub(super) struct Record<'a> {
    pub(super) key: &'a str,
    pub(super) text: &'a str,
    pub(super) stored_at: Time,
}

impl Record<'_> {
    pub(super) fn is(&self, kind: &str) -> bool {
        self.text.starts_with(&format!(r#"{{"Kind":"{kind}""#))
    }
}

impl Contents {
    /// Returns the entries at which its snapshots and change objects end.
    pub(super) fn ends<'a>(&self, entries: &'a Entries) -> Vec<&'a Arc<Entry>> {
        let id = |key: &str| match key.parse::<Name>() {
            Ok(name) => Some(name.id - FIRST_SNAPSHOT_ID),
            Err(_) => Some(key.parse::<ChangeName>().ok()?.end()?.time_ms),
        };
        self.0.iter().filter_map(|(key, _)| Some(entries.get(id(key)?))).collect()
    }

    /// Returns the key and the time of each heartbeat.
    pub(super) fn heartbeats(&self) -> impl Iterator<Item = (&str, Time)> {
        let beats = self.0.iter().filter(|(key, _)| key.starts_with("heartbeats/"));
        beats.map(|(key, object)| (key, time_of(object.modified_at)))
    }

    pub(super) fn last_heartbeat(&self) -> Option<Time> {
        self.heartbeats().map(|(_, time)| time).max()
    }

    /// Returns the log of attempts, from its last record to its first.
    pub(super) fn records(&self) -> impl Iterator<Item = Record<'_>> {
        let is_record = |key: &str| key.starts_with("attempts/") && key.ends_with(".json");
        self.0.iter().filter(move |(key, _)| is_record(key)).map(|(key, object)| Record {
            key,
            text: str::from_utf8(&object.content).expect("a record is JSON"),
            stored_at: time_of(object.modified_at),
        })
    }

    /// Returns the stores that its last record names, if that is one of its removal.
    pub(super) fn successors(&self) -> Option<Vec<usize>> {
        let last = self.records().next().filter(|record| record.is("removed"))?;
        let urls = last.text.split('"').filter(|text| text.starts_with(URL_PREFIX));
        Some(urls.map(position).collect())
    }
}

fn time_of(modified_at: SystemTime) -> Time {
    modified_at.duration_since(SystemTime::UNIX_EPOCH + EPOCH).unwrap_or_default()
}

/// Returns the stores that these stand for: each that is not removed, and the successors of the others.
pub(super) fn present(mut named: Vec<usize>, contents: &[Contents]) -> Vec<usize> {
    let (mut seen, mut present) = (Vec::new(), Vec::new());
    while let Some(store) = named.pop() {
        if seen.contains(&store) {
            continue;
        }
        seen.push(store);
        match contents[store].successors() {
            Some(successors) => named.extend(successors),
            None => present.push(store),
        }
    }
    present
}
