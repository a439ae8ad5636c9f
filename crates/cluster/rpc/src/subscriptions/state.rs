//! What the readers and the task of one subscription share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use locks::{Mutex, MutexGuard};
use model::subscription::{ListQuery, ListVersion};
use model::{Error, Index};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::List;
use super::sharing::{SharedList, SharedLists};
use crate::{Meta, ReadOptions};

/// How long a subscription outlasts its last read. A watcher comes back within that time.
pub(super) const LINGER: Duration = Duration::from_secs(30);

/// One answer of a server.
pub(super) struct Held {
    pub(super) list: Arc<List>,
    /// Lets other subscriptions find the list.
    pub(super) shared: Arc<SharedList>,
    pub(super) version: ListVersion,
    pub(super) meta: Meta,
    /// The index of the server's state, and the number of the request. They order answers.
    pub(super) position: (Index, u64),
    pub(super) bytes: usize,
    pub(super) received: Instant,
    /// When the token may have expired.
    pub(super) expires: Option<Instant>,
}

pub(super) struct State {
    /// The newest answer, unless the token has lost the right to it.
    pub(super) held: Option<Arc<Held>>,
    /// The number of requests that were sent. A request with a higher number than a read has seen was sent after its arrival.
    pub(super) sent: u64,
    /// The highest number of a request that was answered; `held` is at least as new as that answer.
    pub(super) confirmed: u64,
    /// The number of the last check while it is under way, or else 0.
    pub(super) checking: u64,
    /// Whether a read needs a later check.
    pub(super) wants_check: bool,
    /// Answers up to this number may have been given before a revocation that the agent knows of.
    pub(super) forgotten: u64,
    /// The number of the last request that failed, with the time and the cause.
    pub(super) failure: Option<(u64, Instant, Error)>,
    /// Since when no server with a leader could be reached.
    pub(super) lost_since: Option<Instant>,
    /// When they are tried again then, if no read asks for that.
    pub(super) retry_at: Instant,
    /// The number of reads, and of those that wait for a change.
    pub(super) readers: usize,
    pub(super) watchers: usize,
    /// Whether the watchers were woken, and none has gone on waiting since.
    pub(super) are_watchers_woken: bool,
    pub(super) used: Instant,
    /// Until when the list is kept up to date for reads that ask no server, or for its copy.
    pub(super) cached_until: Instant,
    /// Until when reads go to the servers as they are.
    pub(super) declined_until: Instant,
    bytes: Arc<AtomicUsize>,
}

impl State {
    /// Replaces the answer.
    pub(super) fn hold(&mut self, held: Option<Arc<Held>>) {
        self.bytes.fetch_add(held.as_ref().map_or(0, |it| it.bytes), Relaxed);
        let Some(old) = std::mem::replace(&mut self.held, held) else { return };
        self.bytes.fetch_sub(old.bytes, Relaxed);
        let is_kept = self.held.as_ref().is_some_and(|new| Arc::ptr_eq(&new.list, &old.list));
        if !is_kept && old.list.rows.count() > super::driver::INLINE_ROWS_MAX {
            scheduler::drop_in_background(old);
        }
    }

    /// Drops the answer, and the interest of reads that have ended.
    pub(super) fn forget(&mut self, now: Instant) {
        self.hold(None);
        (self.cached_until, self.lost_since) = (now, None);
    }

    /// Returns until when changes are to be fetched; while a read waits for one, that is always ahead.
    pub(super) fn followed_until(&self, now: Instant) -> Instant {
        let is_watched = self.watchers > 0 && !self.are_watchers_woken;
        if is_watched { self.cached_until.max(now + LINGER) } else { self.cached_until }
    }

    /// Returns when it ends unless a read comes.
    pub(super) fn end(&self, now: Instant) -> Instant {
        let used = if self.readers > 0 { now } else { self.used };
        (used + LINGER).max(self.followed_until(now)).max(self.declined_until)
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.hold(None);
    }
}

/// One subscription.
pub(super) struct Subscription {
    /// Its place in the order of creation.
    pub(super) number: u64,
    pub(super) query: ListQuery,
    /// The options of its requests, without an index.
    pub(super) options: ReadOptions,
    /// Whether its list goes to the agent's copies.
    pub(super) is_copied: AtomicBool,
    pub(super) lists: Arc<SharedLists>,
    state: Mutex<State>,
    /// Wakes the task, because a read needs something of it.
    pub(super) needed: Notify,
    /// Wakes the reads that wait for an answer.
    pub(super) answered: Notify,
    /// Wakes those that wait for a change or an error. They are many, so other answers don't.
    pub(super) changed: Notify,
}

impl Subscription {
    pub(super) fn new(
        number: u64,
        query: &ListQuery,
        options: &ReadOptions,
        bytes: Arc<AtomicUsize>,
        lists: Arc<SharedLists>,
    ) -> Self {
        let now = Instant::now();
        let state = State {
            held: None,
            sent: 0,
            confirmed: 0,
            checking: 0,
            wants_check: false,
            forgotten: 0,
            failure: None,
            lost_since: None,
            retry_at: now,
            readers: 0,
            watchers: 0,
            are_watchers_woken: false,
            used: now,
            cached_until: now,
            declined_until: now,
            bytes,
        };
        Self {
            number,
            query: query.clone(),
            options: ReadOptions {
                index: 0,
                wait: Duration::ZERO,
                criteria: options.subscribed_criteria(query).cloned(),
                ..options.clone()
            },
            is_copied: AtomicBool::new(false),
            lists,
            state: Mutex::new(state),
            needed: Notify::new(),
            answered: Notify::new(),
            changed: Notify::new(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns when its last read ended; `None` during a read.
    pub(super) fn unused_since(&self) -> Option<Instant> {
        let state = self.lock();
        (state.readers == 0).then_some(state.used)
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        self.lock().end(now) <= now
    }

    /// Drops the list, so that no read is answered before a server is asked again.
    pub(super) fn forget(&self) {
        let mut state = self.lock();
        state.forget(Instant::now());
        state.forgotten = state.sent;
        drop(state);
        self.wake_all();
    }

    pub(super) fn wake_all(&self) {
        self.needed.notify_one();
        self.answered.notify_waiters();
        self.changed.notify_waiters();
    }
}
