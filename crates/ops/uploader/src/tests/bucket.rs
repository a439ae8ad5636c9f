//! The real store over a bucket in memory, with the faults that a test switches on and a record of its requests.

use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backup::history::ChangeName;
use backup::stores::{Store, StoreError, StoreLocation};
use backup::{Name, Note};
use bytes::Bytes;
use futures::future::BoxFuture;
use locks::Mutex;
use storage::sim::{self, Connection, MemoryBucket, Operation, Request, Response};
use tokio::time::{Instant, sleep};

/// A fault that lasts until [`MemoryStore::heal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Begin,
    /// The start of an upload panics.
    Panic,
    /// Writes fail from the second part on.
    Write,
    /// The write of the second part hangs.
    Hang,
    /// The write of the second part takes ten minutes.
    SlowWrite,
    Publish,
    /// Publishing succeeds but returns an error.
    LostAnswer,
    /// Publishing takes a minute.
    SlowPublish,
    /// Snapshots and change objects are corrupt when they are read.
    Corrupt,
    /// Change objects are corrupt when they are read.
    CorruptChanges,
    /// The store returns a different snapshot.
    Another,
    /// Snapshots and change objects are truncated without an error.
    Short,
    /// Snapshots and change objects can't be read.
    Read,
    /// Reading them fails with an error in the middle.
    BreakOff,
    List,
    Remove,
    /// The oldest snapshot can't be removed.
    Hold,
    /// Small objects, such as notes, can't be written.
    Note,
    NoteRead,
    /// Owner records are listed but can't be read, as after a lifecycle rule has archived them.
    RecordRead,
    /// The credentials don't permit listing.
    ListDenied,
    /// The credentials don't permit reading.
    ReadDenied,
    /// The credentials don't permit writing.
    WriteDenied,
    /// The credentials permit nothing in the folder of the heartbeats.
    HeartbeatDenied,
}

/// The connection of all clients to one bucket.
#[derive(Debug)]
struct Switchboard {
    bucket: Arc<MemoryBucket>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    faults: Vec<Fault>,
    /// The content for [`Fault::Another`].
    another: Bytes,
    /// The publication time of each snapshot.
    published: Vec<(Name, Instant)>,
    removed: Vec<Name>,
    requests: usize,
    /// The requests for heartbeats, also those that were refused.
    heartbeat_requests: usize,
    uploads_of_changes: usize,
    listings_of_changes: usize,
}

/// Returns the keys of a bucket that are names of one kind, in the order of the names.
fn names_in<T: std::str::FromStr + Ord>(bucket: &MemoryBucket) -> Vec<T> {
    let mut names: Vec<T> =
        bucket.objects().iter().filter_map(|(key, _)| key.parse().ok()).collect();
    names.sort();
    names
}

fn is_note(key: &str) -> bool {
    key.strip_suffix(".json").is_some_and(|snapshot| snapshot.parse::<Name>().is_ok())
}

fn is_heartbeat(key: &str) -> bool {
    key.starts_with("heartbeats/")
}

impl Switchboard {
    fn has(&self, fault: Fault) -> bool {
        self.state.lock().faults.contains(&fault)
    }

    /// Returns what a fault does to a request; `None` if the request isn't affected, or is only delayed.
    fn effect(&self, fault: Fault, request: &Request) -> Option<sim::Fault> {
        let snapshot = request.key.parse::<Name>().ok();
        let is_changes = request.key.parse::<ChangeName>().is_ok();
        let is_data = is_changes || snapshot.is_some();
        let is_oldest = || snapshot.as_ref() == names_in(&self.bucket).first();
        Some(match (fault, &request.operation) {
            (Fault::Begin, Operation::Begin(_))
            | (Fault::Write, Operation::Write { part: 1.., .. })
            | (Fault::Publish, Operation::Publish { .. })
            | (Fault::List, Operation::List(_))
            | (Fault::Remove, Operation::Delete)
            | (Fault::Note, Operation::Put(_)) => sim::Fault::Refused,
            (Fault::Hold, Operation::Delete) if is_oldest() => sim::Fault::Refused,
            (Fault::Read, Operation::Get) if is_data => sim::Fault::Refused,
            (Fault::NoteRead, Operation::Get) if is_note(&request.key) => sim::Fault::Refused,
            (Fault::RecordRead, Operation::Get) if request.key.starts_with("owner-") => {
                sim::Fault::Refused
            }
            (Fault::LostAnswer, Operation::Publish { .. }) => sim::Fault::ResponseLost,
            (Fault::Corrupt, Operation::Get) if is_data => sim::Fault::FlippedBit,
            (Fault::CorruptChanges, Operation::Get) if is_changes => sim::Fault::FlippedBit,
            (Fault::Short, Operation::Get) if is_data => sim::Fault::Truncated,
            (Fault::BreakOff, Operation::Get) if is_data => sim::Fault::BrokenOff,
            (Fault::ListDenied, Operation::List(_))
            | (Fault::ReadDenied, Operation::Get)
            | (Fault::WriteDenied, Operation::Put(_) | Operation::Begin(_)) => sim::Fault::Denied,
            (Fault::HeartbeatDenied, _) if is_heartbeat(&request.key) => sim::Fault::Denied,
            _ => return None,
        })
    }

    async fn delay(&self, operation: &Operation) {
        match operation {
            Operation::Begin(_) => assert!(!self.has(Fault::Panic), "injected panic"),
            Operation::Write { part: 1.., .. } if self.has(Fault::Hang) => {
                std::future::pending::<()>().await;
            }
            Operation::Write { part: 1, .. } if self.has(Fault::SlowWrite) => {
                sleep(Duration::from_secs(600)).await;
            }
            Operation::Publish { .. } if self.has(Fault::SlowPublish) => {
                sleep(Duration::from_secs(60)).await;
            }
            _ => {}
        }
    }

    /// Records a request that takes effect.
    fn record(&self, request: &Request) {
        let mut state = self.state.lock();
        // A bucket sends a small upload in one request, when it is published.
        if !matches!(request.operation, Operation::Begin(_) | Operation::Write { .. }) {
            state.requests += 1;
        }
        let is_of_changes = request.key.starts_with("changes/");
        match (&request.operation, request.key.parse::<Name>()) {
            (Operation::Publish { .. }, Ok(name)) => state.published.push((name, Instant::now())),
            (Operation::Delete, Ok(name)) => state.removed.push(name),
            (Operation::Publish { .. }, _) if is_of_changes => state.uploads_of_changes += 1,
            (Operation::List(_), _) if is_of_changes => state.listings_of_changes += 1,
            _ => {}
        }
    }
}

impl Connection for Switchboard {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        Box::pin(async move {
            self.delay(&request.operation).await;
            self.state.lock().heartbeat_requests += usize::from(is_heartbeat(&request.key));
            let faults = self.state.lock().faults.clone();
            // The latest fault decides.
            let effect = faults.into_iter().rev().find_map(|fault| self.effect(fault, &request));
            if !matches!(effect, Some(sim::Fault::Refused | sim::Fault::Denied)) {
                self.record(&request);
            }
            let mut response = request.execute(effect)?;
            if self.has(Fault::Another) && request.key.parse::<Name>().is_ok() {
                response.body = vec![Ok(self.state.lock().another.clone())];
            }
            Ok(response)
        })
    }
}

/// A store, and access to its bucket. Clones share both.
#[derive(Debug, Clone)]
pub(crate) struct MemoryStore {
    pub(crate) bucket: Arc<MemoryBucket>,
    switchboard: Arc<Switchboard>,
    store: Arc<Store>,
}

impl Deref for MemoryStore {
    type Target = Store;

    fn deref(&self) -> &Store {
        &self.store
    }
}

impl MemoryStore {
    /// Creates an empty store, whose clock is right.
    pub(crate) fn new(name: &str) -> Self {
        Self::at(name.into())
    }

    pub(crate) fn at(location: StoreLocation) -> Self {
        let began = Instant::now();
        let clock =
            move || SystemTime::UNIX_EPOCH + Duration::from_nanos(super::BEGIN) + began.elapsed();
        let bucket = MemoryBucket::new(location, clock);
        let switchboard =
            Arc::new(Switchboard { bucket: Arc::clone(&bucket), state: Mutex::default() });
        let store = Arc::new(Store::new(bucket.connect(switchboard.clone())));
        Self { bucket, switchboard, store }
    }

    /// Opens it as another process would, with a cache of its own.
    pub(crate) fn open(&self) -> Arc<Store> {
        Arc::new(Store::new(self.bucket.connect(self.switchboard.clone())))
    }

    pub(crate) fn fail(&self, fault: Fault) {
        self.switchboard.state.lock().faults.push(fault);
    }

    pub(crate) fn heal(&self) {
        self.switchboard.state.lock().faults.clear();
    }

    pub(crate) fn has_another(&self, archive: Vec<u8>) {
        self.switchboard.state.lock().another = archive.into();
    }

    /// Adds an empty snapshot.
    pub(crate) fn put(&self, id: u64) {
        self.bucket.insert(&Name { id, encrypted: false }.to_string(), Bytes::new());
    }

    /// Adds an empty change object.
    pub(crate) fn put_changes(&self, name: ChangeName) {
        self.bucket.insert(&name.to_string(), Bytes::new());
    }

    pub(crate) fn truncate(&self, name: Name) {
        self.bucket.insert(&name.to_string(), Bytes::from(self.content(name)).slice(..100));
    }

    /// Flips a bit in the last byte of an object, or flips it back.
    pub(crate) fn flip(&self, key: impl ToString) {
        self.bucket.objects().flip_bit(&key.to_string(), |size| size - 1);
    }

    pub(crate) fn remove_notes(&self) {
        for name in self.names() {
            self.bucket.objects().remove(&format!("{name}.json"));
        }
    }

    /// Returns the names of the snapshots, oldest first.
    pub(crate) fn names(&self) -> Vec<Name> {
        names_in(&self.bucket)
    }

    pub(crate) fn changes(&self) -> Vec<ChangeName> {
        names_in(&self.bucket)
    }

    /// Returns the bytes of an object.
    pub(crate) fn content(&self, key: impl ToString) -> Vec<u8> {
        self.bucket.objects().get(&key.to_string()).unwrap().content.to_vec()
    }

    pub(crate) fn note(&self, name: Name) -> Option<Note> {
        let object = self.bucket.objects().get(&format!("{name}.json")).cloned()?;
        Some(Note::decode(&object.content).unwrap())
    }

    pub(crate) fn published(&self) -> Vec<(Name, Instant)> {
        self.switchboard.state.lock().published.clone()
    }

    pub(crate) fn removed(&self) -> Vec<Name> {
        self.switchboard.state.lock().removed.clone()
    }

    /// Returns the number of requests since the last call.
    pub(crate) fn take_requests(&self) -> usize {
        std::mem::take(&mut self.switchboard.state.lock().requests)
    }

    pub(crate) fn take_heartbeat_requests(&self) -> usize {
        std::mem::take(&mut self.switchboard.state.lock().heartbeat_requests)
    }

    pub(crate) fn uploads_of_changes(&self) -> usize {
        self.switchboard.state.lock().uploads_of_changes
    }

    pub(crate) fn listings_of_changes(&self) -> usize {
        self.switchboard.state.lock().listings_of_changes
    }

    /// Returns the number of uploads in progress.
    pub(crate) fn unfinished(&self) -> usize {
        self.bucket.open_uploads()
    }
}
