//! The feeds of a server: which one a subscriber reads, and their limits.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use locks::{Mutex, MutexGuard};
use model::subscription::{ListChanges, ListQuery};
use model::{Access, Index, Permissions, Resource, parent_folder};
use state::View;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::feed::{Feed, Reading};
use crate::local::LocalServer;
use crate::reads::selection::Selection;

/// The most feeds of a server.
const FEEDS_MAX: usize = 65_536;

/// The most feeds of one query, for tokens that see different parts of it.
const VIEWS_MAX: usize = 256;

/// How long a feed is kept without a subscriber. Its changes let those resume that have lost their connection.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The time between two searches for unused feeds.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Feeds {
    table: Mutex<Table>,
    /// The memory of all feeds, which they keep up to date.
    memory: Arc<AtomicUsize>,
    memory_max: usize,
    added: Notify,
}

#[derive(Default)]
struct Table {
    by_query: BTreeMap<Vec<u8>, Vec<Slot>>,
    count: usize,
    swept: Option<Instant>,
}

struct Slot {
    permissions: Permissions,
    feed: Feed,
    used: Instant,
}

impl Feeds {
    /// Creates the feeds of a server, which may take so many bytes together.
    pub(super) fn new(memory_max: usize) -> Self {
        Self { table: Mutex::default(), memory: Arc::default(), memory_max, added: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    /// Reads the feed for permissions that were resolved when the ACLs had this index.
    pub(super) async fn read(
        &self,
        local: &LocalServer,
        request: &ListChanges,
        selection: Option<&Selection>,
        permissions: &Permissions,
        acl_index: Index,
    ) -> Reading {
        // An expression could probe the credentials of checks, which a shared feed has.
        if permissions.is_unlimited()
            || (selection.is_none()
                && hides_nothing(&request.query, &local.state.view(), permissions))
        {
            let Some(feed) = self.find(&request.query, selection, &Permissions::unlimited()) else {
                return Reading::Declined;
            };
            match feed.read(local, request, acl_index, self.memory_max).await {
                // Only those who may write a check see its credentials.
                Reading::Found(found) if found.has_credentials && !permissions.is_unlimited() => {}
                // Lookups ignore the case of a service's name, and rules don't.
                Reading::Found(found)
                    if !found.services.iter().all(|it| reads(permissions, it)) => {}
                // The shared feed of a missing folder changes with hidden keys of its parent too.
                Reading::Found(found)
                    if found.is_missing_folder && !reads_parent(&request.query, permissions) => {}
                reading => return reading,
            }
        }
        match self.find(&request.query, selection, permissions) {
            Some(feed) => feed.read(local, request, acl_index, self.memory_max).await,
            None => Reading::Declined,
        }
    }

    /// Returns the feed of a query and permissions; `None` beyond the limits.
    fn find(
        &self,
        query: &ListQuery,
        selection: Option<&Selection>,
        permissions: &Permissions,
    ) -> Option<Feed> {
        let criteria = selection.map(|it| &it.criteria);
        let (key, now) = (protocol::subscription::identify(query, criteria), Instant::now());
        let mut table = self.lock();
        let slots = table.by_query.get_mut(&key).map_or(&mut [][..], Vec::as_mut_slice);
        if let Some(slot) = slots.iter_mut().find(|slot| slot.permissions == *permissions) {
            // A declined feed expires, since its list may fit again.
            if slot.feed.is_declined() {
                return None;
            }
            slot.used = now;
            return Some(slot.feed.clone());
        }
        if slots.len() >= VIEWS_MAX || table.count >= FEEDS_MAX {
            return None;
        }
        let feed =
            Feed::new(query, selection.cloned(), permissions.clone(), Arc::clone(&self.memory));
        let slot = Slot { permissions: permissions.clone(), feed: feed.clone(), used: now };
        table.by_query.entry(key).or_default().push(slot);
        table.count += 1;
        self.added.notify_one();
        Some(feed)
    }

    /// Waits until there is a feed.
    pub(super) async fn until_used(&self) {
        while self.lock().count == 0 {
            self.added.notified().await;
        }
    }

    /// Removes the feeds that nobody reads any more.
    pub(super) fn sweep(&self) {
        let (mut table, now, mut unused) = (self.lock(), Instant::now(), Vec::new());
        if table.swept.is_some_and(|swept| now < swept + SWEEP_INTERVAL) {
            return;
        }
        table.by_query.retain(|_, slots| {
            for slot in slots.iter_mut() {
                if slot.feed.is_shared() {
                    slot.used = now;
                }
                slot.feed.shrink();
            }
            unused.extend(slots.extract_if(.., |slot| slot.used + IDLE_MAX < now));
            !slots.is_empty()
        });
        (table.count, table.swept) = (table.count - unused.len(), Some(now));
        metrics::gauge!("subscriptions.lists").set(table.count as f64);
        metrics::gauge!("subscriptions.list_bytes").set(self.memory.load(Relaxed) as f64);
        if !unused.is_empty() {
            scheduler::drop_in_background(unused);
        }
    }
}

fn reads(permissions: &Permissions, service: &[u8]) -> bool {
    permissions.allows(Resource::Service, service, Access::Read)
}

/// Returns whether the rules allow all keys in the parent of a listed folder.
fn reads_parent(query: &ListQuery, permissions: &Permissions) -> bool {
    let parent = query.key_prefix().and_then(|prefix| parent_folder(prefix));
    parent.is_none_or(|parent| permissions.allows_prefix(Resource::Key, parent, Access::Read))
}

/// Returns whether the rules leave the result of a query as it is, provided that they allow each spelling of its service.
///
/// Most tokens of applications differ, and yet see the same instances.
fn hides_nothing(query: &ListQuery, view: &View, permissions: &Permissions) -> bool {
    let reads_all =
        |resource, prefix: &[u8]| permissions.allows_prefix(resource, prefix, Access::Read);
    let sees_service =
        |name| reads(permissions, name) && !permissions.hides(Resource::Service, name);
    let sees_keys = |prefix| {
        let is_literal = |it| *view.resolve_prefix(prefix, it) == *prefix;
        let unlimited = Permissions::unlimited();
        reads_all(Resource::Key, prefix) && is_literal(permissions) && is_literal(&unlimited)
    };
    let sees_nodes = || reads_all(Resource::Node, b"");
    match query {
        ListQuery::KvList(it) => sees_keys(&it.prefix),
        ListQuery::KvKeys(it) => sees_keys(&it.prefix),
        ListQuery::HealthService(it) => sees_nodes() && sees_service(&it.service),
        ListQuery::CatalogService(it) => sees_nodes() && sees_service(&it.service),
        ListQuery::HealthChecks(it) => sees_nodes() && sees_service(&it.service),
        ListQuery::CatalogNodes(_) | ListQuery::NodeLookup(_) => sees_nodes(),
        ListQuery::CatalogServices(_) => reads_all(Resource::Service, b""),
        ListQuery::HealthNode(_) | ListQuery::HealthState(_) => {
            sees_nodes() && reads_all(Resource::Service, b"")
        }
    }
}
