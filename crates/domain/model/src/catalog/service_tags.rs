//! The list of all services, which is built, filtered and encoded once for all clients that wait for it.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use locks::Mutex;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Filter, Permissions, Row, Text};

/// The number of different permissions for which a list keeps its filtered copy.
const FILTERED_MAX: usize = 16;

/// A service name with the tags of all its instances.
type Entry = (Text, Vec<Text>);

/// The response to [`CatalogServices`](crate::CatalogServices): service names with their tags, sorted by name.
///
/// The list is immutable, and its clones share their caches.
#[derive(Clone, Default)]
pub struct ServiceTags(Arc<List>);

#[derive(Default)]
struct List {
    entries: Vec<Entry>,
    /// Compact and indented JSON, cached by the HTTP API.
    rendered: [OnceLock<Arc<[u8]>>; 2],
    /// The most recent results of filtering, oldest first.
    filtered: Mutex<VecDeque<(Permissions, ServiceTags)>>,
}

impl ServiceTags {
    /// Returns the cache for the list's JSON.
    pub fn rendered(&self, pretty: bool) -> &OnceLock<Arc<[u8]>> {
        &self.0.rendered[usize::from(pretty)]
    }

    fn visible_to(&self, permissions: &Permissions) -> Self {
        let cache = || self.0.filtered.lock();
        if let Some((_, list)) = cache().iter().find(|(known, _)| known == permissions) {
            return list.clone();
        }
        let list: Self =
            self.iter().filter(|entry| entry.is_visible(permissions)).cloned().collect();
        let mut cache = cache();
        if cache.len() == FILTERED_MAX {
            cache.pop_front();
        }
        cache.push_back((permissions.clone(), list.clone()));
        list
    }
}

impl Filter for ServiceTags {
    fn row_count(&self) -> usize {
        self.len()
    }

    fn filter(&mut self, permissions: &Permissions) {
        if permissions.as_partly_enforced().is_some() {
            *self = self.visible_to(&permissions.unobserved());
            // The cache skips the checks, which report what would be denied.
            for entry in self.iter() {
                entry.is_visible(permissions);
            }
        } else if !permissions.is_unlimited() {
            *self = self.visible_to(permissions);
        }
    }
}

impl From<Vec<Entry>> for ServiceTags {
    fn from(entries: Vec<Entry>) -> Self {
        Self(Arc::new(List { entries, ..List::default() }))
    }
}

impl FromIterator<Entry> for ServiceTags {
    fn from_iter<I: IntoIterator<Item = Entry>>(entries: I) -> Self {
        Self::from(Vec::from_iter(entries))
    }
}

impl Deref for ServiceTags {
    type Target = [Entry];

    fn deref(&self) -> &[Entry] {
        &self.0.entries
    }
}

impl PartialEq for ServiceTags {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl fmt::Debug for ServiceTags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.entries.fmt(f)
    }
}

impl Serialize for ServiceTags {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.entries.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ServiceTags {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Access, Policy, Resource};

    #[test]
    fn only_equal_permissions_share_a_filtered_list() {
        let names = (0..2 * FILTERED_MAX).map(|number| Text::from(format!("s{number:02}")));
        let all: ServiceTags = names.map(|name| (name, Vec::new())).collect();
        let filtered = |name: &Text| {
            let policy =
                Policy::new([(Resource::Service, name.clone(), Access::Read)], Access::Deny);
            let mut list = all.clone();
            list.filter(&Permissions::limited(policy, false));
            list
        };
        for entry in all.iter() {
            let list = filtered(&entry.0);
            assert_eq!(&*list, std::slice::from_ref(entry));
            assert!(Arc::ptr_eq(&list.0, &filtered(&entry.0).0));
        }
        assert_eq!(all.0.filtered.lock().len(), FILTERED_MAX);
    }
}
