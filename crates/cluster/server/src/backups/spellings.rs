//! Compares stores by their place, since one directory has many spellings.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;

use crate::local::config::CheckSetting;

/// Some stores, each with its symbolic links resolved.
#[derive(Default)]
pub(super) struct Spellings {
    check: Option<Arc<dyn CheckSetting>>,
    resolved: BTreeMap<String, String>,
}

impl Spellings {
    /// Resolves these stores on this server's file system.
    pub(super) async fn resolve(check: Option<Arc<dyn CheckSetting>>, stores: Vec<String>) -> Self {
        let Some(resolver) = &check else { return Self::default() };
        let resolved = join_all(stores.iter().map(|store| resolver.resolve(store.clone()))).await;
        Self { resolved: stores.into_iter().zip(resolved).collect(), check }
    }

    /// Returns whether this store was resolved.
    pub(super) fn has(&self, store: &str) -> bool {
        self.resolved.contains_key(store)
    }

    pub(super) fn is_same(&self, one: &str, other: &str) -> bool {
        match &self.check {
            Some(check) => check.is_same(self.real(one), self.real(other)),
            None => one == other,
        }
    }

    pub(super) fn is_within(&self, store: &str, place: &str) -> bool {
        match &self.check {
            Some(check) => check.is_within(self.real(store), self.real(place)),
            None => store == place,
        }
    }

    fn real<'a>(&'a self, store: &'a str) -> &'a str {
        self.resolved.get(store).map_or(store, String::as_str)
    }
}
