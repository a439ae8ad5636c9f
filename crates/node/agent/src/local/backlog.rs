//! The registrations that wait for room in the catalog.
//!
//! They stay out of the queue, so they delay no other update. While the queue is empty, each gets one attempt, and after
//! each comparison a few get another. Successes don't count, so all follow at once when there is room again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use model::{Error, Text};

use super::fallback::Fallback;
use super::state::{Item, State};
use super::sync::Push;

/// The refusals for one token after which its refused items wait for the next comparison.
const REFUSALS_MAX: usize = 8;

/// The services and checks that are set aside. A service that the catalog lacks stands for its checks.
#[derive(Clone, Default)]
pub(super) struct Backlog {
    /// Each item with the number of its last refusal; 0 if it has had no attempt.
    items: BTreeMap<Item, u64>,
    last_refusal: u64,
    /// The items that may get an attempt before the next comparison, in order.
    due: VecDeque<Item>,
    /// The refusals of each token since the last comparison.
    refusals: BTreeMap<Text, usize>,
    /// The queue position up to which new services were set aside.
    searched: u64,
}

impl Backlog {
    pub(super) fn contains(&self, item: &Item) -> bool {
        self.items.contains_key(item)
    }

    /// Takes an item out, and returns whether it was set aside.
    pub(super) fn remove(&mut self, item: &Item) -> bool {
        self.items.remove(item).is_some()
    }

    /// Whether an item may get an attempt before the next comparison.
    pub(super) fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Begins a round with the items that still differ from the catalog. Those that have waited longest come first.
    pub(super) fn compared(&mut self, differences: &BTreeSet<Item>) {
        self.items.retain(|item, _| differences.contains(item));
        let mut due = Vec::from_iter(self.items.iter().map(|(item, refusal)| (*refusal, item)));
        due.sort_unstable();
        self.due = due.into_iter().map(|(_, item)| item.clone()).collect();
        self.refusals.clear();
    }
}

impl State {
    /// Sets aside the items of a command that was refused for room. The statuses of its checks go on without them.
    pub(super) fn set_aside(&mut self, push: &Push) {
        if push.fallback == Some(Fallback::Status) {
            return;
        }
        let has_service = push.covers.iter().any(|(_, item)| matches!(item, Item::Service(_)));
        for (position, item) in &push.covers {
            match item {
                Item::Service(key) if self.services.contains_key(key) => {
                    self.note_refusal(item, &push.token);
                }
                // A check that is queued has changed in the meantime, and begins again.
                Item::Check(key) if self.checks.contains_key(key) && !self.queue.contains(item) => {
                    if !has_service {
                        self.note_refusal(item, &push.token);
                    }
                    if self.may_be_in_catalog(item) {
                        if !has_service {
                            self.fallbacks.set(key, Fallback::Status);
                        }
                        self.queue.requeue(*position, item.clone());
                    }
                }
                Item::Node | Item::Service(_) | Item::Check(_) => {}
            }
        }
    }

    fn note_refusal(&mut self, item: &Item, token: &Text) {
        let backlog = &mut self.backlog;
        backlog.last_refusal += 1;
        backlog.items.insert(item.clone(), backlog.last_refusal);
        *backlog.refusals.entry(token.clone()).or_default() += 1;
    }

    /// Forgets the refusals of a registration that was taken back, which the backlog doesn't retry.
    pub(super) fn forget_refusal(&mut self, item: &Item) {
        self.backlog.remove(item);
        self.rejections.remove(item);
        if self.backlog.items.is_empty() {
            self.backlog.refusals.clear();
        }
    }

    /// Moves the queued services that the catalog lacks behind all other updates, up to this position.
    ///
    /// After a start or an outage there may be thousands, which the servers are likely to refuse too.
    pub(super) fn postpone_new_services(&mut self, last_position: u64) {
        let first_position = self.backlog.searched + 1;
        self.backlog.searched = self.backlog.searched.max(last_position);
        for item in self.queue.between(first_position, last_position) {
            if matches!(&item, Item::Service(key) if self.services.contains_key(key))
                && !self.may_be_in_catalog(&item)
            {
                self.queue.remove(&item);
                self.backlog.items.entry(item.clone()).or_default();
                self.backlog.due.push_back(item);
            }
        }
    }

    /// Queues up to `count` items of the backlog that are due.
    pub(super) fn queue_from_backlog(&mut self, count: usize) {
        let mut queued = 0;
        while queued < count
            && let Some(item) = self.backlog.due.pop_front()
        {
            let Some(&refusal) = self.backlog.items.get(&item) else { continue };
            let refusals = self.backlog.refusals.get(&self.own_token(&item));
            if refusal == 0 || refusals.is_none_or(|&refusals| refusals < REFUSALS_MAX) {
                // A service leaves the backlog when it is sent, together with its checks.
                if matches!(item, Item::Check(_)) {
                    self.backlog.remove(&item);
                }
                self.queue.enqueue_update(item);
                queued += 1;
            }
        }
    }

    /// Queues the checks of a service that leaves the backlog. Without them it would look healthy.
    pub(super) fn readmit_checks_of(&mut self, service_key: &Text) {
        if self.backlog.remove(&Item::Service(service_key.clone())) {
            for key in self.keys_of_checks(service_key) {
                self.backlog.remove(&Item::Check(key.clone()));
                self.queue.enqueue_update(Item::Check(key));
            }
        }
    }

    /// Whether a check can't be in the catalog before it, or its service, has left the backlog.
    pub(super) fn waits_for_room(&self, key: &Text) -> bool {
        if self.backlog.items.is_empty() {
            return false;
        }
        let Some(local_check) = self.checks.get(key) else { return false };
        let service = Item::Service(local_check.check.service_id.to_lowercase());
        let waits = |item: &Item| self.backlog.contains(item) && !self.may_be_in_catalog(item);
        waits(&service) || waits(&Item::Check(key.clone()))
    }
}

/// Whether the servers have no room for it.
pub(super) fn is_full(error: &Error) -> bool {
    matches!(error.kind(), Error::Full(_))
}
