//! An agent's subscriptions: one for each distinct list, token, datacenter and consistency mode.
//!
//! A subscription keeps a list, and its task (`driver`) asks the servers only for changes. All reads of that list (`reader`) share
//! its `state` and its requests. Subscriptions that get the same rows have one list (`sharing`). A read for which there is no
//! subscription goes to the servers as it is.

mod driver;
mod following;
mod reader;
mod sharing;
mod state;

use std::any::Any;
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use locks::{Mutex, MutexGuard};
use model::subscription::{ListQuery, Rows};
use model::{Error, ReadResponse, Text};
use tokio::task::AbortHandle;
use tokio::time::Instant;

pub(crate) use self::following::{Followed, Following};
use self::reader::Reader;
use self::sharing::SharedLists;
use self::state::Subscription;
use crate::copies::{Copies, WeakCopies};
use crate::{Backend, Consistency, Meta, ReadOptions};

/// The most subscriptions of an agent.
const COUNT_MAX: usize = 4096;

/// The most bytes of encoded rows in all of them.
const BYTES_MAX: usize = 64 << 20;

/// A read that doesn't wait subscribes if it is the second one within this time.
const REPEAT_WINDOW: Duration = Duration::from_secs(10);

/// The number of such first reads that are remembered.
const RECENT_READS: usize = 1024;

/// What a read accepts from the agent's own copy, as in the header `Cache-Control`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CacheControl {
    /// The age from which the servers are asked first; without one, any age is accepted.
    pub max_age: Option<Duration>,
    /// The age up to which the copy is accepted if they fail.
    pub stale_if_error: Duration,
}

impl CacheControl {
    /// Returns the age from which no copy is accepted, whatever the servers do.
    pub fn age_max(self) -> Option<Duration> {
        self.max_age.map(|max_age| max_age.max(self.stale_if_error))
    }
}

/// The rows of a list, which all its readers share.
#[derive(Debug)]
pub struct List {
    pub(crate) query: ListQuery,
    /// The rows.
    pub rows: Rows,
    /// What readers have made of the rows, such as their JSON.
    pub derived: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl List {
    /// Returns a response with copies of the pointers to the rows.
    ///
    /// # Panics
    /// Never: the rows of a list are of its query's kind.
    pub fn response(&self) -> ReadResponse {
        self.query.response(self.rows.clone()).expect("a list begins with the rows of its query")
    }
}

/// The result of a read from a subscription.
#[derive(Debug, Clone)]
pub struct Subscribed {
    /// The list.
    pub list: Arc<List>,
    /// What a server has last said with it.
    pub meta: Meta,
    /// Whether no server was asked for this read, because the agent follows the list.
    pub is_cached: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    token: Text,
    datacenter: Text,
    consistency: Consistency,
    query: Vec<u8>,
}

struct Slot {
    subscription: Arc<Subscription>,
    task: AbortHandle,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Default)]
struct Table {
    /// Its order is random. Where one matters, as for a replay of the simulation, it is that of [`Subscription::number`].
    slots: HashMap<Key, Slot>,
    /// The number of subscriptions that were made.
    made: u64,
    /// The hashes and times of recent reads without a subscription.
    recent: Vec<Option<(u64, Instant)>>,
}

impl Drop for Table {
    fn drop(&mut self) {
        // Each slot ends its task, which cancels a call.
        let mut slots = Vec::from_iter(std::mem::take(&mut self.slots).into_values());
        slots.sort_by_key(|slot| slot.subscription.number);
        drop(slots);
    }
}

/// Hears a token that the servers don't know, and the datacenter that its request has named.
pub(crate) type TokenListener = Box<dyn Fn(&Text, &Text) + Send + Sync>;

/// All subscriptions to one backend. Dropping it ends their tasks.
pub(crate) struct Subscriptions {
    /// Set by each request whose token doesn't exist.
    pub(crate) has_refused_token: AtomicBool,
    pub(crate) token_listener: OnceLock<TokenListener>,
    /// Where the lists of reads that accept old data outlast an outage.
    pub(crate) copies: OnceLock<WeakCopies>,
    backend: Arc<dyn Backend>,
    table: Mutex<Table>,
    /// The size of all lists, which the subscriptions keep up to date.
    bytes: Arc<AtomicUsize>,
    lists: Arc<SharedLists>,
}

impl Subscriptions {
    pub(crate) fn new(backend: Arc<dyn Backend>) -> Self {
        Self {
            has_refused_token: AtomicBool::default(),
            token_listener: OnceLock::new(),
            copies: OnceLock::new(),
            backend,
            table: Mutex::default(),
            bytes: Arc::default(),
            lists: Arc::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    pub(crate) fn copies(&self) -> Option<Copies> {
        self.copies.get()?.upgrade()
    }

    /// Reads a list from its subscription; `None` if the read has to go to the servers as it is.
    pub(crate) async fn read(
        self: &Arc<Self>,
        query: &ListQuery,
        options: &ReadOptions,
        cache: Option<CacheControl>,
        is_copied: bool,
    ) -> Option<Result<Subscribed, Error>> {
        let copies = is_copied.then(|| self.copies()).flatten();
        let is_kept_current = cache.is_some() || copies.as_ref().is_some_and(|it| it.follow(query));
        let reader = self.subscribe(query, options, is_kept_current)?;
        if let Some(copies) = copies {
            reader.subscription.begin_copying(&copies);
        }
        reader.read(options, cache, is_kept_current).await
    }

    fn subscribe(
        self: &Arc<Self>,
        query: &ListQuery,
        options: &ReadOptions,
        is_kept_current: bool,
    ) -> Option<Reader> {
        let ReadOptions { token, datacenter, consistency, .. } = options.clone();
        let list = protocol::subscription::identify(query, options.subscribed_criteria(query));
        let key = Key { token, datacenter, consistency, query: list };
        let mut table = self.lock();
        if let Some(slot) = table.slots.get(&key) {
            return Some(Reader::new(Arc::clone(&slot.subscription)));
        }
        let is_wanted = is_kept_current || options.index > 0 || table.is_repeated(&key);
        if !is_wanted || !self.make_room(&mut table) {
            return None;
        }
        table.made += 1;
        let (bytes, lists) = (Arc::clone(&self.bytes), Arc::clone(&self.lists));
        let subscription = Arc::new(Subscription::new(table.made, query, options, bytes, lists));
        let reader = Reader::new(Arc::clone(&subscription));
        let (owner, backend) = (Arc::downgrade(self), Arc::clone(&self.backend));
        let run = driver::run(owner, key.clone(), backend, Arc::clone(&subscription));
        let task = tokio::spawn(scheduler::profile::label("subscriptions", run)).abort_handle();
        table.slots.insert(key, Slot { subscription, task });
        metrics::gauge!("subscriptions.held").set(table.slots.len() as f64);
        Some(reader)
    }

    /// Ends the subscriptions that were unused for longest until the limits hold. Returns whether they do.
    fn make_room(&self, table: &mut Table) -> bool {
        while table.slots.len() >= COUNT_MAX || self.bytes.load(Relaxed) > BYTES_MAX {
            let unused = table.slots.iter().filter_map(|(key, slot)| {
                Some((slot.subscription.unused_since()?, slot.subscription.number, key))
            });
            let oldest = unused.min_by_key(|(since, number, _)| (*since, *number));
            let Some(key) = oldest.map(|it| it.2.clone()) else { return false };
            table.slots.remove(&key).inspect(|slot| slot.subscription.forget());
        }
        true
    }

    /// Returns whether the lists fit, after a subscription has grown.
    fn has_room(&self) -> bool {
        self.bytes.load(Relaxed) <= BYTES_MAX || self.make_room(&mut self.lock())
    }

    /// Removes a subscription unless a read has begun meanwhile, and returns whether it did.
    fn end(&self, key: &Key, subscription: &Subscription) -> bool {
        let mut table = self.lock();
        let is_over = subscription.is_over(Instant::now());
        if is_over {
            table.slots.remove(key);
            metrics::gauge!("subscriptions.held").set(table.slots.len() as f64);
        }
        is_over
    }

    /// Tells the listener and the copies that a token doesn't exist.
    pub(crate) fn announce_unknown(&self, token: &Text, datacenter: &Text) {
        if let Some(listener) = self.token_listener.get() {
            listener(token, datacenter);
        }
        if let Some(copies) = self.copies() {
            copies.forget_token(token, datacenter);
        }
    }

    /// Forgets what a token has read if this error says that the token doesn't exist.
    pub(crate) fn note_error(&self, token: &Text, datacenter: &Text, error: &Error) {
        if *error.kind() != Error::AclNotFound {
            return;
        }
        self.has_refused_token.store(true, Relaxed);
        self.announce_unknown(token, datacenter);
        let table = self.lock();
        let slots = table.slots.iter();
        // A local token is unknown in other datacenters.
        let own = slots.filter(|(key, _)| key.token == *token && key.datacenter == *datacenter);
        let mut own: Vec<_> = own.map(|(_, slot)| &slot.subscription).collect();
        own.sort_by_key(|subscription| subscription.number);
        own.iter().for_each(|subscription| subscription.forget());
    }
}

impl Table {
    /// Notes a read, and returns whether an equal one came shortly before it.
    fn is_repeated(&mut self, key: &Key) -> bool {
        let (hash, now) =
            (BuildHasherDefault::<DefaultHasher>::new().hash_one(key), Instant::now());
        self.recent.resize(RECENT_READS, None);
        let position = usize::try_from(hash % RECENT_READS as u64).unwrap_or(0);
        let earlier = self.recent[position].replace((hash, now));
        earlier.is_some_and(|(known, at)| known == hash && now < at + REPEAT_WINDOW)
    }
}

#[cfg(test)]
mod tests;
