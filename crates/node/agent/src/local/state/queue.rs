//! The queue of catalog updates, in order and without duplicates.

use std::collections::BTreeMap;

use model::Text;
use rpc::Source;

/// An item to synchronise with the catalog. Keys are lower-case ids.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::local) enum Item {
    /// The node's own entry.
    Node,
    /// A service, registered or removed.
    Service(Text),
    /// A check, registered or removed.
    Check(Text),
}

/// The client that has asked for an update, and that history names as its author.
#[derive(Clone)]
pub(in crate::local) struct Requester {
    /// The token to try before the item's own; empty for the default token, and `None` once it was denied.
    pub(in crate::local) token: Option<Text>,
    /// Its address; `None` for the agent itself.
    pub(in crate::local) source: Option<Source>,
}

/// A queue of items.
///
/// Positions only increase. An item is done when all items that wait or are being sent have higher
/// positions than it had.
#[derive(Clone, Default)]
pub(in crate::local) struct Queue {
    by_position: BTreeMap<u64, Item>,
    positions: BTreeMap<Item, u64>,
    last_position: u64,
    enqueue_count: u64,
    /// The requester of the change that is being applied.
    pub(in crate::local) current_requester: Option<Requester>,
    /// The requesters of the updates that are queued or deferred.
    pub(in crate::local) requesters: BTreeMap<Item, Requester>,
}

impl Queue {
    /// Appends an item unless it is queued already, and returns its position. The change supersedes an earlier request.
    pub(in crate::local) fn enqueue(&mut self, item: Item) -> u64 {
        self.requesters.remove(&item);
        self.enqueue_update(item)
    }

    /// Like [`Self::enqueue`], but an earlier requester stays unless there is a current one.
    pub(in crate::local) fn enqueue_update(&mut self, item: Item) -> u64 {
        self.note_requester(&item);
        self.enqueue_count += 1;
        if let Some(position) = self.positions.get(&item) {
            return *position;
        }
        self.last_position += 1;
        self.insert(self.last_position, item);
        self.last_position
    }

    /// Makes the current requester, if there is one, the author of the item's next update.
    pub(in crate::local) fn note_requester(&mut self, item: &Item) {
        if let Some(requester) = &self.current_requester {
            self.requesters.insert(item.clone(), requester.clone());
        }
    }

    /// Returns an item to its former position, unless it was queued again in the meantime.
    pub(in crate::local) fn requeue(&mut self, position: u64, item: Item) {
        if !self.positions.contains_key(&item) {
            self.insert(position, item);
        }
    }

    fn insert(&mut self, position: u64, item: Item) {
        self.by_position.insert(position, item.clone());
        self.positions.insert(item, position);
    }

    /// Removes the first item. The node's own entry comes last, since every registration of a
    /// service or check contains it.
    pub(in crate::local) fn pop(&mut self) -> Option<(u64, Item)> {
        let mut first = self.by_position.iter();
        let other = first.by_ref().find(|(_, item)| **item != Item::Node);
        let position = match other {
            Some((position, _)) => *position,
            None => *self.by_position.first_key_value()?.0,
        };
        let item = self.by_position.remove(&position)?;
        self.positions.remove(&item);
        Some((position, item))
    }

    /// Returns the item with the lowest position.
    pub(in crate::local) fn first(&self) -> Option<&Item> {
        self.by_position.values().next()
    }

    /// Removes an item and returns its position.
    pub(in crate::local) fn remove(&mut self, item: &Item) -> Option<u64> {
        let position = self.positions.remove(item)?;
        self.by_position.remove(&position);
        Some(position)
    }

    /// Whether the item is queued.
    pub(in crate::local) fn contains(&self, item: &Item) -> bool {
        self.positions.contains_key(item)
    }

    /// The position of an item; 0, which is before all others, if it is not queued.
    pub(in crate::local) fn position(&self, item: &Item) -> u64 {
        self.positions.get(item).copied().unwrap_or(0)
    }

    /// The highest position assigned so far.
    pub(in crate::local) fn last_position(&self) -> u64 {
        self.last_position
    }

    /// How often an item was enqueued, including items that were queued already.
    pub(in crate::local) fn enqueue_count(&self) -> u64 {
        self.enqueue_count
    }

    /// The position of the first queued item.
    pub(in crate::local) fn first_position(&self) -> Option<u64> {
        self.by_position.first_key_value().map(|(at, _)| *at)
    }

    /// Whether the queue is empty.
    pub(in crate::local) fn is_empty(&self) -> bool {
        self.by_position.is_empty()
    }

    /// Returns the items from one position to another, both included.
    pub(in crate::local) fn between(&self, first: u64, last: u64) -> Vec<Item> {
        let items = self.by_position.range(first..).take_while(|(position, _)| **position <= last);
        items.map(|(_, item)| item.clone()).collect()
    }

    /// The queued items.
    pub(in crate::local) fn items(&self) -> impl Iterator<Item = &Item> {
        self.positions.keys()
    }
}
