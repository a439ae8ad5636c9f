//! The bucket of a simulated store: it draws the fault of each request, and records the requests for the checkers.
//!
//! The snapshot agents run the real [`Store`] above it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backup::Name;
use backup::history::ChangeName;
use backup::stores::{Store, StoreError};
use bytes::Bytes;
use futures::future::BoxFuture;
use locks::{Mutex, MutexGuard};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use storage::KeyKind;
use storage::sim::{Connection, Fault, MemoryBucket, Objects, Operation, Request, Response};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::keys::{Key, note_key};
use super::process::Process;
use super::recorder::{Call, Recorder};
use crate::history::Moment;
use crate::history::backups::EventKind;

/// The fault mode of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// No fault.
    Good,
    /// Requests take up to this many milliseconds.
    Slow(u64),
    /// All requests fail.
    Refuses,
    /// Requests block until the store recovers.
    Hangs,
    /// Some requests fail, some of them after taking effect.
    Flaky,
    /// Uploads fail beyond this many bytes.
    Full(usize),
    /// Snapshots and change objects are truncated when they are read.
    Truncates,
    /// The credentials lack one permission.
    Denies(Access),
}

/// A permission that credentials may lack while uploads go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    List,
    Read,
    Remove,
}

/// The Unix time at which a run starts, on an accurate clock.
pub(super) const EPOCH: Duration = Duration::from_secs(1_700_000_000);

/// The longest time that a healthy store takes for a request, in milliseconds.
const LATENCY_MAX_MS: u64 = 20;

/// A simulated store.
pub(crate) struct SimStore {
    number: usize,
    bucket: Arc<MemoryBucket>,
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
}

/// A removal after which a base or a change object can no longer be used.
pub(crate) struct Removal {
    pub(crate) removed: Removed,
    /// What the store had before.
    pub(crate) before: Objects,
}

/// What a removal takes away.
pub(crate) enum Removed {
    /// A snapshot, or its note.
    Base(Name),
    Changes(ChangeName),
}

fn new_bucket(number: usize, recorder: &Recorder) -> Arc<MemoryBucket> {
    let recorder = recorder.clone();
    let clock = move || SystemTime::UNIX_EPOCH + EPOCH + Duration::from_nanos(recorder.now());
    MemoryBucket::new(format!("store {number}").as_str().into(), clock)
}

impl SimStore {
    pub(crate) fn new(number: usize, rng: ChaCha8Rng, recorder: Recorder) -> Self {
        let state = State { rng, health: Health::Good, fresh: Vec::new(), removals: Vec::new() };
        Self {
            number,
            bucket: new_bucket(number, &recorder),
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

    /// Opens it for a process.
    pub(super) fn open(self: &Arc<Self>, process: &Process) -> Arc<Store> {
        let connection = ProcessConnection {
            store: Arc::clone(self),
            process: process.clone(),
            uploaded: Mutex::default(),
            removals: Mutex::default(),
        };
        Arc::new(Store::new(self.bucket.connect(Arc::new(connection))))
    }

    /// Lets a request travel to the bucket, and returns its response.
    async fn serve(&self, request: &Request, call: Call) -> Result<Response, StoreError> {
        loop {
            let recovered = self.recovered.notified();
            if self.state().health != Health::Hangs {
                break;
            }
            recovered.await;
        }
        let (latency, fault) = self.state().draw(request);
        sleep(latency).await;
        if !matches!(fault, Some(Fault::Refused | Fault::Denied | Fault::RequestLost)) {
            self.observe(request, call);
        }
        request.execute(fault)
    }

    /// Records what a request is about to change.
    fn observe(&self, request: &Request, call: Call) {
        let now = self.recorder.now();
        let key = Key::parse(&request.key);
        match (&request.operation, key) {
            (Operation::Publish { kind: KeyKind::New, content }, Key::Snapshot(name)) => {
                self.state().fresh.push((name, content.clone()));
                self.recorder.update_call(call, |kind| {
                    if let EventKind::Publishes { visible, .. } = kind {
                        *visible = Some(now);
                    }
                });
            }
            (Operation::Delete, Key::Snapshot(_)) => {
                self.recorder.update_call(call, |kind| {
                    if let EventKind::Removes { gone, .. } = kind {
                        *gone = Some(now);
                    }
                });
                self.observe_removal(key);
            }
            (Operation::Delete, _) => self.observe_removal(key),
            _ => {}
        }
    }

    fn observe_removal(&self, key: Key) {
        let before = self.bucket.objects().clone();
        let has = |key: String| before.get(&key).is_some();
        let removed = match key {
            Key::Snapshot(name) | Key::Note(name)
                if has(name.to_string()) && has(note_key(name)) =>
            {
                Removed::Base(name)
            }
            Key::Changes(name) if has(name.to_string()) => Removed::Changes(name),
            _ => return,
        };
        self.state().removals.push(Removal { removed, before });
    }
}

impl State {
    /// Draws the latency and the fault of a request.
    fn draw(&mut self, request: &Request) -> (Duration, Option<Fault>) {
        let is_data = matches!(Key::parse(&request.key), Key::Snapshot(_) | Key::Changes(_));
        let fault = match (self.health, &request.operation) {
            (Health::Refuses, _) => Some(Fault::Refused),
            (Health::Flaky, _) => match self.rng.random_range(0..6) {
                0 => Some(Fault::RequestLost),
                1 => Some(Fault::ResponseLost),
                _ => None,
            },
            (Health::Full(room), Operation::Write { end, .. }) if *end > room => {
                Some(Fault::Refused)
            }
            (Health::Truncates, Operation::Get) if is_data => Some(Fault::Truncated),
            (Health::Denies(Access::List), Operation::List(_))
            | (Health::Denies(Access::Read), Operation::Get)
            | (Health::Denies(Access::Remove), Operation::Delete) => Some(Fault::Denied),
            _ => None,
        };
        let longest =
            if let Health::Slow(longest) = self.health { longest } else { LATENCY_MAX_MS };
        (Duration::from_millis(self.rng.random_range(1..=longest)), fault)
    }
}

/// One process's connection to a store.
struct ProcessConnection {
    store: Arc<SimStore>,
    process: Process,
    /// When the store accepted the latest part of each snapshot.
    uploaded: Mutex<BTreeMap<Name, Moment>>,
    /// The removals of snapshots that have begun with the note.
    removals: Mutex<BTreeMap<Name, Call>>,
}

impl fmt::Debug for ProcessConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "store {}", self.store.number)
    }
}

impl ProcessConnection {
    /// Records the start of a request, if the checker needs it.
    fn begin_call(&self, request: &Request) -> Call {
        let store = self.store.number;
        let begin = |kind| self.store.recorder.begin_call(&self.process, kind);
        match (&request.operation, Key::parse(&request.key)) {
            (Operation::List(query), _) if query.folder.is_empty() => {
                begin(EventKind::Lists { store, names: Vec::new() })
            }
            (Operation::Begin(KeyKind::New), Key::Snapshot(name)) => begin(EventKind::Begins(name)),
            (Operation::Publish { kind: KeyKind::New, .. }, Key::Snapshot(name)) => {
                let uploaded = self.uploaded.lock().remove(&name).unwrap_or_default();
                begin(EventKind::Publishes { store, name, uploaded, visible: None })
            }
            (Operation::Delete, Key::Note(name)) => {
                let call = begin(EventKind::Removes { store, name, gone: None });
                self.removals.lock().insert(name, call);
                Call::UNRECORDED
            }
            (Operation::Delete, Key::Snapshot(name)) => {
                let begun = self.removals.lock().remove(&name);
                begun.unwrap_or_else(|| begin(EventKind::Removes { store, name, gone: None }))
            }
            _ => Call::UNRECORDED,
        }
    }

    /// Records the response to a request that has succeeded.
    fn end_call(&self, request: &Request, call: Call, response: &Response) {
        let recorder = &self.store.recorder;
        recorder.update_call(call, |kind| {
            if let EventKind::Lists { names, .. } = kind {
                *names =
                    response.entries.iter().filter_map(|entry| entry.key.parse().ok()).collect();
            }
        });
        recorder.end_call(&self.process, call);
    }
}

impl Connection for ProcessConnection {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        Box::pin(async move {
            self.process.wait_until_resumed().await;
            let call = self.begin_call(&request);
            let store = Arc::clone(&self.store);
            let sent = request.clone();
            // A request takes effect even if its caller stops waiting.
            let served = tokio::spawn(async move { store.serve(&sent, call).await });
            let response = served.await.expect("no upload reuses the name of a snapshot");
            self.process.wait_until_resumed().await;
            let response = response?;
            if let (Operation::Write { .. }, Key::Snapshot(name)) =
                (&request.operation, Key::parse(&request.key))
            {
                let now = self.store.recorder.now();
                self.uploaded.lock().insert(name, now);
            }
            self.end_call(&request, call, &response);
            Ok(response)
        })
    }
}
