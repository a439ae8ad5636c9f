//! Sends to the leader itself what only it can answer, which saves a hop.
//!
//! The path is a shortcut, and no call waits for it: while the leader is unknown, full, unreachable or silent, calls go to
//! the first server of the list, which forwards them. A task finds the leader, and watches it while calls are pending.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use locks::{Mutex, MutexGuard};
use model::{Error, Operation, OperationResponse};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::{PING_TIMEOUT, RemoteBackend};
use crate::{
    CallError, Consistency, Hop, OperateOptions, Request, Response, ServerAddress, ServerError,
    forward,
};

/// How many agents per second connect to a new leader.
const NEW_CONNECTIONS_PER_SECOND: f64 = 256.0;

/// The pause after a search that has failed. It doubles up to the interval of the shuffles.
const SEARCH_PAUSE: Duration = Duration::from_millis(250);

/// The time without a response after which the leader is in doubt, and then that for its response to a ping.
const DOUBT_AFTER: Duration = Duration::from_millis(500);

/// The same while all calls are blocking queries. The connection has sent a ping of its own by then.
const DOUBT_WAITING_AFTER: Duration = Duration::from_secs(7);

/// What an agent knows about the leader.
#[derive(Debug, Default)]
pub(super) struct LeaderPath {
    state: Mutex<State>,
    /// Wakes the task.
    wake: Notify,
}

#[derive(Debug, Default)]
struct State {
    leader: Option<Arc<Leader>>,
    /// Whether a call went through another server for want of a leader.
    is_wanted: bool,
    is_silent: bool,
    /// The pending calls that return at once, and the blocking queries.
    short: usize,
    waiting: usize,
    /// The number of calls that the leader has answered.
    answered: u64,
    /// Whether the task has no timer for short calls.
    is_resting: bool,
}

#[derive(Debug)]
struct Leader {
    server: ServerAddress,
    /// Notified when another server leads.
    deposed: Notify,
}

/// A call that may go to the leader.
pub(super) struct Direct<'a> {
    path: &'a LeaderPath,
    leader: Arc<Leader>,
    is_waiting: bool,
}

impl LeaderPath {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the way to the leader of the agent's datacenter, if the request needs that and there is one.
    pub(super) fn for_request(&self, request: &Request) -> Option<Direct<'_>> {
        let is_waiting = match request {
            Request::Read(_, options) if options.consistency != Consistency::Stale => {
                options.index > 0
            }
            Request::Write(..) => false,
            Request::Operate(Operation::SessionRenew(_), options) if !options.stale => false,
            Request::Read(..) | Request::Operate(..) | Request::Ping => return None,
        };
        let mut state = self.lock();
        let Some(leader) = state.leader.clone().filter(|_| !state.is_silent) else {
            if !std::mem::replace(&mut state.is_wanted, true) {
                self.wake.notify_one();
            }
            return None;
        };
        *(if is_waiting { &mut state.waiting } else { &mut state.short }) += 1;
        if (!is_waiting || state.waiting == 1) && std::mem::take(&mut state.is_resting) {
            self.wake.notify_one();
        }
        Some(Direct { path: self, leader, is_waiting })
    }

    fn is_current(&self, leader: &Arc<Leader>) -> bool {
        self.lock().leader.as_ref().is_some_and(|it| Arc::ptr_eq(it, leader))
    }

    fn forget(&self, leader: &Arc<Leader>) {
        let mut state = self.lock();
        if state.leader.take_if(|it| Arc::ptr_eq(it, leader)).is_some() {
            state.is_silent = false;
            self.wake.notify_one();
        }
    }
}

impl Direct<'_> {
    pub(super) fn server(&self) -> &ServerAddress {
        &self.leader.server
    }

    /// Sends the request. `None` if nothing was done, or it can be repeated: then the caller takes the other way.
    pub(super) async fn call(
        &self,
        backend: &RemoteBackend,
        request: Request,
    ) -> Option<Result<Response, CallError>> {
        let is_idempotent = request.is_idempotent();
        let deposed = async {
            self.leader.deposed.notified().await;
            // A deposed leader may still know the outcome of a write. A follower waits as long.
            if !is_idempotent {
                sleep(backend.hold_timeout).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = forward(&*backend.client, self.server(), Hop::Direct, request) => result,
            () = deposed => {
                let unknown = || Err(CallError::outcome_unknown("the leader was replaced"));
                return (!is_idempotent).then(unknown);
            }
        };
        let is_refused = match &result {
            Err(
                CallError::NotSent(_)
                | CallError::Server(ServerError::NotLeader | ServerError::Failed(Error::Busy(_))),
            ) => true,
            Err(CallError::OutcomeUnknown(_)) => false,
            Ok(_) | Err(CallError::Server(ServerError::Failed(_))) => {
                self.path.lock().answered += 1;
                return Some(result);
            }
        };
        self.path.forget(&self.leader);
        if is_refused {
            backend.servers().mark_failed(self.server());
        }
        (!is_refused).then_some(result)
    }
}

impl Drop for Direct<'_> {
    fn drop(&mut self) {
        let state = &mut *self.path.lock();
        *(if self.is_waiting { &mut state.waiting } else { &mut state.short }) -= 1;
    }
}

impl RemoteBackend {
    /// Finds and watches the leader whenever calls need it. Never completes.
    pub(super) async fn follow_leader(&self, members: impl Fn() -> usize) {
        let (path, mut pause) = (&*self.leader, SEARCH_PAUSE);
        loop {
            while !std::mem::take(&mut path.lock().is_wanted) {
                path.wake.notified().await;
            }
            let spread = Duration::from_secs_f64(members() as f64 / NEW_CONNECTIONS_PER_SECOND);
            let delay = self.servers().random_delay(spread);
            sleep(delay).await;
            if let Some(server) = self.find_leader().await {
                let leader = Arc::new(Leader { server, deposed: Notify::new() });
                let since = Instant::now();
                path.lock().leader = Some(Arc::clone(&leader));
                self.watch(&leader).await;
                if since.elapsed() > pause {
                    pause = SEARCH_PAUSE;
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(self.servers().rebalance_after(members()));
        }
    }

    /// Returns the leader, if it accepts this agent.
    async fn find_leader(&self) -> Option<ServerAddress> {
        let first = self.first(b"").ok()?;
        self.servers().has_shortcuts().then_some(())?;
        let leader = self.leader_known_to(&first).await?;
        let ping = self.client.call(&leader, Hop::Direct, Request::Ping);
        let pong = timeout(PING_TIMEOUT, ping).await.ok()?;
        let is_full = matches!(pong, Err(CallError::Server(ServerError::Failed(Error::Busy(_)))));
        if is_full && leader != first {
            self.client.disconnect(&leader);
        }
        pong.is_ok().then_some(leader)
    }

    async fn leader_known_to(&self, server: &ServerAddress) -> Option<ServerAddress> {
        let request = Request::Operate(Operation::Peers, OperateOptions::default());
        let answer = timeout(PING_TIMEOUT, self.client.call(server, Hop::First, request)).await;
        let Ok(Ok(Response::Operate(OperationResponse::Peers(peers)))) = answer else {
            return None;
        };
        let address = peers.leader.parse().ok()?;
        self.servers().all().iter().find(|it| it.address == address).cloned()
    }

    /// Returns when the leader is forgotten. A silent one gets no new calls, but keeps its reads until another server leads:
    /// otherwise a short stall would make all agents repeat all their blocking queries.
    async fn watch(&self, leader: &Arc<Leader>) {
        let (path, server) = (&*self.leader, &leader.server);
        while self.until_in_doubt(leader).await {
            let (sent, ping) =
                (Instant::now(), self.client.call(server, Hop::Direct, Request::Ping));
            let is_silent = match timeout(DOUBT_AFTER, ping).await {
                Ok(pong) => pong.is_err(),
                Err(_) => self.client.last_received(server).is_none_or(|at| at < sent),
            };
            if is_silent {
                self.servers().mark_failed(server);
            }
            let other = self.servers().all().iter().find(|it| *it != server).cloned();
            let has_short = {
                let mut state = path.lock();
                state.is_silent = is_silent && state.leader.is_some();
                state.short > 0
            };
            if let Some(other) = other.filter(|_| is_silent || has_short)
                && self.leader_known_to(&other).await.is_some_and(|it| it != *server)
            {
                path.forget(leader);
                leader.deposed.notify_waiters();
            }
        }
    }

    /// Waits until calls have got no response for a while. Returns false once the leader is forgotten.
    async fn until_in_doubt(&self, leader: &Arc<Leader>) -> bool {
        let path = &*self.leader;
        while path.is_current(leader) {
            let (answered, is_silent, short, waiting) = {
                let mut state = path.lock();
                state.is_resting = state.short == 0;
                (state.answered, state.is_silent, state.short, state.waiting)
            };
            let woken = pin!(path.wake.notified());
            if is_silent || short > 0 {
                sleep(DOUBT_AFTER).await;
                let state = path.lock();
                if state.leader.is_some()
                    && (is_silent || (state.short > 0 && state.answered == answered))
                {
                    return true;
                }
            } else if waiting == 0 {
                woken.await;
                // Lone calls wake this task no more often than this.
                sleep(DOUBT_AFTER / 2).await;
            } else {
                let heard = || self.client.last_received(&leader.server);
                let before = heard();
                if timeout(DOUBT_WAITING_AFTER, woken).await.is_ok() {
                    sleep(DOUBT_AFTER / 2).await;
                } else if heard() == before && path.lock().waiting > 0 {
                    return true;
                }
            }
        }
        false
    }
}
