//! What the subscriptions do for the agent's copies: they pass on their lists, and follow folders without a reader.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use model::Error;
use model::subscription::ListQuery;
use tokio::time::Instant;

use super::state::{LINGER, Subscription};
use super::{List, Subscriptions};
use crate::copies::Copies;
use crate::{Meta, ReadOptions};

/// The list of a subscription.
pub(crate) struct Followed {
    pub(crate) options: ReadOptions,
    pub(crate) list: Arc<List>,
    pub(crate) meta: Meta,
    /// The size of its encoded rows.
    pub(crate) bytes: usize,
    /// When a server has last answered for it.
    pub(crate) answered: Instant,
    /// Since when the agent gets no changes.
    pub(crate) lost_since: Option<Instant>,
}

/// How far the agent has come with a list that it is to follow.
pub(crate) enum Following {
    /// No server has answered yet.
    Pending,
    List(Box<Followed>),
    /// The servers keep no subscription for it, or the agent has no room for one.
    Declined,
    Failed(Error),
}

impl Subscription {
    fn followed(&self) -> Option<Followed> {
        let state = self.lock();
        let held = state.held.as_ref()?;
        Some(Followed {
            options: self.options.clone(),
            list: Arc::clone(&held.list),
            meta: held.meta,
            bytes: held.bytes,
            answered: held.received,
            lost_since: state.lost_since,
        })
    }

    /// Makes each further answer go to the copies, and the present list if it is followed.
    pub(super) fn begin_copying(&self, copies: &Copies) {
        if !self.is_copied.swap(true, Relaxed) && self.is_live() {
            self.copy_to(copies);
        }
    }

    /// Passes on the list that a server has just confirmed.
    pub(super) fn copy_to(&self, copies: &Copies) {
        if self.is_copied.load(Relaxed)
            && let Some(followed) = self.followed()
        {
            copies.record_followed(&followed);
        }
    }

    fn is_followed(&self) -> bool {
        let now = Instant::now();
        now < self.lock().followed_until(now)
    }

    fn is_live(&self) -> bool {
        self.is_followed() && self.lock().lost_since.is_none()
    }
}

impl Subscriptions {
    /// Follows a list for the copies, until some time after the last call.
    pub(crate) fn follow(self: &Arc<Self>, query: &ListQuery, options: &ReadOptions) -> Following {
        let Some(reader) = self.subscribe(query, options, true) else { return Following::Declined };
        let (subscription, now) = (&reader.subscription, Instant::now());
        subscription.is_copied.store(true, Relaxed);
        let mut state = subscription.lock();
        if now < state.declined_until {
            return Following::Declined;
        }
        let was_followed = now < state.followed_until(now);
        state.cached_until = state.cached_until.max(now + LINGER);
        if !was_followed {
            state.wants_check = true;
            subscription.needed.notify_one();
        }
        let failure = state.failure.as_ref().map(|(_, _, error)| error.clone());
        drop(state);
        match subscription.followed() {
            Some(followed) if was_followed => Following::List(Box::new(followed)),
            Some(_) => Following::Pending,
            None => failure.map_or(Following::Pending, Following::Failed),
        }
    }

    /// Returns the copied lists whose changes the agent waits for.
    pub(crate) fn followed(&self) -> Vec<Followed> {
        let table = self.lock();
        let all = table.slots.values().map(|slot| &slot.subscription);
        let copied = all.filter(|subscription| subscription.is_copied.load(Relaxed));
        let followed = copied.filter(|subscription| subscription.is_followed());
        followed.filter_map(|subscription| subscription.followed()).collect()
    }
}
