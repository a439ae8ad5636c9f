//! Counts a client agent's pending calls by their way, so that the monitor knows which servers matter and can move their calls.

use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::attempt::Traits;
use crate::{Hop, ServerAddress};

/// A server, and whether it is called as the leader.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) server: ServerAddress,
    pub(super) hop: Hop,
    /// Tells the pending calls to take another route.
    pub(super) moved: Notify,
}

/// The calls on one route.
#[derive(Debug, Clone)]
pub(super) struct Usage {
    pub(super) route: Arc<Route>,
    pub(super) pending: usize,
    /// How many of them can be sent again.
    pub(super) idempotent: usize,
    /// How many of them are blocking queries, and since when there are any.
    pub(super) waiting: usize,
    pub(super) waiting_since: Instant,
    /// How many of the others are overdue.
    pub(super) slow: usize,
    /// When a call was last answered, or the route came into use.
    pub(super) active: Instant,
    /// When the monitor last asked its server, or the route came into use.
    pub(super) checked: Instant,
}

impl Usage {
    /// Whether it has calls that may hang. Others end at once or become slow.
    pub(super) fn is_watched(&self) -> bool {
        self.waiting + self.slow > 0
    }
}

/// All routes in use, and the last unused ones.
#[derive(Debug, Default)]
pub(super) struct Routes {
    state: Mutex<State>,
    /// Wakes the monitor. Calls that are answered in time never do.
    pub(super) wake: Notify,
}

#[derive(Debug, Default)]
struct State {
    all: Vec<Usage>,
    wants_survey: bool,
    /// Whether the monitor has a timer for watched routes.
    is_watching: bool,
}

impl State {
    fn of(&mut self, route: &Arc<Route>) -> &mut Usage {
        let usage = self.all.iter_mut().find(|it| Arc::ptr_eq(&it.route, route));
        usage.expect("a route with a pending call is kept")
    }
}

/// A call that counts until this is dropped.
pub(super) struct Pending<'a> {
    routes: &'a Routes,
    pub(super) route: Arc<Route>,
    traits: Traits,
}

/// Marks a call as overdue until this is dropped.
pub(super) struct Slow<'a>(&'a Pending<'a>);

impl Routes {
    /// Counts a call.
    pub(super) fn begin(&self, server: &ServerAddress, hop: Hop, traits: Traits) -> Pending<'_> {
        let (mut guard, now) = (self.state.lock(), Instant::now());
        let state = &mut *guard;
        let known = state.all.iter().find(|it| it.route.hop == hop && it.route.server == *server);
        let route = known.map(|it| Arc::clone(&it.route)).unwrap_or_else(|| {
            let route = Arc::new(Route { server: server.clone(), hop, moved: Notify::new() });
            state.all.retain(|it| it.pending > 0);
            state.all.push(Usage {
                route: Arc::clone(&route),
                pending: 0,
                idempotent: 0,
                waiting: 0,
                waiting_since: now,
                slow: 0,
                active: now,
                checked: now,
            });
            route
        });
        let usage = state.of(&route);
        if usage.pending == 0 {
            (usage.active, usage.checked) = (now, now);
        }
        if usage.waiting == 0 {
            usage.waiting_since = now;
        }
        usage.pending += 1;
        usage.idempotent += usize::from(traits.is_idempotent);
        usage.waiting += usize::from(traits.is_waiting);
        if traits.is_waiting && !std::mem::replace(&mut state.is_watching, true) {
            self.wake.notify_one();
        }
        Pending { routes: self, route, traits }
    }

    /// Asks the monitor to compare all servers.
    pub(super) fn request_survey(&self) {
        if !std::mem::replace(&mut self.state.lock().wants_survey, true) {
            self.wake.notify_one();
        }
    }

    pub(super) fn wants_survey(&self) -> bool {
        self.state.lock().wants_survey
    }

    pub(super) fn begin_survey(&self) {
        self.state.lock().wants_survey = false;
    }

    /// Returns whether a call is pending, or was within this time.
    pub(super) fn was_used_within(&self, time: Duration) -> bool {
        self.state.lock().all.iter().any(|it| it.pending > 0 || it.active.elapsed() < time)
    }

    /// Returns the routes with pending calls.
    pub(super) fn in_use(&self) -> Vec<Usage> {
        self.state.lock().all.iter().filter(|it| it.pending > 0).cloned().collect()
    }

    /// Returns the routes that the monitor has to watch. Without any, the next one wakes it.
    pub(super) fn watched(&self) -> Vec<Usage> {
        let mut state = self.state.lock();
        let watched: Vec<_> = state.all.iter().filter(|it| it.is_watched()).cloned().collect();
        state.is_watching = !watched.is_empty();
        watched
    }

    pub(super) fn note_checked(&self, server: &ServerAddress) {
        let mut state = self.state.lock();
        for usage in state.all.iter_mut().filter(|it| it.route.server == *server) {
            usage.checked = Instant::now();
        }
    }
}

impl Pending<'_> {
    pub(super) fn mark_slow(&self) -> Slow<'_> {
        let mut state = self.routes.state.lock();
        let usage = state.of(&self.route);
        usage.slow += 1;
        if usage.slow == 1 {
            self.routes.wake.notify_one();
        }
        Slow(self)
    }

    /// Records that the server has answered.
    pub(super) fn note_answer(&self) {
        self.routes.state.lock().of(&self.route).active = Instant::now();
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        let mut state = self.routes.state.lock();
        let usage = state.of(&self.route);
        usage.pending -= 1;
        usage.idempotent -= usize::from(self.traits.is_idempotent);
        usage.waiting -= usize::from(self.traits.is_waiting);
    }
}

impl Drop for Slow<'_> {
    fn drop(&mut self) {
        self.0.routes.state.lock().of(&self.0.route).slow -= 1;
    }
}
