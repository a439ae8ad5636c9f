//! One read of a subscription: decides when the list that the agent has is good enough.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use model::{Error, Index};
use tokio::time::{Instant, sleep_until};

use super::state::{State, Subscription};
use super::{CacheControl, Subscribed};
use crate::{RPC_HOLD_TIMEOUT, ReadOptions};

/// How long a list is kept up to date after its last cached read, as a current Consul does.
const CACHE_LINGER: Duration = Duration::from_secs(72 * 60 * 60);

/// The same for an empty list. Any name that a DNS client has misspelled is one.
const EMPTY_CACHE_LINGER: Duration = Duration::from_secs(10 * 60);

/// A read in progress. Its subscription doesn't end before it.
pub(super) struct Reader {
    pub(super) subscription: Arc<Subscription>,
    is_watching: bool,
}

/// What a read asks for.
struct Asked {
    /// The number of requests that were sent before it arrived.
    ticket: u64,
    arrived: Instant,
    /// The index that the list has to be newer than, until the deadline; 0 accepts any.
    index: Index,
    deadline: Instant,
    cache: Option<CacheControl>,
    /// Whether it has taken a second ticket, because it has waited in vain or beyond the token's life.
    has_new_ticket: bool,
}

enum Step {
    Return(Option<Result<Subscribed, Error>>),
    /// It needs the answer to a request that was sent after it arrived.
    Ask,
    Watch,
}

impl Reader {
    pub(super) fn new(subscription: Arc<Subscription>) -> Self {
        subscription.lock().readers += 1;
        Self { subscription, is_watching: false }
    }

    /// Returns `None` if the servers don't keep the list. With `is_kept_current`, the agent follows it after this read.
    pub(super) async fn read(
        mut self,
        options: &ReadOptions,
        cache: Option<CacheControl>,
        is_kept_current: bool,
    ) -> Option<Result<Subscribed, Error>> {
        let (arrived, ticket) = (Instant::now(), self.subscription.lock().sent);
        let deadline = if options.index > 0 { arrived + options.wait } else { arrived };
        let mut asked =
            Asked { ticket, arrived, index: options.index, deadline, cache, has_new_ticket: false };
        let Self { subscription, is_watching } = &mut self;
        let mut now = arrived;
        loop {
            // Created before the state is read, so that no notification is lost.
            let (answered, changed) =
                (subscription.answered.notified(), subscription.changed.notified());
            let waits_for_change = {
                let mut state = subscription.lock();
                match asked.decide(&state, now) {
                    Step::Return(result) => {
                        if is_kept_current && let Some(Ok(found)) = &result {
                            if state.followed_until(now) <= now {
                                subscription.needed.notify_one();
                            }
                            let is_empty = found.list.rows.count() == 0;
                            state.cached_until =
                                now + if is_empty { EMPTY_CACHE_LINGER } else { CACHE_LINGER };
                        }
                        return result;
                    }
                    Step::Ask => {
                        let is_asked = state.checking > asked.ticket.max(state.forgotten);
                        if !is_asked && !std::mem::replace(&mut state.wants_check, true) {
                            subscription.needed.notify_one();
                        }
                        false
                    }
                    Step::Watch => {
                        if state.followed_until(now) <= now {
                            subscription.needed.notify_one();
                        }
                        state.watchers += usize::from(!std::mem::replace(is_watching, true));
                        state.are_watchers_woken = false;
                        true
                    }
                }
            };
            if waits_for_change {
                futures::future::select(pin!(changed), pin!(sleep_until(deadline))).await;
            } else {
                answered.await;
            }
            now = Instant::now();
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let (mut state, now) = (self.subscription.lock(), Instant::now());
        (state.readers, state.used) = (state.readers - 1, now);
        if self.is_watching {
            state.watchers -= 1;
            // The task cancels the poll, whose answer would be too old for the next watcher.
            if state.watchers == 0 && !state.are_watchers_woken {
                self.subscription.needed.notify_one();
            }
        }
    }
}

impl Asked {
    fn decide(&mut self, state: &State, now: Instant) -> Step {
        if now < state.declined_until {
            return Step::Return(None);
        }
        let error = self.error(state);
        let Some(held) = &state.held else {
            return error.map_or(Step::Ask, |error| Step::Return(Some(Err(error))));
        };
        if let Some(error) = error {
            return Step::Return(Some(Err(error)));
        }
        let is_expired = held.expires.is_some_and(|expires| expires <= now);
        let is_current = now < state.cached_until && state.lost_since.is_none() && !is_expired;
        let is_cached =
            is_current && self.cache.is_some_and(|cache| cache.max_age != Some(Duration::ZERO));
        // The index of a listing without keys rises with any write, of which only a new answer tells.
        let lacks_keys = held.list.query.key_prefix().is_some() && held.list.rows.count() == 0;
        let has_risen = lacks_keys && held.meta.index > self.index;
        let is_unchanged = !has_risen && !held.version.recency.is_newer_than(self.index);
        if is_unchanged && now < self.deadline {
            let is_index_unknown = lacks_keys && !is_cached && state.confirmed <= self.ticket;
            return if is_index_unknown { Step::Ask } else { Step::Watch };
        }
        // An old answer doesn't tell whether its server still hears from the leader.
        if (is_expired || is_unchanged) && !std::mem::replace(&mut self.has_new_ticket, true) {
            self.ticket = state.sent;
        }
        if !is_cached && state.confirmed <= self.ticket {
            return Step::Ask;
        }
        let (list, meta) = (Arc::clone(&held.list), held.meta);
        Step::Return(Some(Ok(Subscribed { list, meta, is_cached })))
    }

    /// Returns the error of a request that this read would have got itself.
    fn error(&self, state: &State) -> Option<Error> {
        let (number, at, error) = state.failure.as_ref()?;
        // A request that was sent earlier may have waited for a leader for most of its time before this read arrived.
        (*number > self.ticket || *at >= self.arrived + RPC_HOLD_TIMEOUT).then(|| error.clone())
    }
}
