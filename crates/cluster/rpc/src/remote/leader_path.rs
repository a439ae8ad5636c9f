//! Sends to the leader itself what only it can answer, which saves a hop.
//!
//! The path is a shortcut, and no call waits for it: while the leader is unknown, full, unreachable or silent, calls go to
//! the first server of the list, which forwards them. A task finds the leader whenever calls need it.

use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use model::{Error, Operation};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::routes::Usage;
use super::{PING_TIMEOUT, RemoteBackend};
use crate::{CallError, Consistency, Hop, Request, ServerAddress, ServerError};

/// How many agents per second connect to a new leader.
const NEW_CONNECTIONS_PER_SECOND: f64 = 256.0;

/// The pause after a search that has failed. It doubles up to the interval of the shuffles.
const SEARCH_PAUSE: Duration = Duration::from_millis(250);

/// What an agent knows about the leader.
#[derive(Debug, Default)]
pub(super) struct LeaderPath {
    state: Mutex<State>,
    /// Wakes the task.
    wake: Notify,
}

#[derive(Debug, Default)]
struct State {
    leader: Option<Arc<ServerAddress>>,
    /// Whether a call went through another server for want of a leader.
    is_wanted: bool,
}

impl LeaderPath {
    /// Returns the leader of the agent's datacenter, if the request needs that and it is known.
    pub(super) fn for_request(&self, request: &Request) -> Option<Arc<ServerAddress>> {
        match request {
            Request::Read(_, options) if options.consistency != Consistency::Stale => {}
            Request::Write(..) => {}
            Request::Operate(Operation::SessionRenew(_), options) if !options.stale => {}
            Request::Read(..) | Request::Operate(..) | Request::Ping => return None,
        }
        let mut state = self.state.lock();
        if state.leader.is_none() && !std::mem::replace(&mut state.is_wanted, true) {
            self.wake.notify_one();
        }
        state.leader.clone()
    }

    pub(super) fn current(&self) -> Option<Arc<ServerAddress>> {
        self.state.lock().leader.clone()
    }

    /// Sends no further calls to this server as the leader, until it is found again. Pending ones stay.
    pub(super) fn forget(&self, server: &ServerAddress) {
        if self.state.lock().leader.take_if(|it| **it == *server).is_some() {
            self.wake.notify_one();
        }
    }
}

impl RemoteBackend {
    /// Finds the leader whenever calls need it. Never completes.
    pub(super) async fn follow_leader(&self, members: impl Fn() -> usize) {
        let (path, mut pause) = (&*self.leader, SEARCH_PAUSE);
        loop {
            while !std::mem::take(&mut path.state.lock().is_wanted) {
                path.wake.notified().await;
            }
            let spread = Duration::from_secs_f64(members() as f64 / NEW_CONNECTIONS_PER_SECOND);
            let delay = self.servers().random_delay(spread);
            sleep(delay).await;
            if let Some(server) = self.find_leader().await {
                let since = Instant::now();
                path.state.lock().leader = Some(Arc::new(server));
                while path.current().is_some() {
                    path.wake.notified().await;
                }
                if since.elapsed() > pause {
                    pause = SEARCH_PAUSE;
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(self.servers().rebalance_after(members()));
        }
    }

    /// Returns the leader, if it accepts this agent and none of its calls is overdue.
    async fn find_leader(&self) -> Option<ServerAddress> {
        let first = self.first().ok()?;
        self.servers().has_shortcuts().then_some(())?;
        let address = self.peers_of(&first, PING_TIMEOUT).await?.leader.parse().ok()?;
        let leader = self.servers().all().iter().find(|it| it.address == address).cloned()?;
        let is_stuck =
            |it: &Usage| it.slow > 0 && it.route.hop == Hop::Direct && it.route.server == leader;
        if self.routes.in_use().iter().any(is_stuck) {
            return None;
        }
        let ping = self.client.call(&leader, Hop::Direct, Request::Ping);
        let pong = timeout(PING_TIMEOUT, ping).await.ok()?;
        let is_full = matches!(pong, Err(CallError::Server(ServerError::Failed(Error::Busy(_)))));
        if is_full && leader != first {
            self.client.disconnect(&leader);
        }
        (pong.is_ok() && self.servers().all().contains(&leader)).then_some(leader)
    }
}
