//! Immutable versions of the state, and the trait of read requests.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use model::subscription::Recency;
use model::{AclToken, Index, Permissions, ReadRequest, ReadResponse, Session, TypedRead, Uuid};

use crate::budget::RowBudget;
use crate::changes::{ChangeKey, ChangeKind};
use crate::state::State;
use crate::tables::Table;
use crate::watch::{ChangeSet, Registry, Subscription, Wakeups, WatchSet};

/// An immutable version of the state. Holding it doesn't block the writer.
#[derive(Clone)]
pub struct View(Arc<Version>);

pub(crate) struct Version {
    number: u64,
    state: State,
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("View")
            .field("version", &self.version())
            .field("log_index", &self.log_index())
            .field("term", &self.term())
            .field("restore_index", &self.restore_index())
            .finish_non_exhaustive()
    }
}

impl View {
    pub(crate) fn new(number: u64, state: State) -> Self {
        Self(Arc::new(Version { number, state }))
    }

    pub(crate) fn state(&self) -> &State {
        &self.0.state
    }

    /// Returns the version's number, which starts at 0 with each process and is not part of checkpoints.
    pub fn version(&self) -> u64 {
        self.0.number
    }

    /// Returns the index of the last applied log entry.
    pub fn log_index(&self) -> u64 {
        self.0.state.log_index
    }

    /// Returns the term of that entry.
    pub fn term(&self) -> u64 {
        self.0.state.term
    }

    /// Returns the index that the API shows for that entry.
    pub fn index(&self) -> Index {
        self.0.state.user_index(self.0.state.log_index)
    }

    /// Returns the index of the last restore; 0 if there was none.
    pub fn restore_index(&self) -> Index {
        self.0.state.restore_index
    }

    /// Returns the log's clock, in milliseconds since 1970.
    pub fn clock_ms(&self) -> u64 {
        self.0.state.clock_ms
    }

    /// Returns the newest log index at which a session lost a key whose lock-delay hasn't started; `None` if all have. The
    /// leader has to start them.
    pub fn newest_pending_lock_delay(&self) -> Option<u64> {
        self.0.state.lock_delays.newest_pending()
    }

    /// Returns all sessions, sorted by id.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.0.state.sessions.iter()
    }

    /// Returns the session with this id.
    pub fn session(&self, id: Uuid) -> Option<&Arc<Session>> {
        self.0.state.sessions.get(id)
    }

    /// Returns the keys that a session has locked.
    pub fn keys_locked_by(&self, session: Uuid) -> impl Iterator<Item = &model::Text> {
        self.state().kv.locked_by(session)
    }

    /// Returns the token with this id. The time that the lookup takes reveals nothing about existing ids.
    pub fn token(&self, id: &[u8]) -> Option<&Arc<AclToken>> {
        self.0.state.acls.get(id)
    }

    /// Returns all tokens, sorted by id.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<AclToken>> {
        self.0.state.acls.iter()
    }

    /// Watches what changes the rows of a response without waking a blocking query, and returns the indexes of what changes
    /// only its own indexes.
    pub fn watch_closely(&self, request: &ReadRequest, watch: &mut WatchSet) -> [Index; 2] {
        let State { indexes, reaped_index, .. } = self.state();
        match request {
            // Each check has the tags of its service.
            ReadRequest::HealthNode(it) => {
                watch.subject(&ChangeKey::new(ChangeKind::Node, &it.node.to_lowercase()));
            }
            ReadRequest::HealthChecks(_) | ReadRequest::HealthState(_) => {
                watch.table(Table::Services)
            }
            // The index of a partly hidden prefix depends on the ACLs.
            ReadRequest::KvList(_) | ReadRequest::KvKeys(_) => {
                return [*reaped_index, indexes.get(Table::Acls)];
            }
            _ => {}
        }
        [*reaped_index, 0]
    }

    /// Returns the number of keys.
    pub fn key_count(&self) -> usize {
        self.0.state.kv.len()
    }

    /// Returns an upper bound for the indexes of all remembered deletions; 0 if there are none. A new leader has to reap
    /// them.
    pub fn newest_deletion(&self) -> Index {
        let State { tombstones, changes, .. } = self.state();
        if tombstones.is_empty() && changes.is_empty() {
            return 0;
        }
        self.index()
    }
}

/// The handle through which readers access a store.
#[derive(Clone)]
pub struct StoreReader {
    current: Arc<ArcSwap<Version>>,
    registry: Arc<Registry>,
}

impl fmt::Debug for StoreReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreReader").field("view", &self.view()).finish_non_exhaustive()
    }
}

impl StoreReader {
    pub(crate) fn new(view: View) -> Self {
        Self { current: Arc::new(ArcSwap::new(view.0)), registry: Arc::default() }
    }

    /// Returns the newest published version.
    pub fn view(&self) -> View {
        View(self.current.load_full())
    }

    /// Subscribes to changes of what was read from this view.
    ///
    /// No change is missed between reading and subscribing: if there is a newer version, the subscription fires at once.
    pub fn subscribe(&self, view: &View, watch: &WatchSet) -> Subscription {
        let subscription = self.registry.subscribe(watch);
        if self.current.load().number != view.version() {
            subscription.fire();
        }
        subscription
    }

    /// Makes a version visible, and returns the subscriptions that its changes concern.
    pub(crate) fn publish(&self, view: View, changed: &mut ChangeSet) -> Wakeups {
        self.current.store(Arc::clone(&view.0));
        self.registry.take_affected(changed, &view)
    }
}

/// A read request that can be executed on a version of the state.
pub trait Read: TypedRead {
    /// Executes the request.
    ///
    /// Every iteration over a table is charged to the budget. The watch set is complete even if the budget is exceeded.
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response>;

    /// Executes the request with all permissions and without a budget.
    fn read(&self, view: &View, watch: &mut WatchSet) -> IndexedResponse<Self::Response> {
        let (permissions, budget) = (&Permissions::unlimited(), &RowBudget::unlimited());
        self.execute(view, ReadContext { watch, permissions, budget })
    }
}

/// The context of one execution of a read request.
#[derive(Debug)]
pub struct ReadContext<'a> {
    /// Records what the response depends on.
    pub watch: &'a mut WatchSet,
    /// The caller's permissions. Requests with a limit need them, so that hidden rows don't count towards the limit. The
    /// response must still be filtered.
    pub permissions: &'a Permissions,
    /// Limits the rows that are visited.
    pub budget: &'a RowBudget,
}

/// A response with the indexes that blocking queries need.
#[derive(Debug)]
pub struct IndexedResponse<A> {
    /// The response.
    pub response: A,
    /// The index for the response header, from which clients wait for the next change.
    pub index: Index,
    /// The index of the last change of exactly what was read, including deletions; 0 if unknown.
    pub last_change: Index,
    /// Whether it lists a folder without readable keys or tombstones. Its last change is then that of the parent folder.
    pub is_missing_folder: bool,
    /// The index of the last restore. A client with a lower index has missed it.
    restore_index: Index,
    /// The index of the newest reaped deletion. A client with a lower index may have missed a deletion; 0 if not.
    reaped: Index,
    /// Whether the response is a single existing key, which keeps its own index even after a restore.
    is_single_entry: bool,
}

impl<A> IndexedResponse<A> {
    /// Creates a response with this header index, or that of the last restore if it is higher.
    pub(crate) fn new(view: &View, response: A, header: Index, changed: Index) -> Self {
        let restore_index = view.restore_index();
        Self {
            response,
            index: header.max(changed).max(restore_index),
            last_change: changed,
            is_missing_folder: false,
            restore_index,
            reaped: 0,
            is_single_entry: false,
        }
    }

    /// Creates a response that depends on deletions whose tombstones may have been reaped.
    pub(crate) fn new_with_reaped(view: &View, response: A, header: Index, changed: Index) -> Self {
        let reaped = view.state().reaped_index;
        Self { reaped, ..Self::new(view, response, header.max(reaped), changed) }
    }

    /// Creates the response for a single existing key, with its own index, even if that is lower than the last restore's.
    pub(crate) fn for_entry(view: &View, response: A, modify_index: Index) -> Self {
        Self {
            response,
            index: modify_index,
            last_change: modify_index,
            is_missing_folder: false,
            restore_index: view.restore_index(),
            reaped: 0,
            is_single_entry: true,
        }
    }

    /// Converts the response and keeps the indexes.
    pub fn map<B>(self, shape: impl FnOnce(A) -> B) -> IndexedResponse<B> {
        let Self {
            response,
            index,
            last_change: changed,
            is_missing_folder,
            restore_index,
            reaped,
            is_single_entry: is_entry,
        } = self;
        IndexedResponse {
            response: shape(response),
            index,
            last_change: changed,
            is_missing_folder,
            restore_index,
            reaped,
            is_single_entry: is_entry,
        }
    }

    /// Returns the indexes that decide about a blocking query for a list.
    pub fn recency(&self) -> Recency {
        let Self { last_change, restore_index, reaped, .. } = *self;
        Recency { last_change, restore_index, reaped }
    }

    /// Returns whether a blocking query with this index should return the response instead of waiting.
    pub fn is_newer_than(&self, since: Index) -> bool {
        // Some clients (Patroni) wait with the modify index from the body, which a restore doesn't change.
        let has_entry = self.is_single_entry && since != 0 && self.last_change == since;
        !has_entry && self.recency().is_newer_than(since)
    }
}

impl IndexedResponse<ReadResponse> {
    /// Returns whether the rules hide the requested name. It then has the indexes of one that never existed, so that
    /// blocking queries reveal nothing about it.
    pub fn conceal_for(
        &mut self,
        request: &ReadRequest,
        view: &View,
        permissions: &Permissions,
    ) -> bool {
        let is_concealed = self.response.conceal_for(request, permissions);
        if is_concealed {
            self.reaped = view.state().reaped_index;
            (self.index, self.last_change) = (self.index.max(self.reaped), 0);
        }
        is_concealed
    }
}
