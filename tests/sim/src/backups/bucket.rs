//! The bucket of a simulated store. The snapshot agents run the real [`Store`] above it.
//!
//! `connection.rs` carries the requests of a process, and `health.rs` draws their faults. `effects.rs` checks what each
//! request changes. `damage.rs` changes objects without a request.

mod connection;
mod damage;
mod effects;
mod health;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backup::Name;
use backup::stores::{Store, StoreError};
use bytes::Bytes;
use locks::{Mutex, MutexGuard};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use storage::sim::{Fault, MemoryBucket, Operation, Request, Response};
use tokio::sync::Notify;
use tokio::time::sleep;

use self::connection::ProcessConnection;
use self::effects::Removal;
pub(crate) use self::effects::Removed;
use self::health::Delivery;
pub(crate) use self::health::{Access, Health};
use super::keys::{FOREIGN_KEYS, Key, note_key};
use super::process::Process;
use super::recorder::{Call, Recorder};
use crate::check::Violation;

/// The Unix time at which a run starts, on an accurate clock.
pub(super) const EPOCH: Duration = Duration::from_secs(1_700_000_000);

/// The probability that a request is lost in the middle of a snapshot's removal, until the faults are over.
///
/// That moment lasts for milliseconds, so other faults rarely meet it.
const INTERRUPTIONS: f64 = 0.3;

/// The bytes of each object, by its key.
pub(crate) type ObjectBytes = BTreeMap<String, Bytes>;

/// A simulated store.
pub(crate) struct SimStore {
    number: usize,
    bucket: Arc<MemoryBucket>,
    /// A client without faults that lasts as long as the run, and with it its cache of notes.
    lasting_reader: Store,
    state: Mutex<State>,
    recovered: Notify,
    recorder: Recorder,
}

struct State {
    rng: ChaCha8Rng,
    health: Health,
    /// Snapshots published since the last `take_fresh`.
    fresh: Vec<(Name, Bytes)>,
    removals: Vec<Removal>,
    /// The snapshots whose removal has taken the note, and has neither ended nor been undone.
    half_removed: BTreeSet<Name>,
    /// The objects that were lost or rewritten while an uploader may have counted on them, in that order.
    losses: Vec<(String, Bytes)>,
    /// Whether a fault has removed or changed an object.
    has_suffered: bool,
}

fn new_bucket(number: usize, recorder: &Recorder) -> Arc<MemoryBucket> {
    let recorder = recorder.clone();
    let clock = move || SystemTime::UNIX_EPOCH + EPOCH + Duration::from_nanos(recorder.now());
    MemoryBucket::new(format!("store {number}").as_str().into(), clock)
}

impl SimStore {
    /// Creates a store that has only the objects of other programs.
    pub(crate) fn new(number: usize, rng: ChaCha8Rng, recorder: Recorder) -> Self {
        let bucket = new_bucket(number, &recorder);
        for key in FOREIGN_KEYS {
            bucket.insert(key, Bytes::from_static(b"of another program"));
        }
        let state = State {
            rng,
            health: Health::Good,
            fresh: Vec::new(),
            removals: Vec::new(),
            half_removed: BTreeSet::new(),
            losses: Vec::new(),
            has_suffered: false,
        };
        Self {
            number,
            lasting_reader: Store::new(bucket.open()),
            bucket,
            state: Mutex::new(state),
            recovered: Notify::new(),
            recorder,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn set_health(&self, health: Health) {
        self.state().health = health;
        self.recovered.notify_waiters();
    }

    /// Returns all objects.
    pub(crate) fn objects(&self) -> ObjectBytes {
        let objects = self.bucket.objects();
        objects.iter().map(|(key, object)| (key.to_owned(), object.content.clone())).collect()
    }

    /// Returns the bytes of an object.
    pub(crate) fn content(&self, key: &str) -> Option<Bytes> {
        self.bucket.objects().get(key).map(|object| object.content.clone())
    }

    /// Returns the snapshots with their bytes.
    fn snapshots(&self) -> BTreeMap<Name, Bytes> {
        let mut snapshots = BTreeMap::new();
        for (key, object) in self.bucket.objects().iter() {
            if let Key::Snapshot(name) = Key::parse(key) {
                snapshots.insert(name, object.content.clone());
            }
        }
        snapshots
    }

    /// The newest snapshot.
    pub(super) fn newest(&self) -> Option<Bytes> {
        self.snapshots().into_values().next_back()
    }

    pub(crate) fn snapshot_count(&self) -> usize {
        self.snapshots().len()
    }

    /// Takes the snapshots published since the previous call.
    pub(super) fn take_fresh(&self) -> Vec<(Name, Bytes)> {
        std::mem::take(&mut self.state().fresh)
    }

    /// Takes the removals since the previous call.
    pub(crate) fn take_removals(&self) -> Vec<Removal> {
        std::mem::take(&mut self.state().removals)
    }

    /// Returns the time since 1970 by the store's clock, which is right.
    pub(crate) fn now(&self) -> Duration {
        EPOCH + Duration::from_nanos(self.recorder.now())
    }

    /// Opens it for an operator, or for another cluster.
    pub(crate) fn open_outside(self: &Arc<Self>) -> Arc<Store> {
        self.open(&Process::new(0, 0))
    }

    /// Returns a store without faults that has what this one has at the moment.
    pub(crate) fn copy(&self) -> Store {
        let copy = new_bucket(self.number, &self.recorder);
        let objects = self.bucket.objects().clone();
        *copy.objects() = objects;
        Store::new(copy.open())
    }

    /// Opens it for a client whose requests have no fault, take no time, and aren't recorded.
    pub(crate) fn open_directly(&self) -> Store {
        Store::new(self.bucket.open())
    }

    /// Opens it for a process.
    pub(super) fn open(self: &Arc<Self>, process: &Process) -> Arc<Store> {
        let connection = ProcessConnection::new(Arc::clone(self), process.clone());
        Arc::new(Store::new(self.bucket.connect(Arc::new(connection))))
    }

    /// Checks that a client which has read the notes before gets what they say now.
    pub(crate) async fn check_notes(&self) -> Result<(), Violation> {
        let stale = |what: String| Violation::new("after a listing, no note is outdated", what);
        let reader = &self.lasting_reader;
        for snapshot in reader.list().await.map_err(|error| stale(error.to_string()))? {
            let key = note_key(snapshot.name);
            let read = reader.read_note(snapshot.name).await;
            if read.map_err(|error| stale(error.to_string()))? != self.content(&key) {
                return Err(stale(format!("{key} in store {} was rewritten", self.number)));
            }
        }
        Ok(())
    }

    /// Lets a request travel to the bucket, and returns its response.
    async fn serve(self: Arc<Self>, request: Request, call: Call) -> Result<Response, StoreError> {
        loop {
            let recovered = self.recovered.notified();
            if self.state().health != Health::Hangs {
                break;
            }
            recovered.await;
        }
        let Delivery { latency, fault, repetition } = self.draw_delivery(&request);
        sleep(latency).await;
        if matches!(fault, Some(Fault::Refused | Fault::Denied | Fault::RequestLost)) {
            self.observe_failure(&request);
            return request.execute(fault);
        }
        self.observe_effect(&request, call);
        let response = request.execute(fault);
        if let (Some(Fault::FlippedBit | Fault::Truncated), Ok(response)) = (fault, &response) {
            let garbled: Vec<u8> = response.body.iter().flatten().flatten().copied().collect();
            self.recorder.record_damage(&request.key, garbled.into());
        }
        if let Some(delay) = repetition {
            tokio::spawn(async move {
                sleep(delay).await;
                self.repeat(&request);
            });
        }
        response
    }

    fn draw_delivery(&self, request: &Request) -> Delivery {
        let has_faults = self.recorder.has_faults();
        let mut state = self.state();
        let State { rng, health, half_removed, .. } = &mut *state;
        let mut delivery = health.draw(request, rng);
        let is_within_removal = match (&request.operation, Key::parse(&request.key)) {
            (Operation::Delete, Key::Snapshot(name)) | (Operation::Put(_), Key::Note(name)) => {
                half_removed.contains(&name)
            }
            _ => false,
        };
        if has_faults && is_within_removal && rng.random_bool(INTERRUPTIONS) {
            delivery.fault = Some(Fault::RequestLost);
        }
        delivery
    }
}
