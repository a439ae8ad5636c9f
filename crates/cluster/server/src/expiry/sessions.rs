//! Session TTL timers, which expire sessions that are not renewed.
//!
//! Guarantee: a session does not expire until its TTL has passed since its creation and since the
//! last acknowledged renewal was sent. This holds because:
//!
//! - A timer runs for twice the TTL, from when this server applied the creation or accepted the
//!   renewal.
//! - Timers are not replicated. After catching up, a new leader gives every session twice its TTL.
//!   An earlier leader accepted renewals only under a lease or after confirming a quorum, so they
//!   all precede the new timers.
//! - A renewal that races with an in-flight expiration waits for its outcome. Otherwise it could
//!   acknowledge a session that is already gone.
//! - An expiration takes effect only in the term that proposed it; see [`Command::SessionExpire`].
//!   A leader therefore tracks only its own term's in-flight expirations, and keeps them when its
//!   duties restart.
//! - Time during which the process was paused does not count, because renewals may have been
//!   waiting in its queues.
//!
//! All timers share one queue. A renewal only updates a deadline, and the timer is requeued when it
//! comes due. Even 100,000 sessions therefore need no tasks and few wakeups.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use locks::{Mutex, MutexGuard};
use model::{
    Command, CommandResponse, Error, Permissions, ReadResponse, Session, Uuid, authorize_session,
};
use state::StoreReader;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::metrics;
use crate::proposer::Proposer;

/// How many TTLs a session lives after a renewal; Consul 0.7.1 does the same.
const TTL_MULTIPLIER: u32 = 2;

/// The maximum number of in-flight expirations.
const EXPIRING_MAX: usize = 256;

/// Sessions that are loaded in one step of the event loop. Each costs three tree operations.
const SESSIONS_PER_STEP: usize = 512;

/// The delay before a failed expiration is retried.
const RETRY: Duration = Duration::from_secs(1);

/// The longest sleep while timers exist, so that process pauses are detected.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A wakeup that is this late counts as a process pause.
const LATE_WAKEUP: Duration = Duration::from_millis(100);

/// The timers of all sessions that have a TTL. They run at the leader only.
#[derive(Default)]
pub(crate) struct SessionTimers {
    table: Mutex<TimerTable>,
    /// Notified when the head of the queue changes or the state is replaced.
    changed: Notify,
    /// Notified when an expiration completes, or the timers are loaded or stop.
    settled: Notify,
}

#[derive(Default)]
struct TimerTable {
    phase: Phase,
    term: u64,
    /// The number of state replacements. Each one invalidates a load in progress.
    replacements: u64,
    timers: BTreeMap<Uuid, Timer>,
    /// The next check of each timer. Timers with an in-flight expiration are not queued.
    queue: BTreeSet<(Instant, Uuid)>,
    /// The total length of process pauses, which is subtracted from the clock.
    paused: Duration,
}

/// Whether timers run here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    /// This server is not the leader.
    #[default]
    Stopped,
    /// New sessions get timers, but existing ones are not loaded yet.
    Loading,
    /// Every session with a TTL has a timer.
    Running,
}

struct Timer {
    ttl: Duration,
    /// The deadline, on the clock of [`TimerTable::now`].
    expires: Instant,
    /// The timer's key in the queue, if it is queued.
    queued: Instant,
    /// Whether an expiration is in flight or had an unknown outcome.
    is_expiring: bool,
}

/// The outcome of a renewal.
#[derive(Debug, PartialEq, Eq)]
enum Renewal {
    /// The timer was reset.
    Renewed,
    /// An expiration is in flight.
    Expiring,
    /// There is no such timer.
    Missing,
    /// Timers don't run here, or don't yet.
    NotRunning,
}

impl TimerTable {
    /// Returns the current time minus all process pauses.
    fn now(&self) -> Instant {
        let now = Instant::now();
        now.checked_sub(self.paused).unwrap_or(now)
    }

    /// Starts or resets a session's timer.
    fn arm(&mut self, id: Uuid, ttl: Duration) {
        let deadline = self.now() + ttl * TTL_MULTIPLIER;
        match self.timers.entry(id) {
            Entry::Occupied(mut timer) => {
                let timer = timer.get_mut();
                timer.ttl = ttl;
                timer.expires = deadline;
            }
            Entry::Vacant(slot) => {
                slot.insert(Timer { ttl, expires: deadline, queued: deadline, is_expiring: false });
                self.queue.insert((deadline, id));
            }
        }
    }

    fn requeue(&mut self, id: Uuid, at: Instant) {
        if let Some(timer) = self.timers.get_mut(&id) {
            self.queue.remove(&(timer.queued, id));
            timer.queued = at;
            self.queue.insert((at, id));
        }
    }

    fn remove(&mut self, id: Uuid) {
        if let Some(timer) = self.timers.remove(&id) {
            self.queue.remove(&(timer.queued, id));
        }
    }
}

#[allow(clippy::cast_precision_loss, reason = "a gauge need not be exact beyond 2^52")]
fn update_gauge(table: &TimerTable) {
    metrics::TIMERS.set(table.timers.len() as f64);
}

impl SessionTimers {
    fn lock(&self) -> MutexGuard<'_, TimerTable> {
        self.table.lock()
    }

    /// Starts a new session's timer. Call this before the session becomes visible.
    pub(crate) fn session_created(&self, id: Uuid, ttl: Option<Duration>) {
        let Some(ttl) = ttl else { return };
        let mut table = self.lock();
        if table.phase == Phase::Stopped {
            return;
        }
        table.arm(id, ttl);
        update_gauge(&table);
        let is_first = table.queue.first().is_some_and(|(_, first)| *first == id);
        drop(table);
        if is_first {
            self.changed.notify_waiters();
        }
    }

    /// Removes the timers of invalidated sessions. Call this after they have become invisible.
    pub(crate) fn sessions_ended(&self, ids: &[Uuid]) {
        if ids.is_empty() {
            return;
        }
        let mut table = self.lock();
        if table.phase == Phase::Stopped {
            return;
        }
        for id in ids {
            table.remove(*id);
        }
        update_gauge(&table);
        drop(table);
        self.settled.notify_waiters();
    }

    /// Schedules a reload of all timers. Call this after the new state has become visible.
    pub(crate) fn state_replaced(&self) {
        let mut table = self.lock();
        if table.phase == Phase::Stopped {
            return;
        }
        table.phase = Phase::Loading;
        table.replacements += 1;
        let TimerTable { timers, queue, .. } = &mut *table;
        timers.retain(|_, timer| timer.is_expiring);
        queue.retain(|(_, id)| timers.contains_key(id));
        drop(table);
        self.changed.notify_waiters();
    }

    /// Starts tracking new sessions as the leader of `term`.
    fn begin(&self, term: u64) {
        let mut table = self.lock();
        if table.term != term {
            // Expirations from another term have been applied or can no longer take effect.
            let missed = table.paused;
            *table = TimerTable { term, paused: missed, ..TimerTable::default() };
        }
        table.phase = Phase::Loading;
    }

    /// Starts the timers of the existing sessions, keeping those created during loading.
    fn arm_all(&self, sessions: impl Iterator<Item = (Uuid, Duration)>) {
        let mut table = self.lock();
        for (id, ttl) in sessions {
            table.arm(id, ttl);
        }
        table.phase = Phase::Running;
        update_gauge(&table);
    }

    /// Stops the timers.
    fn stop(&self) {
        let mut table = self.lock();
        table.phase = Phase::Stopped;
        // Keep in-flight expirations for a retry, because this term may continue.
        let now = table.now();
        table.timers.retain(|_, timer| timer.is_expiring);
        table.queue.clear();
        let expiring: Vec<Uuid> = table.timers.keys().copied().collect();
        for id in expiring {
            table.requeue(id, now);
        }
        metrics::TIMERS.set(0.0);
        drop(table);
        self.settled.notify_waiters();
    }

    /// Starts the timers of `ids` in portions. Leaves the phase at [`Phase::Loading`] if the state
    /// is replaced meanwhile.
    ///
    /// `lifetime` must read the current state, because sessions can end between portions.
    async fn load(
        &self,
        mut ids: impl Iterator<Item = Uuid>,
        lifetime: impl Fn(Uuid) -> Option<Duration>,
    ) {
        let replacements = self.lock().replacements;
        while self.lock().replacements == replacements {
            let portion: Vec<Uuid> = ids.by_ref().take(SESSIONS_PER_STEP).collect();
            let is_last = portion.len() < SESSIONS_PER_STEP;
            let sessions = portion.into_iter().filter_map(|id| Some((id, lifetime(id)?)));
            if is_last {
                self.arm_all(sessions);
                self.settled.notify_waiters();
                return;
            }
            for (id, ttl) in sessions {
                self.lock().arm(id, ttl);
            }
            tokio::task::yield_now().await;
        }
    }

    fn is_loading(&self) -> bool {
        self.lock().phase == Phase::Loading
    }

    /// Returns the next overdue session and marks its expiration as in flight.
    fn due(&self) -> Option<Uuid> {
        let mut table = self.lock();
        let now = table.now();
        loop {
            let (at, id) = *table.queue.first()?;
            if at > now {
                return None;
            }
            let Some(timer) = table.timers.get_mut(&id) else {
                // Drop a queue entry that has no timer.
                table.queue.pop_first();
                continue;
            };
            if timer.expires > now && !timer.is_expiring {
                let deadline = timer.expires;
                table.requeue(id, deadline);
                continue;
            }
            timer.is_expiring = true;
            table.queue.pop_first();
            return Some(id);
        }
    }

    /// Requeues an expiration that failed or had an unknown outcome.
    fn retry(&self, id: Uuid) {
        let mut table = self.lock();
        let at = table.now() + RETRY;
        table.requeue(id, at);
    }

    /// Completes an expiration. `lifetime` is the session's TTL if a restore has since brought it
    /// back, in which case its timer restarts.
    fn done(&self, id: Uuid, lifetime: Option<Duration>) {
        let mut table = self.lock();
        table.remove(id);
        if let Some(ttl) = lifetime {
            table.arm(id, ttl);
        }
        update_gauge(&table);
        drop(table);
        self.settled.notify_waiters();
    }

    /// Returns when to check the queue next, on the unadjusted clock.
    fn next_wakeup(&self) -> Option<Instant> {
        let table = self.lock();
        let (first, _) = table.queue.first()?;
        Some((*first + table.paused).min(Instant::now() + CLOCK_CHECK_INTERVAL))
    }

    /// Records that the process was paused for `span`.
    fn record_pause(&self, span: Duration) {
        self.lock().paused += span;
    }

    fn renew(&self, id: Uuid) -> Renewal {
        let mut table = self.lock();
        if table.phase != Phase::Running {
            return Renewal::NotRunning;
        }
        let now = table.now();
        match table.timers.get_mut(&id) {
            None => Renewal::Missing,
            Some(timer) if timer.is_expiring => Renewal::Expiring,
            Some(timer) => {
                timer.expires = now + timer.ttl * TTL_MULTIPLIER;
                Renewal::Renewed
            }
        }
    }

    /// Returns the time until the session expires, if its timer runs on this server.
    fn remaining(&self, id: Uuid) -> Option<Duration> {
        let table = self.lock();
        if table.phase != Phase::Running {
            return None;
        }
        let timer = table.timers.get(&id)?;
        Some(timer.expires.saturating_duration_since(table.now()))
    }

    /// Adds the time until expiry, which only the leader knows, to a session info response.
    pub(crate) fn add_expiry(&self, response: &mut ReadResponse) {
        if let ReadResponse::SessionInfo(Some(info)) = response
            && info.session.lifetime().is_some()
        {
            info.expires_in = self.remaining(info.session.id);
        }
    }
}

/// Runs the timers until the future is dropped on loss of leadership.
pub(crate) async fn run(
    timers: &SessionTimers,
    state: &StoreReader,
    proposer: &Proposer,
    term: u64,
) {
    timers.begin(term);
    let _stop = StopOnDrop(timers);
    let mut expirations = FuturesUnordered::new();
    loop {
        let mut changed = pin!(timers.changed.notified());
        // Register before checking, so that no notification is lost.
        changed.as_mut().enable();
        while timers.is_loading() {
            let view = state.view();
            let lifetime = |id| state.view().session(id)?.lifetime();
            timers.load(session_ids(&view), lifetime).await;
        }
        // The end of a takeover gives all sessions their full time again.
        let limit = if proposer.is_serving() { EXPIRING_MAX } else { 0 };
        while expirations.len() < limit
            && let Some(id) = timers.due()
        {
            expirations.push(expire(state, proposer, id, term));
        }
        // At the in-flight limit, overdue timers must wait for an expiration to complete.
        let next_wakeup = if expirations.len() < limit {
            timers.next_wakeup()
        } else {
            Some(Instant::now() + CLOCK_CHECK_INTERVAL)
        };
        tokio::select! {
            biased;
            Some((id, ended)) = expirations.next(), if !expirations.is_empty() => match ended {
                Ok(_) => {
                    let view = state.view();
                    timers.done(id, view.session(id).and_then(|session| session.lifetime()));
                }
                Err(error) => {
                    tracing::warn!("cannot expire session {id}: {error}; trying again in {RETRY:?}");
                    timers.retry(id);
                }
            },
            () = &mut changed => {}
            () = sleep_until(next_wakeup) => {}
        }
        // Account for a pause after every wakeup, before any more timers fire.
        let late = next_wakeup.map_or(Duration::ZERO, |at| at.elapsed());
        if late >= LATE_WAKEUP {
            timers.record_pause(late);
        }
    }
}

fn session_ids(view: &state::View) -> impl Iterator<Item = Uuid> + Send {
    view.sessions().map(|session| session.id)
}

/// Proposes the expiration of a session.
async fn expire(
    state: &StoreReader,
    proposer: &Proposer,
    id: Uuid,
    term: u64,
) -> (Uuid, Result<CommandResponse, Error>) {
    if state.view().session(id).is_none() {
        return (id, Ok(CommandResponse::Nothing));
    }
    tracing::info!("session {id} was not renewed in time; invalidating it");
    let started = Instant::now();
    let ended = proposer.propose(Command::SessionExpire { id, term }).await;
    metrics::record(&metrics::EXPIRE, started);
    (id, ended)
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Stops the timers when [`run`] is dropped.
struct StopOnDrop<'a>(&'a SessionTimers);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// Renews a session if `permissions` allow it, and returns it. [`Error::NoLeader`] means that the
/// request must go to another server.
pub(crate) async fn renew<F: Future<Output = Result<(), Error>>>(
    timers: &SessionTimers,
    state: &StoreReader,
    id: Uuid,
    permissions: &Permissions,
    confirm_lease: impl Fn() -> F,
) -> Result<Option<Arc<Session>>, Error> {
    let started = Instant::now();
    // A leader whose quorum comes and goes may acknowledge no renewal for longer than a TTL. The
    // request still shows that the holder is alive, and a later expiry breaks no guarantee.
    if let Some(session) = state.view().session(id)
        && authorize_session(session, &permissions.unobserved()).is_ok()
    {
        timers.renew(id);
    }
    let mut was_missing = false;
    loop {
        let mut settled = pin!(timers.settled.notified());
        settled.as_mut().enable();
        // Confirm the lease before resetting the timer: the next leader's timers start after this
        // lease ends.
        confirm_lease().await?;
        let Some(mut session) = state.view().session(id).cloned() else {
            return Ok(None);
        };
        authorize_session(&session, permissions)?;
        state.view().add_service_checks(&mut session);
        if session.lifetime().is_some() {
            match timers.renew(id) {
                Renewal::Renewed => {}
                Renewal::Expiring => {
                    settled.await;
                    continue;
                }
                // A timer exists before its session is visible, so the session ended after the
                // lookup.
                Renewal::Missing if !was_missing => {
                    was_missing = true;
                    continue;
                }
                Renewal::NotRunning if timers.is_loading() => {
                    settled.await;
                    continue;
                }
                Renewal::Missing | Renewal::NotRunning => return Err(Error::NoLeader),
            }
        }
        metrics::record(&metrics::RENEW, started);
        return Ok(Some(session));
    }
}

#[cfg(test)]
mod tests;
