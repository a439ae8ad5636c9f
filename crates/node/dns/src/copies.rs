//! The last answers of the servers, which are served while no server answers (RFC 8767).
//!
//! `table.rs` holds them by name, `answers.rs` chooses among those of one name, and `file.rs` keeps them over a restart.
//! `resolver/stale.rs` decides when they are used.

mod answers;
mod file;
mod table;
#[cfg(test)]
mod tests;

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use locks::{Mutex, watch};
use model::{NodeLookup, Service, Text};
use rpc::{Cluster, Consistency, ReadOptions};
use tokio::time::Instant;

pub(crate) use self::answers::{Answer, Selection, Wanted};
use self::file::Content;
pub use self::file::CopiesFile;
pub(crate) use self::table::Key;
use self::table::{Table, Unsaved};
use crate::Config;
use crate::contact::{Contact, is_outage};
use crate::found::Found;

/// The age at which a copy ends, unless `max_stale` is shorter. RFC 8767, section 5, suggests one to three days.
const AGE_MAX: Duration = Duration::from_secs(72 * 60 * 60);

/// The time between two looks at the token, the cluster and the file.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time between two writes of new answers.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// How long stale answers are reported after the last one, unless a fresh one follows.
const REPORT_LINGER: Duration = Duration::from_secs(60);

/// What the agent knows without a server.
pub trait Host: Send + Sync + 'static {
    /// Whether an instance of this node is still registered like this, has the tag, and is healthy.
    fn serves(&self, instance: &Service, tag: Option<&Text>, only_passing: bool) -> bool;

    /// Whether the token is known to be valid: neither revoked nor expired.
    fn trusts(&self, token: &Text) -> bool;

    /// Takes note that the servers have answered a lookup.
    fn note_answer(&self);

    /// Returns the id with which the cluster of the present servers has begun, if that is known.
    fn origin(&self) -> Option<String>;
}

/// The host of a DNS server without an agent, which has no objections.
struct NoAgent;

impl Host for NoAgent {
    fn serves(&self, _: &Service, _: Option<&Text>, _: bool) -> bool {
        true
    }

    fn trusts(&self, _: &Text) -> bool {
        true
    }

    fn note_answer(&self) {}

    fn origin(&self) -> Option<String> {
        None
    }
}

/// The stale answers of a present outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StaleAnswers {
    /// Their number.
    pub count: u64,
    /// The time since the first.
    pub since: Duration,
    /// The greatest age of their data.
    pub oldest: Duration,
}

/// The record behind [`StaleAnswers`].
struct Outage {
    /// The datacenter of the last stale answer; `None` for the agent's own.
    datacenter: Option<Text>,
    count: u64,
    first: Instant,
    last: Instant,
    oldest: Duration,
}

/// The copies of an agent, and its contact with the servers. Clones share them.
#[derive(Clone)]
pub struct Copies(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    contact: Contact,
    host: Box<dyn Host>,
    token: Box<dyn Fn() -> Text + Send + Sync>,
    file: Option<CopiesFile>,
}

struct State {
    table: Table,
    outage: Option<Outage>,
}

/// Leaves out the token.
impl fmt::Debug for Copies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Copies")
    }
}

impl Copies {
    /// Reads the copies from `file`, and blocks meanwhile. `token` returns the current token of lookups.
    pub fn open(
        file: Option<CopiesFile>,
        token: Box<dyn Fn() -> Text + Send + Sync>,
        host: Box<dyn Host>,
        memory: model::MemoryShares,
    ) -> Self {
        let mut table = file.as_ref().map(|it| it.load(&token())).unwrap_or_default();
        table.memory = memory;
        let state = Mutex::new(State { table, outage: None });
        Self(Arc::new(Shared { state, contact: Contact::default(), host, token, file }))
    }

    /// Creates copies in memory, for a server without an agent that always uses this token.
    pub fn without_agent(token: Text) -> Self {
        let memory = model::MemoryShares::default();
        Self::open(None, Box::new(move || token.clone()), Box::new(NoAgent), memory)
    }

    /// Returns the stale answers of the present outage, if there are any.
    pub fn stale_answers(&self) -> Option<StaleAnswers> {
        let is_silent = self.0.contact.is_silent();
        let state = self.0.state.lock();
        let outage = state.outage.as_ref();
        let outage = outage.filter(|it| is_silent || it.last.elapsed() < REPORT_LINGER)?;
        let Outage { count, oldest, .. } = *outage;
        Some(StaleAnswers { count, since: outage.first.elapsed(), oldest })
    }

    /// Notices when the servers fall silent and return, and keeps the file up to date. After `stop` it writes the file once more.
    pub fn run(
        self,
        config: watch::Receiver<Config>,
        cluster: Cluster,
        stop: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let probe = || self.probe(&config, &cluster);
            tokio::select! {
                biased;
                () = self.keep(&config, stop) => {}
                () = self.0.contact.watch(&probe) => {}
            }
        })
    }

    /// Returns whether a server answers a lookup of this node.
    fn probe(
        &self,
        config: &watch::Receiver<Config>,
        cluster: &Cluster,
    ) -> BoxFuture<'static, bool> {
        let (copies, cluster, token) = (self.clone(), cluster.clone(), self.token());
        let (node, max_stale) = {
            let config = config.borrow();
            (config.node.clone(), config.max_stale)
        };
        Box::pin(async move {
            let options =
                ReadOptions { token, consistency: Consistency::Stale, ..ReadOptions::default() };
            let meta = match cluster.read(NodeLookup { node }, options).await {
                Ok(found) => found.meta,
                Err(error) => return !is_outage(&error),
            };
            if meta.known_leader {
                copies.0.state.lock().outage.take_if(|it| it.datacenter.is_none());
            }
            // A server that has never had a leader reports an enormous age, and has no answers.
            meta.known_leader || meta.last_contact <= max_stale.max(AGE_MAX)
        })
    }

    /// Drops the copies that have ended, and writes the file when that is due.
    async fn keep(&self, config: &watch::Receiver<Config>, stop: BoxFuture<'static, ()>) {
        let mut stop = pin!(stop);
        let started = Instant::now();
        let (mut looked, mut expiry_due) = (started, started);
        // The start of an outage has a write of its own, so that a crash during it loses nothing.
        let (mut save_due, mut outage_save_due) = (started, started);
        loop {
            let is_stopping = tokio::select! {
                biased;
                () = &mut stop => true,
                () = scheduler::grid::sleep(UPKEEP_INTERVAL) => false,
            };
            let (now, time) = (Instant::now(), unix_millis());
            let (token, origin) = (self.token(), self.0.host.origin());
            let age_max = age_max(&config.borrow());
            let is_in_outage = self.0.contact.is_silent() || self.stale_answers().is_some();
            let unsaved = {
                let table = &mut self.0.state.lock().table;
                table.bind_token(&token);
                if let Some(origin) = origin {
                    table.bind_origin(origin, time, (now - looked).min(2 * UPKEEP_INTERVAL));
                }
                match age_max {
                    None => table.clear(),
                    Some(age_max) if now >= expiry_due => {
                        table.expire(time, age_max);
                        expiry_due = now + SAVE_INTERVAL;
                    }
                    Some(_) => {}
                }
                table.unsaved
            };
            looked = now;
            let due = if is_in_outage { &mut outage_save_due } else { &mut save_due };
            match unsaved {
                Unsaved::Answers if is_stopping || now >= *due => {
                    *due = now + SAVE_INTERVAL;
                    self.save().await;
                }
                Unsaved::Purge => self.save().await,
                Unsaved::Answers | Unsaved::Nothing => {}
            }
            if is_stopping {
                return;
            }
        }
    }

    async fn save(&self) {
        self.0.state.lock().table.unsaved = Unsaved::Nothing;
        let Some(file) = self.0.file.clone() else { return };
        let copies = self.clone();
        let write = move || {
            let content = Content::of(&copies.0.state.lock().table);
            if let Err(error) = file.save(&content) {
                copies.0.state.lock().table.note(Unsaved::Answers);
                tracing::warn!(
                    "cannot write {}: {error}; after a restart, DNS needs a server for recent names",
                    file.path.display()
                );
            }
        };
        // It fails only while the runtime shuts down.
        let _ = tokio::task::spawn_blocking(write).await;
    }

    /// Returns the current token of lookups.
    pub(crate) fn token(&self) -> Text {
        (self.0.token)()
    }

    pub(crate) fn contact(&self) -> &Contact {
        &self.0.contact
    }

    pub(crate) fn host(&self) -> &dyn Host {
        &*self.0.host
    }

    /// Records what the servers have answered to this token: `None` if the name doesn't exist.
    pub(crate) fn record(&self, key: &Key, token: &Text, answer: Option<Answer>, is_fresh: bool) {
        let mut state = self.0.state.lock();
        state.outage.take_if(|it| is_fresh && it.datacenter == key.datacenter);
        state.table.bind_token(token);
        match answer {
            Some(answer) => state.table.insert(key, answer),
            None => state.table.remove(key),
        }
    }

    /// Drops all copies.
    pub(crate) fn clear(&self) {
        self.0.state.lock().table.clear();
    }

    /// Returns the copy for a lookup with the current token, and its age.
    pub(crate) fn find(
        &self,
        key: &Key,
        wanted: Wanted<'_>,
        age_max: Duration,
    ) -> Option<(Found, Duration)> {
        let (token, now) = (self.token(), unix_millis());
        if !self.0.host.trusts(&token) {
            return None;
        }
        // They are cloned, since `wanted` takes the lock of the agent's state.
        let mut answers = {
            let table = &mut self.0.state.lock().table;
            table.bind_token(&token);
            table.get(key)?.clone()
        };
        answers.retain(|it| table::age(it.time, now) <= age_max);
        answers.choose(wanted).map(|(found, time)| (found, table::age(time, now)))
    }

    /// Counts a stale answer whose data has this age.
    pub(crate) fn note_stale(&self, key: &Key, age: Duration) {
        let (now, is_silent) = (Instant::now(), self.0.contact.is_silent());
        let outage = &mut self.0.state.lock().outage;
        let earlier = outage.take().filter(|it| is_silent || now - it.last < REPORT_LINGER);
        let (count, first, oldest) =
            earlier.map_or((0, now, age), |it| (it.count, it.first, it.oldest.max(age)));
        let datacenter = key.datacenter.clone();
        *outage = Some(Outage { datacenter, count: count + 1, first, last: now, oldest });
    }
}

/// Returns the age at which copies end; `None` if there are to be none.
pub(crate) fn age_max(config: &Config) -> Option<Duration> {
    config.allow_stale.then(|| config.max_stale.min(AGE_MAX))
}

/// Returns the milliseconds since 1970. Only the wall clock tells an age across a restart.
pub(crate) fn unix_millis() -> u64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Decodes a file of copies whatever its binding, and chooses an answer for each name; for fuzzing.
pub(crate) fn fuzz(bytes: &[u8]) {
    // Few inputs have valid checksums, so the lines are framed here too.
    let mut framed = wire::frame::FrameWriter::new(Vec::new());
    for line in bytes.split(|it| *it == b'\n') {
        let _ = framed.write_frame(line);
    }
    for bytes in [bytes, &framed.into_inner()] {
        let Ok(table) = file::decode(bytes, None) else { continue };
        for (key, Answer { selection, .. }) in table.all() {
            let wanted = Wanted { selection, seed: 0, is_served: &|_, _| true };
            table.get(&key).and_then(|it| it.choose(wanted));
        }
    }
}
