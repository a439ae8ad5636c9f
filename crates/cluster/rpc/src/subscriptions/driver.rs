//! The task of a subscription: sends its requests, and records their answers.
//!
//! A poll waits at a server until the list changes. A check returns at once, and serves all reads that arrived before it was sent.
//!
//! A poll serves only such reads too: a watcher that has arrived later needs a check after the poll's answer. So unless the list is
//! cached, a poll begins when a watcher waits, and ends when the last one leaves.

use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{FuturesUnordered, StreamExt as _};
use model::subscription::{ListChanges, ListOutcome, ListQuery, ListUpdate, ListVersion};
use model::{Error, ReadResponse};
use protocol::subscription::SpliceError;
use scheduler::Priority;
use tokio::time::{Instant, sleep_until};

use super::sharing::SharedList;
use super::state::{Held, State, Subscription};
use super::{Key, List, Subscriptions};
use crate::copies::contact::is_outage;
use crate::remote::unexpected_response;
use crate::{Backend, RPC_HOLD_TIMEOUT, ReadOptions, WithMeta};

/// The longest list that is changed or freed on the caller's thread.
pub(super) const INLINE_ROWS_MAX: usize = 1024;

/// The most bytes that are decoded there.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// How long a poll waits at the server.
const POLL_WAIT: Duration = Duration::from_secs(5 * 60);

/// How long a check may delay the next one. Without a leader each is held for seconds, and later reads have their own time.
const CHECK_DELAY: Duration = Duration::from_millis(500);

/// The most checks that are under way.
const CHECKS_MAX: usize = 16;

/// The pause between attempts to reach a server that no read waits for.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The least time from a poll to the check that follows its broken connection.
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// How long reads go to the servers as they are, after these have declined a list.
const DECLINE_PAUSE: Duration = Duration::from_secs(5 * 60);

/// How long an answer may have been on its way. A token counts as expired that much earlier.
const TRANSIT_MAX: Duration = Duration::from_secs(1);

/// A request that has ended.
struct Answer {
    number: u64,
    sent: Instant,
    is_poll: bool,
    /// What the agent had when it was sent.
    base: Option<Arc<Held>>,
    /// `None` if the servers decline the list.
    result: Result<Option<Held>, Error>,
}

struct Driver {
    backend: Arc<dyn Backend>,
    subscription: Arc<Subscription>,
    checks: FuturesUnordered<BoxFuture<'static, Answer>>,
    /// When the last check was sent.
    last_check: Instant,
    /// The poll, and the version that it waits to change.
    poll: Option<(ListVersion, BoxFuture<'static, Answer>)>,
}

/// Runs until the subscription is unused.
pub(super) async fn run(
    owner: Weak<Subscriptions>,
    key: Key,
    backend: Arc<dyn Backend>,
    subscription: Arc<Subscription>,
) {
    let (checks, last_check) = (FuturesUnordered::new(), Instant::now());
    let mut driver =
        Driver { backend, subscription: Arc::clone(&subscription), checks, last_check, poll: None };
    let mut timer = pin!(sleep_until(Instant::now()));
    loop {
        let now = Instant::now();
        let next = driver.send_due(&mut subscription.lock(), now);
        if next <= now && owner.upgrade().is_none_or(|it| it.end(&key, &subscription)) {
            return;
        }
        // A timer that fires early costs less than one that is set for each read.
        if timer.is_elapsed() || next < timer.deadline() {
            timer.as_mut().reset(next);
        }
        let poll = OptionFuture::from(driver.poll.as_mut().map(|(_, call)| call));
        let answer = tokio::select! {
            biased;
            Some(answer) = driver.checks.next() => answer,
            Some(answer) = poll => {
                driver.poll = None;
                answer
            }
            () = subscription.needed.notified() => continue,
            () = &mut timer => continue,
        };
        let Some(owner) = owner.upgrade() else { return };
        let error = answer.result.as_ref().err().cloned();
        record(&subscription, answer);
        if let Some(error) = error {
            owner.note_error(&key.token, &key.datacenter, &error);
        } else if !owner.has_room() {
            decline(&subscription, &mut subscription.lock());
        } else if let Some(copies) = owner.copies() {
            subscription.copy_to(&copies);
        }
    }
}

impl Driver {
    /// Starts and cancels requests, and returns when to look again; `now` if the subscription is over.
    fn send_due(&mut self, state: &mut State, now: Instant) -> Instant {
        let followed_until = state.followed_until(now);
        let is_followed = now < followed_until;
        let mut next = if is_followed { followed_until } else { state.end(now) };
        let check_at = if state.wants_check {
            // Another check without a list would fetch all rows again.
            let may_overlap = state.held.is_some() && self.checks.len() < CHECKS_MAX;
            let overlap = may_overlap.then(|| self.last_check + CHECK_DELAY);
            if self.checks.is_empty() { Some(now) } else { overlap }
        } else {
            // A poll would not tell when the servers are back.
            let retries = is_followed && state.lost_since.is_some() && self.checks.is_empty();
            retries.then_some(state.retry_at)
        };
        match check_at {
            Some(at) if at <= now => {
                self.checks.push(self.request(state, false));
                (self.last_check, state.checking, state.wants_check) = (now, state.sent, false);
            }
            Some(at) => next = next.min(at),
            None => {}
        }
        let polled = state.held.as_ref().filter(|_| is_followed && state.lost_since.is_none());
        let polled = polled.map(|held| held.version);
        if self.poll.as_ref().map(|(version, _)| *version) != polled {
            self.poll = polled.map(|version| (version, self.request(state, true)));
        }
        next
    }

    fn request(&self, state: &mut State, waits: bool) -> BoxFuture<'static, Answer> {
        state.sent += 1;
        let (number, base) = (state.sent, state.held.clone());
        let (backend, subscription) = (Arc::clone(&self.backend), Arc::clone(&self.subscription));
        Box::pin(async move {
            let (sent, known) = (Instant::now(), base.as_ref().map(|held| held.version));
            let request = ListChanges { query: subscription.query.clone(), known };
            let (index, wait) = if waits { (1, POLL_WAIT) } else { (0, Duration::ZERO) };
            let options = ReadOptions { index, wait, ..subscription.options.clone() };
            let result = match crate::pages::read_whole(&backend, request.into(), options).await {
                Ok(WithMeta { response: ReadResponse::ListChanges(outcome), meta }) => {
                    match outcome {
                        ListOutcome::Declined => Ok(None),
                        ListOutcome::Update(update) => {
                            let received = Instant::now();
                            let ListUpdate { version, applied, bytes, expires_in, .. } = update;
                            let expires = expires_in.and_then(|it| {
                                received.checked_add(it.saturating_sub(TRANSIT_MAX))
                            });
                            let (list, position) = (
                                list_after(&subscription, base.as_deref(), update).await,
                                (applied, number),
                            );
                            Ok(list.map(|(list, shared)| Held {
                                list,
                                shared,
                                version,
                                meta,
                                position,
                                bytes,
                                received,
                                expires,
                            }))
                        }
                    }
                }
                Ok(_) => Err(unexpected_response()),
                Err(error) if error.is_unsupported() => Ok(None),
                Err(error) => Err(error),
            };
            Answer { number, sent, is_poll: waits, base, result }
        })
    }
}

/// Returns the list after an update, which another subscription may have made already; `None` if the update doesn't fit.
async fn list_after(
    subscription: &Subscription,
    base: Option<&Held>,
    update: ListUpdate,
) -> Option<(Arc<List>, Arc<SharedList>)> {
    let base = base.filter(|_| !update.starts_over);
    if let Some(base) = base
        && update.splices.is_empty()
    {
        return Some((Arc::clone(&base.list), Arc::clone(&base.shared)));
    }
    let Subscription { query, options, lists, .. } = subscription;
    let shared = lists.find(&options.datacenter, query, &update);
    let base = base.map(|held| Arc::clone(&held.list));
    // Boxed, so that the futures of polls don't grow.
    let list = Box::pin(shared.list.get_or_try_init(move || apply(query, base, update))).await;
    let list = list.inspect_err(|error| tracing::warn!("cannot follow a list: {error}")).ok()?;
    let list = Arc::clone(list);
    Some((list, shared))
}

/// Applies the splices of an update to `base`, or to an empty list.
async fn apply(
    query: &ListQuery,
    base: Option<Arc<List>>,
    update: ListUpdate,
) -> Result<Arc<List>, SpliceError> {
    let bytes: usize = update.splices.iter().map(|splice| splice.inserted.len()).sum();
    let is_long = bytes > INLINE_BYTES_MAX
        || base.as_ref().is_some_and(|list| list.rows.count() > INLINE_ROWS_MAX);
    let query = query.clone();
    let work = move || {
        let mut rows = base.map_or_else(|| query.no_rows(), |list| list.rows.clone());
        let applied = protocol::subscription::apply(&mut rows, &update.splices);
        applied.map(|()| Arc::new(List { query, rows, derived: OnceLock::new() }))
    };
    if is_long { Box::pin(scheduler::offload(Priority::Low, work)).await } else { work() }
}

fn record(subscription: &Subscription, Answer { number, sent, is_poll, base, result }: Answer) {
    let (mut state, now) = (subscription.lock(), Instant::now());
    let mut has_changed = true;
    if state.checking == number {
        state.checking = 0;
    }
    match result {
        Ok(None) => return decline(subscription, &mut state),
        Ok(Some(_)) if number <= state.forgotten => {}
        Ok(Some(new)) => {
            // Of two answers that were under way together the newer one stays. Any other counts, even from a server that is behind.
            let is_newest = state.held.as_ref().is_none_or(|held| {
                base.is_some_and(|base| Arc::ptr_eq(&base, held)) || new.position > held.position
            });
            has_changed =
                state.held.as_ref().is_none_or(|held| is_newest && held.version != new.version);
            // A server without a leader keeps no poll waiting.
            let silence = (!new.meta.known_leader).then_some(new.meta.last_contact);
            if is_newest {
                state.hold(Some(Arc::new(new)));
            }
            (state.confirmed, state.failure) = (state.confirmed.max(number), None);
            state.lost_since =
                silence.map(|it| state.lost_since.or(now.checked_sub(it)).unwrap_or(now));
            state.retry_at = now + RETRY_PAUSE;
        }
        // One connection has broken. The check that follows tries all servers, and its error counts.
        Err(error) if is_poll && matches!(error.kind(), Error::Unavailable(_)) => {
            state.lost_since.get_or_insert(now);
            (state.retry_at, has_changed) = (sent + POLL_PAUSE, false);
        }
        Err(error) => {
            state.retry_at = now + RETRY_PAUSE;
            if is_outage(&error) && *error.kind() != Error::Restored {
                // The request has tried all servers for that long.
                let since = now.checked_sub(RPC_HOLD_TIMEOUT).map_or(sent, |tried| tried.max(sent));
                state.lost_since.get_or_insert(since);
            } else {
                state.forget(now);
                state.forgotten = state.sent;
            }
            let newest = state.failure.as_ref().map_or(number, |(other, ..)| number.max(*other));
            state.failure = Some((newest, now, error));
        }
    }
    state.are_watchers_woken |= has_changed;
    drop(state);
    subscription.answered.notify_waiters();
    if has_changed {
        subscription.changed.notify_waiters();
    }
}

fn decline(subscription: &Subscription, state: &mut State) {
    let now = Instant::now();
    state.forget(now);
    (state.declined_until, state.forgotten) = (now + DECLINE_PAUSE, state.sent);
    subscription.wake_all();
}
