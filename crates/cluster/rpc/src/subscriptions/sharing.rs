//! Finds the list that another subscription already has, so that the same rows are decoded, kept and rendered once.
//!
//! Most tokens of applications differ, and yet see the same rows. A server still authorizes each subscription, and names the
//! digest of the rows that its token may see. Only that digest leads to a shared list.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use locks::Mutex;
use model::Text;
use model::subscription::{ListQuery, ListUpdate};
use tokio::sync::OnceCell;

use super::List;

/// All that the responses with a list depend on, besides the parameters of their requests.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Content {
    datacenter: Text,
    query: Vec<u8>,
    digest: [u64; 2],
    bytes: usize,
}

/// The lists that the subscriptions of an agent have.
#[derive(Default)]
pub(super) struct SharedLists(Mutex<HashMap<Content, Weak<SharedList>>>);

/// The place of a list. Other subscriptions find it until the last one drops it.
pub(super) struct SharedList {
    /// The first subscription that gets these rows sets it.
    pub(super) list: OnceCell<Arc<List>>,
    content: Content,
    table: Arc<SharedLists>,
}

impl SharedLists {
    /// Returns the place of the list to which an update leads.
    pub(super) fn find(
        self: &Arc<Self>,
        datacenter: &Text,
        query: &ListQuery,
        update: &ListUpdate,
    ) -> Arc<SharedList> {
        let content = Content {
            datacenter: datacenter.clone(),
            query: protocol::subscription::identify(query, None),
            digest: update.version.digest.0,
            bytes: update.bytes,
        };
        let mut places = self.0.lock();
        if let Some(place) = places.get(&content).and_then(Weak::upgrade) {
            return place;
        }
        let (list, table) = (OnceCell::new(), Arc::clone(self));
        let place = Arc::new(SharedList { list, content: content.clone(), table });
        places.insert(content, Arc::downgrade(&place));
        place
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.0.lock().len()
    }
}

impl Drop for SharedList {
    fn drop(&mut self) {
        let mut places = self.table.0.lock();
        // Another thread may have made a new place for the same rows meanwhile.
        if places.get(&self.content).is_some_and(|place| place.strong_count() == 0) {
            places.remove(&self.content);
        }
    }
}
