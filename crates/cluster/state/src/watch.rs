//! Watches of blocking queries: what requests have read, what commands have changed, and the registry that matches them.
//!
//! The cost of waking depends on the length of the changed key, not on the number of other watches.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::iter::Flatten;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};
use std::{fmt, vec};

use locks::{Mutex, MutexGuard};
use model::{KvEntry, Text};

use crate::changes::{ChangeKey, ChangeKind};
use crate::state::State;
use crate::tables::Table;
use crate::view::View;

/// An object that can be watched and changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Topic {
    /// A key, whether it exists or not.
    Key(Text),
    /// All keys with a prefix.
    Prefix(Text),
    /// Any other object.
    Subject(ChangeKey),
}

/// The set of objects that a request has read, to subscribe to their changes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct WatchSet {
    on: bool,
    topics: Vec<Topic>,
}

impl WatchSet {
    /// Creates a set that records nothing, for requests that don't block.
    pub fn disabled() -> Self {
        Self::default()
    }

    /// Creates an empty set that records what is read.
    pub fn enabled() -> Self {
        Self { on: true, topics: Vec::new() }
    }

    /// Removes all objects, to reuse the set.
    pub fn clear(&mut self) {
        self.topics.clear();
    }

    pub(crate) fn key(&mut self, key: &Text) {
        if self.on {
            self.topics.push(Topic::Key(key.clone()));
        }
    }

    pub(crate) fn prefix(&mut self, prefix: &Text) {
        if self.on {
            self.topics.push(Topic::Prefix(prefix.clone()));
        }
    }

    pub(crate) fn subject(&mut self, subject: &ChangeKey) {
        if self.on {
            self.topics.push(Topic::Subject(subject.clone()));
        }
    }

    pub(crate) fn table(&mut self, table: Table) {
        if self.on {
            self.topics.push(Topic::Subject(ChangeKey::table(table)));
        }
    }
}

impl ChangeKey {
    fn table(table: Table) -> Self {
        Self::new(ChangeKind::Table, &[table as u8])
    }
}

/// The most changes that are matched against the waiters one by one. Only partial restores and the like have more.
const EXACT_CHANGES_MAX: usize = 8192;

/// The changes of a batch of log entries.
#[derive(Debug, Default)]
pub(crate) struct ChangeSet {
    /// Entries that were written or deleted.
    entries: Vec<KvEntry>,
    /// Prefixes whose keys were deleted.
    trees: Vec<Text>,
    subjects: Vec<ChangeKey>,
    /// The lower-case names of changed nodes, which affect the health of all their services.
    nodes: BTreeSet<Text>,
    tables: [bool; Table::ALL.len()],
    everything: bool,
}

impl ChangeSet {
    pub(crate) fn entry(&mut self, entry: KvEntry) {
        self.entries.push(entry);
        self.coarsen();
    }

    pub(crate) fn tree(&mut self, prefix: Text) {
        self.trees.push(prefix);
    }

    pub(crate) fn subject(&mut self, subject: ChangeKey) {
        self.subjects.push(subject);
        self.coarsen();
    }

    pub(crate) fn node(&mut self, lower: Text) {
        self.nodes.insert(lower);
        self.coarsen();
    }

    pub(crate) fn table(&mut self, table: Table) {
        self.tables[table as usize] = true;
    }

    /// Returns the number of recorded entries, to roll back a failed transaction.
    pub(crate) fn mark(&self) -> usize {
        self.entries.len()
    }

    /// Removes the entries recorded since the mark. Recorded prefixes stay, which at worst causes a spurious wakeup.
    pub(crate) fn truncate_entries(&mut self, mark: usize) {
        self.entries.truncate(mark);
    }

    pub(crate) fn mark_everything(&mut self) {
        self.everything = true;
    }

    /// Replaces a very large set by "everything", which bounds its memory and keeps publishing short. Queries whose
    /// response is unchanged wake, compare their index and continue to wait.
    fn coarsen(&mut self) {
        if self.entries.len() + self.subjects.len() + self.nodes.len() > EXACT_CHANGES_MAX {
            *self = Self { everything: true, ..Self::default() };
        }
    }

    /// Adds the changes of another set.
    pub(crate) fn merge(&mut self, other: Self) {
        let Self { entries, trees, subjects, nodes, tables, everything } = other;
        self.entries.extend(entries);
        self.trees.extend(trees);
        self.subjects.extend(subjects);
        self.nodes.extend(nodes);
        for (known, changed) in self.tables.iter_mut().zip(tables) {
            *known |= changed;
        }
        self.everything |= everything;
        self.coarsen();
    }
}

/// A blocked request. It fires once.
#[derive(Debug, Default)]
struct Waiter {
    fired: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

impl Waiter {
    fn fire(&self) {
        // This sets the flag before it takes the waker, and `poll` stores its waker before it reads the flag. So at least one of the two sees the other's write.
        self.fired.store(true, Ordering::SeqCst);
        if let Some(waker) = lock(&self.waker).take() {
            waker.wake();
        }
    }
}

/// Locks a mutex and ignores poisoning: the guarded data is consistent after every statement.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// The waiters for one object, in the order of their registration.
type Waiters = BTreeMap<u64, Arc<Waiter>>;

/// The registry of all waiters.
#[derive(Default)]
pub(crate) struct Registry(Mutex<WaitersByTopic>);

#[derive(Default)]
struct WaitersByTopic {
    next_id: u64,
    /// The number of the newest version whose changes have removed their waiters.
    version: u64,
    keys: BTreeMap<Text, Waiters>,
    prefixes: BTreeMap<Text, Waiters>,
    subjects: BTreeMap<ChangeKey, Waiters>,
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Registry")
    }
}

impl Registry {
    /// Registers a waiter for the objects in `watch`.
    ///
    /// Afterwards the caller compares versions and calls [`Subscription::fire`] if its view is outdated. In this order no change is missed.
    pub(crate) fn subscribe(self: &Arc<Self>, watch: &WatchSet) -> Subscription {
        let waiter = Arc::new(Waiter::default());
        let mut waiting = lock(&self.0);
        let id = waiting.next_id;
        waiting.next_id += 1;
        for topic in &watch.topics {
            waiting.slot(topic).insert(id, Arc::clone(&waiter));
        }
        drop(waiting);
        Subscription {
            registry: Arc::clone(self),
            id,
            waiter,
            topics: watch.topics.as_slice().into(),
        }
    }

    /// Removes and returns the waiters for changed objects. `view` is the version that has just become visible.
    pub(crate) fn take_affected(&self, changed: &mut ChangeSet, view: &View) -> Wakeups {
        let changed = std::mem::take(changed);
        let mut woken = Vec::new();
        let mut waiting = lock(&self.0);
        waiting.collect(&changed, view.state(), &mut woken);
        waiting.version = view.version();
        Wakeups(woken.into_iter().flatten())
    }
}

/// The blocking queries that a new version concerns. Dropping it wakes all that are left.
#[derive(Debug)]
pub struct Wakeups(Flatten<vec::IntoIter<Waiters>>);

impl Wakeups {
    /// Wakes the next `count` queries, and returns whether there may be more.
    pub fn wake(&mut self, count: usize) -> bool {
        let mut woken = 0;
        for (_, waiter) in self.0.by_ref().take(count) {
            waiter.fire();
            woken += 1;
        }
        woken == count
    }
}

impl Drop for Wakeups {
    fn drop(&mut self) {
        self.wake(usize::MAX);
    }
}

impl WaitersByTopic {
    fn slot(&mut self, topic: &Topic) -> &mut Waiters {
        match topic {
            Topic::Key(key) => self.keys.entry(key.clone()).or_default(),
            Topic::Prefix(prefix) => self.prefixes.entry(prefix.clone()).or_default(),
            Topic::Subject(subject) => self.subjects.entry(subject.clone()).or_default(),
        }
    }

    /// Removes the waiters for changed objects and adds them to `woken`.
    fn collect(&mut self, changed: &ChangeSet, state: &State, woken: &mut Vec<Waiters>) {
        if changed.everything {
            woken.extend(std::mem::take(&mut self.keys).into_values());
            woken.extend(std::mem::take(&mut self.prefixes).into_values());
            woken.extend(std::mem::take(&mut self.subjects).into_values());
            return;
        }
        for entry in &changed.entries {
            if self.keys.is_empty() && self.prefixes.is_empty() {
                break;
            }
            woken.extend(self.keys.remove(entry.key()));
            remove_prefixes_of(&mut self.prefixes, entry.key(), woken);
        }
        for tree in &changed.trees {
            remove_with_prefix(&mut self.keys, tree, woken);
            remove_with_prefix(&mut self.prefixes, tree, woken);
            remove_prefixes_of(&mut self.prefixes, tree, woken);
        }
        if self.subjects.is_empty() {
            return;
        }
        for table in Table::ALL {
            if changed.tables[table as usize] {
                woken.extend(self.subjects.remove(&ChangeKey::table(table)));
            }
        }
        for subject in &changed.subjects {
            woken.extend(self.subjects.remove(subject));
        }
        for node in &changed.nodes {
            for (_, service) in state.catalog.services_of(node) {
                let health = ChangeKey::new(ChangeKind::Health, &service.name.to_lowercase());
                woken.extend(self.subjects.remove(&health));
            }
        }
    }
}

/// Removes the waiters for all prefixes of a key, including the key itself.
fn remove_prefixes_of(map: &mut BTreeMap<Text, Waiters>, key: &[u8], woken: &mut Vec<Waiters>) {
    use std::ops::Bound::{Included, Unbounded};
    let mut end = key;
    // Each step looks up the greatest name up to `end`. Any other prefix of the key is at most as long as what the two share.
    while let Some((name, _)) = map.range::<[u8], _>((Unbounded, Included(end))).next_back() {
        let name = name.clone();
        let shared = name.iter().zip(key).take_while(|(left, right)| left == right).count();
        if shared == name.len() {
            woken.extend(map.remove(&*name));
            if shared == 0 {
                return;
            }
            end = &key[..shared - 1];
        } else {
            end = &key[..shared];
        }
    }
}

/// Removes the waiters for all names with this prefix.
fn remove_with_prefix(map: &mut BTreeMap<Text, Waiters>, prefix: &[u8], woken: &mut Vec<Waiters>) {
    use std::ops::Bound::{Included, Unbounded};
    let under: Vec<Text> = map
        .range::<[u8], _>((Included(prefix), Unbounded))
        .take_while(|(name, _)| name.starts_with(prefix))
        .map(|(name, _)| name.clone())
        .collect();
    for name in under {
        woken.extend(map.remove(&*name));
    }
}

/// A subscription to changes of what a request has read. It fires once; dropping it unsubscribes.
///
/// It may fire although the response is unchanged. So the caller repeats the request and compares indexes.
pub struct Subscription {
    registry: Arc<Registry>,
    id: u64,
    waiter: Arc<Waiter>,
    topics: Box<[Topic]>,
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("topics", &self.topics).finish_non_exhaustive()
    }
}

impl Subscription {
    /// Waits until something that the request has read changes, or until the whole state is replaced.
    ///
    /// The future can be dropped and created again without missing a change.
    pub async fn changed(&mut self) {
        poll_fn(|context| {
            let mut waker = lock(&self.waiter.waker);
            match &mut *waker {
                Some(known) => known.clone_from(context.waker()),
                None => *waker = Some(context.waker().clone()),
            }
            drop(waker);
            if self.has_changed() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Returns whether [`Subscription::changed`] would complete at once.
    pub fn has_changed(&self) -> bool {
        self.waiter.fired.load(Ordering::SeqCst)
    }

    /// Returns whether it is certain that nothing has changed up to this view. Waking lags behind, so that can't tell.
    pub fn is_unchanged_in(&self, view: &View) -> bool {
        let waiting = lock(&self.registry.0);
        let is_registered = |topic: &Topic| {
            let waiters = match topic {
                Topic::Key(key) => waiting.keys.get(key),
                Topic::Prefix(prefix) => waiting.prefixes.get(prefix),
                Topic::Subject(subject) => waiting.subjects.get(subject),
            };
            waiters.is_some_and(|waiters| waiters.contains_key(&self.id))
        };
        view.version() <= waiting.version
            && !self.has_changed()
            && self.topics.iter().all(is_registered)
    }

    pub(crate) fn fire(&self) {
        self.waiter.fire();
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut waiting = lock(&self.registry.0);
        for topic in &self.topics {
            // A woken waiter is no longer registered, but others may be by now.
            match topic {
                Topic::Key(key) => remove_waiter(&mut waiting.keys, key, self.id),
                Topic::Prefix(prefix) => remove_waiter(&mut waiting.prefixes, prefix, self.id),
                Topic::Subject(subject) => remove_waiter(&mut waiting.subjects, subject, self.id),
            }
        }
    }
}

fn remove_waiter<K: Ord>(map: &mut BTreeMap<K, Waiters>, name: &K, id: u64) {
    if let Some(waiters) = map.get_mut(name) {
        waiters.remove(&id);
        if waiters.is_empty() {
            map.remove(name);
        }
    }
}
