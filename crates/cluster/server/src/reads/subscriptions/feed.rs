//! One list as one set of permissions sees it. The first subscriber after a change reads it again; the others get its splices.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use model::subscription::{ListChanges, ListQuery, ListUpdate, ListVersion, Recency, Rows};
use model::{Index, Permissions, ReadRequest, Text};
use protocol::subscription::{Published, TooLarge};
use scheduler::Priority;
use state::{ReadContext, RowBudget, Subscription, View, WatchSet};
use tokio::sync::Mutex;

use crate::local::LocalServer;
use crate::reads::registry;
use crate::reads::selection::{self, Selection};

/// The most bytes of encoded rows in a list.
const LIST_BYTES_MAX: usize = 16 << 20;

/// The most rows that are visited for a list.
const LIST_ROWS_MAX: usize = 250_000;

/// The most spellings of one service's name in a list.
const SPELLINGS_MAX: usize = 64;

/// The most bytes that are encoded on the event loop.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// The result of reading a feed.
pub(super) enum Reading {
    Found(Box<Found>),
    /// The permissions may be outdated.
    AclsChanged,
    /// The list exceeds a limit.
    Declined,
}

/// A list at one view.
pub(super) struct Found {
    pub(super) update: ListUpdate,
    /// The index for the header.
    pub(super) index: Index,
    pub(super) is_filtered: bool,
    pub(super) is_empty: bool,
    /// Whether it lists a missing folder, so that its version depends on the parent folder.
    pub(super) is_missing_folder: bool,
    /// Each spelling of the service's name that the feed of one service has ever had in a row.
    pub(super) services: Arc<Vec<Text>>,
    /// Whether the feed has ever had a check with credentials, which its changes may still contain.
    pub(super) has_credentials: bool,
    pub(super) view: View,
    pub(super) watch: Arc<WatchSet>,
    /// Keeps the feed while its subscriber waits.
    pub(super) listener: Feed,
}

#[derive(Clone)]
pub(super) struct Feed(Arc<Mutex<State>>);

struct State {
    request: ReadRequest,
    selection: Option<Selection>,
    permissions: Permissions,
    /// `None` once it has exceeded a limit.
    list: Option<Published>,
    services: Arc<Vec<Text>>,
    has_credentials: bool,
    /// `None` unless the list is the result of that read.
    read: Option<Read>,
    /// Its part of the memory of all feeds, and their sum.
    memory: (usize, Arc<AtomicUsize>),
}

/// The last execution of the request.
struct Read {
    index: Index,
    recency: Recency,
    is_filtered: bool,
    is_missing_folder: bool,
    basis: Basis,
}

/// What tells whether the result of a request is still the same.
struct Basis {
    watch: Arc<WatchSet>,
    changes: Subscription,
    unwatched: [Index; 2],
}

/// How much work one attempt may do.
#[derive(Clone, Copy)]
struct Effort {
    rows: usize,
    bytes: usize,
}

impl Feed {
    pub(super) fn new(
        query: &ListQuery,
        selection: Option<Selection>,
        permissions: Permissions,
        sum: Arc<AtomicUsize>,
    ) -> Self {
        let (request, list) = (query.clone().into(), Some(Published::new(query)));
        let services = Arc::default();
        let state = State {
            request,
            selection,
            permissions,
            list,
            services,
            has_credentials: false,
            read: None,
            memory: (0, sum),
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Returns whether a request reads it, or waits for it to change.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// Returns whether it has exceeded a limit.
    pub(super) fn is_declined(&self) -> bool {
        self.0.try_lock().is_ok_and(|state| state.list.is_none())
    }

    /// Frees what only a subscriber that starts needs.
    pub(super) fn shrink(&self) {
        if let Ok(mut state) = self.0.try_lock() {
            state.list.iter_mut().for_each(Published::shrink);
            state.count_memory();
        }
    }

    /// Returns the changes up to the newest view, if its ACLs have this index and all feeds fit into `memory_max`.
    pub(super) async fn read(
        self,
        local: &LocalServer,
        request: &ListChanges,
        acl_index: Index,
        memory_max: usize,
    ) -> Reading {
        let mut state = Arc::clone(&self.0).lock_owned().await;
        // Taken under the lock, so the list never goes back.
        let view = local.state.view();
        if view.acl_index(&mut WatchSet::disabled()) != acl_index {
            return Reading::AclsChanged;
        }
        if state.list.is_none() {
            return Reading::Declined;
        }
        // Without rows, a read gives what to watch, and the index of its tables.
        let mut watch = WatchSet::enabled();
        let (permissions, budget) = (&state.permissions, &RowBudget::new(0));
        let cx = ReadContext { watch: &mut watch, permissions, budget };
        let table_index = registry::read(&state.request, &view, cx).index;
        let unwatched = view.watch_closely(&state.request, &mut watch);
        let is_current = |Read { basis, .. }: &Read| {
            basis.unwatched == unwatched
                && *basis.watch == watch
                && basis.changes.is_unchanged_in(&view)
        };
        let mut basis = None;
        if !state.read.as_ref().is_some_and(is_current) {
            // Subscribed before a long read, after which the view is likely outdated.
            let changes = local.state.subscribe(&view, &watch);
            (state.read, basis) =
                (None, Some(Basis { watch: Arc::new(watch), changes, unwatched }));
        }
        let inline = Effort { rows: local.config.step_rows_max, bytes: INLINE_BYTES_MAX };
        let mut found = state.update(request, &view, &mut basis, inline);
        if found.is_err() {
            let (request, view) = (request.clone(), view.clone());
            // A replaced row is encoded too.
            let bytes = LIST_BYTES_MAX + state.list.as_ref().map_or(0, Published::bytes);
            let effort = Effort { rows: LIST_ROWS_MAX, bytes };
            let work = move || (state.update(&request, &view, &mut basis, effort), state);
            (found, state) = Box::pin(scheduler::offload(Priority::Low, work)).await;
        }
        let fits = state.count_memory() <= memory_max;
        let update = found.ok().filter(|update| fits && update.bytes <= LIST_BYTES_MAX);
        let (Some(update), Some(read), Some(list)) = (update, &state.read, &state.list) else {
            scheduler::drop_in_background((state.list.take(), state.read.take()));
            state.count_memory();
            return Reading::Declined;
        };
        // The index of keys is that of their last change, if they have had one.
        let is_keys = request.query.key_prefix().is_some();
        let has_own_index = is_keys && !read.is_missing_folder;
        Reading::Found(Box::new(Found {
            update,
            index: if has_own_index { read.index } else { read.index.max(table_index) },
            is_filtered: read.is_filtered,
            is_empty: list.rows().count() == 0,
            is_missing_folder: read.is_missing_folder,
            services: Arc::clone(&state.services),
            has_credentials: state.has_credentials,
            view,
            watch: Arc::clone(&read.basis.watch),
            listener: self,
        }))
    }
}

impl State {
    /// Executes the request if there is a new basis, and returns the changes for a subscriber.
    fn update(
        &mut self,
        request: &ListChanges,
        view: &View,
        basis: &mut Option<Basis>,
        effort: Effort,
    ) -> Result<ListUpdate, TooLarge> {
        let _scope =
            scheduler::profile::enter(format_args!("subscription {}", self.request.name()));
        let list = self.list.as_mut().ok_or(TooLarge)?;
        if basis.is_some() {
            let (permissions, budget) = (&self.permissions, &RowBudget::new(effort.rows));
            let cx = ReadContext { watch: &mut WatchSet::disabled(), permissions, budget };
            let (mut found, remainder) =
                selection::read(&self.request, self.selection.as_ref(), view, cx);
            if budget.is_exceeded() {
                return Err(TooLarge);
            }
            let is_concealed = found.conceal_for(&self.request, view, permissions);
            let is_filtered = found.response.filter_for(&self.request, permissions) || is_concealed;
            let is_filtered = remainder.apply(&mut found.response) || is_filtered;
            // No client waits for a lookup, whose indexes change with every node.
            let is_lookup = matches!(request.query, ListQuery::NodeLookup(_));
            let (index, recency) =
                (found.index, if is_lookup { Recency::default() } else { found.recency() });
            let is_missing_folder = found.is_missing_folder;
            let rows = request.query.rows(found.response).filter(|it| it.count() <= effort.rows);
            let rows = rows.ok_or(TooLarge)?;
            note_services(&mut self.services, &request.query, &rows)?;
            self.has_credentials |= has_credentials(&rows);
            list.replace(rows, effort.bytes)?;
            self.read = basis.take().map(|basis| Read {
                index,
                recency,
                is_filtered,
                is_missing_folder,
                basis,
            });
        }
        let recency = self.read.as_ref().ok_or(TooLarge)?.recency;
        let (splices, starts_over) = list.changes(request, effort.bytes)?;
        let (version, bytes) = (ListVersion { digest: list.digest(), recency }, list.bytes());
        Ok(ListUpdate {
            version,
            applied: view.index(),
            bytes,
            starts_over,
            splices,
            expires_in: None,
        })
    }

    /// Updates the memory of all feeds, and returns it.
    fn count_memory(&mut self) -> usize {
        let now = self.list.as_ref().map_or(0, Published::memory);
        let change = now.wrapping_sub(std::mem::replace(&mut self.memory.0, now));
        self.memory.1.fetch_add(change, Relaxed).wrapping_add(change)
    }
}

impl Drop for State {
    fn drop(&mut self) {
        self.memory.1.fetch_sub(self.memory.0, Relaxed);
    }
}

fn has_credentials(rows: &Rows) -> bool {
    match rows {
        Rows::Instances(rows) => {
            rows.iter().flat_map(|it| &it.checks).any(|it| it.has_credentials())
        }
        Rows::Checks(rows) => rows.iter().any(|it| it.has_credentials()),
        Rows::Nodes(_) | Rows::Services(_) | Rows::Entries(_) | Rows::Keys(_) => false,
    }
}

fn note_services(
    known: &mut Arc<Vec<Text>>,
    query: &ListQuery,
    rows: &Rows,
) -> Result<(), TooLarge> {
    let mut note = |name: &Text| {
        if !known.contains(name) {
            Arc::make_mut(known).push(name.clone());
        }
        if known.len() > SPELLINGS_MAX { Err(TooLarge) } else { Ok(()) }
    };
    match (query, rows) {
        (_, Rows::Instances(rows)) => rows.iter().try_for_each(|row| note(&row.service.name)),
        (ListQuery::HealthChecks(_), Rows::Checks(rows)) => {
            rows.iter().try_for_each(|row| note(&row.service_name))
        }
        _ => Ok(()),
    }
}
