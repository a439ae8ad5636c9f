//! A simulated object store that can be slow, refuse or deny calls, hang, lose responses, fill up or
//! truncate reads.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use backup::history::ChangeName;
use backup::sim::{Object, Objects};
use backup::stores::{Content, Inventory, Store, StoreError, StoredChanges, Upload};
use backup::{Name, RecordName};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use locks::{Mutex, MutexGuard};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::process::Process;
use super::recorder::{Call, Recorder};
use crate::history::Moment;
use crate::history::backups::EventKind;

/// The fault mode of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// No fault.
    Good,
    /// Calls take up to this many milliseconds.
    Slow(u64),
    /// All calls fail.
    Refuses,
    /// Calls block until the store recovers.
    Hangs,
    /// Some calls fail, some of them after taking effect.
    Flaky,
    /// Uploads fail beyond this many bytes.
    Full(usize),
    /// Reads return truncated content.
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

/// Chunk size of downloads, in bytes.
const CHUNK_BYTES: usize = 4096;

/// A simulated snapshot store.
pub(crate) struct SimStore {
    number: usize,
    state: Mutex<State>,
    recovered: Notify,
    recorder: Recorder,
}

struct State {
    rng: ChaCha8Rng,
    health: Health,
    objects: Objects,
    /// Snapshots published since the last `take_fresh`.
    fresh: Vec<(Name, Bytes)>,
    removals: Vec<Removal>,
    base_removals: Vec<BaseRemoval>,
}

/// The removal of a snapshot, and what the store had before.
pub(crate) struct BaseRemoval {
    pub(crate) name: Name,
    pub(crate) before: Objects,
}

/// The removal of a change object, and what the store had afterwards.
pub(crate) struct Removal {
    pub(crate) name: ChangeName,
    pub(crate) left: Vec<ChangeName>,
    pub(crate) notes: Vec<Bytes>,
}

fn object(content: Bytes, now: Moment) -> Object {
    Object { content, modified_at: SystemTime::UNIX_EPOCH + EPOCH + Duration::from_nanos(now) }
}

/// The outcome of a call.
enum Outcome {
    Done,
    /// The call fails and has no effect.
    Refused,
    /// The call takes effect, but the caller gets an error.
    Unanswered,
}

impl SimStore {
    pub(crate) fn new(number: usize, rng: ChaCha8Rng, recorder: Recorder) -> Self {
        Self {
            number,
            state: Mutex::new(State {
                rng,
                health: Health::Good,
                objects: Objects::default(),
                fresh: Vec::new(),
                removals: Vec::new(),
                base_removals: Vec::new(),
            }),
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

    /// The newest snapshot.
    pub(super) fn newest(&self) -> Option<Bytes> {
        let state = self.state();
        let (_, object) = state.objects.snapshots.last_key_value()?;
        Some(object.content.clone())
    }

    pub(crate) fn snapshot_count(&self) -> usize {
        self.state().objects.snapshots.len()
    }

    /// Takes the snapshots published since the previous call.
    pub(super) fn take_fresh(&self) -> Vec<(Name, Bytes)> {
        std::mem::take(&mut self.state().fresh)
    }

    /// Takes the removals of change objects since the previous call.
    pub(crate) fn take_removals(&self) -> Vec<Removal> {
        std::mem::take(&mut self.state().removals)
    }

    /// Takes the removals of snapshots since the previous call.
    pub(crate) fn take_base_removals(&self) -> Vec<BaseRemoval> {
        std::mem::take(&mut self.state().base_removals)
    }

    /// Returns the time since 1970 by the store's clock, which is right.
    pub(crate) fn now(&self) -> Duration {
        EPOCH + Duration::from_nanos(self.recorder.now())
    }

    /// Returns a handle for an operator, or for another cluster.
    pub(crate) fn open_outside(self: &Arc<Self>) -> Arc<dyn Store> {
        self.open(&Process::new(0, 0))
    }

    /// Returns a store without faults that has what this one has at the moment.
    pub(crate) fn copy(&self) -> Arc<dyn Store> {
        let (rng, objects) = {
            let state = self.state();
            (state.rng.clone(), state.objects.clone())
        };
        let copy = Arc::new(Self::new(self.number, rng, self.recorder.clone()));
        copy.state().objects = objects;
        copy.open_outside()
    }

    /// Returns a process's handle to the store.
    pub(super) fn open(self: &Arc<Self>, process: &Process) -> Arc<dyn Store> {
        Arc::new(StoreHandle { store: Arc::clone(self), process: process.clone() })
    }

    /// Draws the outcome of a call and waits for its latency.
    async fn draw_outcome(&self) -> Outcome {
        loop {
            let recovered = self.recovered.notified();
            let health = self.state().health;
            if health != Health::Hangs {
                break;
            }
            recovered.await;
        }
        let (delay, outcome) = {
            let mut guard = self.state();
            let State { rng, health, .. } = &mut *guard;
            let longest = if let Health::Slow(longest) = health { *longest } else { 20 };
            let outcome = match health {
                Health::Refuses => Outcome::Refused,
                Health::Flaky => match rng.random_range(0..6) {
                    0 => Outcome::Refused,
                    1 => Outcome::Unanswered,
                    _ => Outcome::Done,
                },
                Health::Good
                | Health::Slow(_)
                | Health::Hangs
                | Health::Full(_)
                | Health::Denies(_)
                | Health::Truncates => Outcome::Done,
            };
            (rng.random_range(1..=longest), outcome)
        };
        sleep(Duration::from_millis(delay)).await;
        outcome
    }

    fn failed(&self, what: &str) -> StoreError {
        StoreError::Failed {
            what: format!("cannot {what} store {}", self.number),
            why: "connection lost".to_owned(),
        }
    }

    /// Executes a call. It completes even if the caller stops waiting.
    async fn execute<T: Send + 'static>(
        self: &Arc<Self>,
        what: &'static str,
        act: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = Arc::clone(self);
        let task = tokio::spawn(async move {
            match store.draw_outcome().await {
                Outcome::Refused => None,
                Outcome::Done => Some(act(&store)),
                Outcome::Unanswered => {
                    act(&store);
                    None
                }
            }
        });
        let done = task.await.unwrap_or_else(|_| None);
        done.ok_or_else(|| self.failed(what))
    }
}

/// One process's handle to the store.
#[derive(Clone)]
struct StoreHandle {
    store: Arc<SimStore>,
    process: Process,
}

impl fmt::Debug for StoreHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "store {}", self.store.number)
    }
}

impl StoreHandle {
    /// Makes a call if the credentials permit it.
    fn with<'a, T: Send + 'a>(
        &'a self,
        access: Access,
        call: impl Future<Output = Result<T, StoreError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, StoreError>> {
        Box::pin(async move {
            if self.store.state().health != Health::Denies(access) {
                return call.await;
            }
            self.call("reach", |_| ()).await?;
            let action = format!("no {access:?} in {self:?}");
            Err(StoreError::AccessDenied { action, reason: "access denied".to_owned() })
        })
    }

    /// Makes a call without recording it.
    async fn call<T: Send + 'static>(
        &self,
        what: &'static str,
        act: impl FnOnce(&SimStore) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        self.process.wait_until_resumed().await;
        let done = self.store.execute(what, act).await;
        self.process.wait_until_resumed().await;
        done
    }

    async fn begin(&self, target: Target) -> Result<Box<dyn Upload>, StoreError> {
        self.call("write to", |_| ()).await?;
        Ok(Box::new(SimUpload {
            handle: self.clone(),
            target,
            content: BytesMut::new(),
            uploaded: self.store.recorder.now(),
        }))
    }

    async fn read(
        &self,
        name: String,
        find: impl FnOnce(&State) -> Option<&Object> + Send + 'static,
    ) -> Result<Content, StoreError> {
        let found = self.call("read from", move |store| {
            let state = store.state();
            let content = find(&state)?.content.clone();
            let truncates = state.health == Health::Truncates;
            Some(if truncates { content.slice(..content.len() / 2) } else { content })
        });
        let content = found.await?.ok_or(StoreError::NotFound(name))?;
        let process = self.process.clone();
        let chunks = futures::stream::unfold(content, move |mut rest| {
            let process = process.clone();
            async move {
                process.wait_until_resumed().await;
                if rest.is_empty() {
                    return None;
                }
                let chunk = rest.split_to(rest.len().min(CHUNK_BYTES));
                Some((Ok(chunk), rest))
            }
        });
        Ok(chunks.boxed())
    }

    /// Makes a call and records it in the history.
    async fn recorded_call<T: Send + 'static>(
        &self,
        verb: &'static str,
        kind: EventKind,
        act: impl FnOnce(&SimStore, Call) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        self.process.wait_until_resumed().await;
        let recorder = &self.store.recorder;
        let call = recorder.begin_call(&self.process, kind);
        let done = self.store.execute(verb, move |store| act(store, call)).await;
        self.process.wait_until_resumed().await;
        if done.is_ok() {
            recorder.end_call(&self.process, call);
        }
        done
    }
}

impl Store for StoreHandle {
    fn describe(&self) -> backup::stores::StoreLocation {
        format!("{self:?}").into()
    }

    fn inventory(&self) -> BoxFuture<'_, Result<Inventory, StoreError>> {
        let kind = EventKind::Lists { store: self.store.number, names: Vec::new() };
        let list = self.recorded_call("list", kind, |store, call| {
            let all = store.state().objects.inventory();
            store.recorder.update_call(call, |kind| {
                if let EventKind::Lists { names, .. } = kind {
                    *names = all.snapshots.iter().map(|stored| stored.name).collect();
                }
            });
            all
        });
        self.with(Access::List, list)
    }

    fn append_record(
        &self,
        name: RecordName,
        record: Bytes,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.call("write a record to", move |store| {
            store.state().objects.append_record(name, record)
        })
        .boxed()
    }

    fn read_record(&self, name: RecordName) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        let read =
            self.call("read a record from", move |store| store.state().objects.read_record(name));
        self.with(Access::Read, async { read.await? })
    }

    fn begin_upload(&self, name: Name) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        self.store.recorder.begin_call(&self.process, EventKind::Begins(name));
        self.begin(Target::Snapshot(name)).boxed()
    }

    fn get(&self, name: Name) -> BoxFuture<'_, Result<Content, StoreError>> {
        self.with(
            Access::Read,
            self.read(name.to_string(), move |state| state.objects.snapshots.get(&name)),
        )
    }

    fn write_note(&self, name: Name, note: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        self.call("write a note to", move |store| {
            let mut state = store.state();
            if state.objects.snapshots.contains_key(&name) {
                state.objects.notes.insert(name, note);
            }
        })
        .boxed()
    }

    fn read_note(&self, name: Name) -> BoxFuture<'_, Result<Option<Bytes>, StoreError>> {
        let read = self
            .call("read a note from", move |store| store.state().objects.notes.get(&name).cloned());
        self.with(Access::Read, read)
    }

    fn remove(&self, name: Name) -> BoxFuture<'_, Result<(), StoreError>> {
        let kind = EventKind::Removes { store: self.store.number, name, gone: None };
        let remove = self.recorded_call("remove from", kind, move |store, call| {
            let mut state = store.state();
            let before = state.objects.clone();
            state.base_removals.push(BaseRemoval { name, before });
            state.objects.remove(name);
            drop(state);
            let now = store.recorder.now();
            store.recorder.update_call(call, |kind| {
                if let EventKind::Removes { gone, .. } = kind {
                    *gone = Some(now);
                }
            });
        });
        self.with(Access::Remove, remove)
    }

    fn list_changes_after(
        &self,
        after: Option<ChangeName>,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<StoredChanges>, StoreError>> {
        let list = move |store: &SimStore| store.state().objects.list_changes(after, limit);
        self.with(Access::List, self.call("list the changes of", list))
    }

    fn begin_changes(
        &self,
        name: ChangeName,
    ) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        self.begin(Target::Changes(name)).boxed()
    }

    fn get_changes(&self, name: ChangeName) -> BoxFuture<'_, Result<Content, StoreError>> {
        self.with(
            Access::Read,
            self.read(name.to_string(), move |state| state.objects.changes.get(&name)),
        )
    }

    fn remove_changes(&self, name: ChangeName) -> BoxFuture<'_, Result<(), StoreError>> {
        let remove = self.call("remove changes from", move |store| {
            let mut state = store.state();
            if state.objects.changes.remove(&name).is_some() {
                let left = state.objects.changes.keys().copied().collect();
                let notes = state.objects.notes.values().cloned().collect();
                state.removals.push(Removal { name, left, notes });
            }
        });
        self.with(Access::Remove, remove)
    }
}

/// What an upload becomes.
#[derive(Debug)]
enum Target {
    Snapshot(Name),
    Changes(ChangeName),
}

/// An object that is being written.
#[derive(Debug)]
struct SimUpload {
    handle: StoreHandle,
    target: Target,
    content: BytesMut,
    /// When the store accepted the latest chunk.
    uploaded: Moment,
}

impl Upload for SimUpload {
    fn write(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            self.handle.call("write to", |_| ()).await?;
            self.content.extend_from_slice(&bytes);
            self.uploaded = self.handle.store.recorder.now();
            let health = self.handle.store.state().health;
            match health {
                Health::Full(room) if self.content.len() > room => Err(StoreError::Failed {
                    what: format!("cannot write to store {}", self.handle.store.number),
                    why: "no space left on device".to_owned(),
                }),
                Health::Good
                | Health::Slow(_)
                | Health::Refuses
                | Health::Hangs
                | Health::Flaky
                | Health::Full(_)
                | Health::Denies(_)
                | Health::Truncates => Ok(()),
            }
        }
        .boxed()
    }

    fn publish(self: Box<Self>) -> BoxFuture<'static, Result<(), StoreError>> {
        async move {
            let Self { handle, target, content, uploaded } = *self;
            let content = content.freeze();
            let name = match target {
                Target::Snapshot(name) => name,
                Target::Changes(name) => {
                    let publish = handle.call("publish changes in", move |store| {
                        let object = object(content, store.recorder.now());
                        store.state().objects.changes.insert(name, object);
                    });
                    return publish.await;
                }
            };
            let kind =
                EventKind::Publishes { store: handle.store.number, name, uploaded, visible: None };
            let publish = handle.recorded_call("publish in", kind, move |store, call| {
                let now = store.recorder.now();
                let object = object(content.clone(), now);
                let mut state = store.state();
                state.objects.snapshots.insert(name, object);
                state.fresh.push((name, content));
                drop(state);
                store.recorder.update_call(call, |kind| {
                    if let EventKind::Publishes { visible, .. } = kind {
                        *visible = Some(now);
                    }
                });
            });
            publish.await
        }
        .boxed()
    }

    fn abort(self: Box<Self>) -> BoxFuture<'static, ()> {
        async move {
            let _ = self.handle.call("abort an upload to", |_| ()).await;
        }
        .boxed()
    }
}
