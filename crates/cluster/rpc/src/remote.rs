//! The backend of a client agent: remote servers, of which it calls the best.
//!
//! A call that failed on the way is retried at another server if that is safe: a read always, a write only if it was not sent.
//! An error that a server returned is final and never retried.
//! `attempt` repeats a slow or outdated read, and `monitor` moves the calls that wait at a bad server.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use locks::{Mutex, MutexGuard, watch};
use model::{
    Command, CommandResponse, Error, Operation, OperationResponse, ReadRequest, ReadResponse, Text,
};
use tokio::time::{Instant, timeout};

use self::attempt::{RepeatBudget, Traits};
use self::leader_path::LeaderPath;
use self::routes::Routes;
use crate::standing::{Rank, ServerClass};
use crate::{
    Backend, ByteStream, CallError, Hop, OperateOptions, ReadOptions, Request, Response,
    RestoreOptions, RestoreSummary, RpcClient, SaveOptions, ServerAddress, ServerError, ServerList,
    SnapshotStream, WithMeta, WriteOptions, client_metrics,
};

mod attempt;
mod joining;
mod leader_path;
mod monitor;
mod routes;
mod wan_path;

/// How long a request is retried until a server responds. Consul 0.7.1 holds requests as long while there is no leader.
pub const RPC_HOLD_TIMEOUT: Duration = Duration::from_secs(7);

/// The longest delay after every server has failed once: a sixteenth of the timeout, as in Consul 0.7.1.
const RETRY_DELAY_MAX: Duration = Duration::from_millis(437);

/// How long a server may take to respond to a ping before the next one is tried.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// A [`Backend`] that calls remote servers. Clones share the list of servers.
#[derive(Clone)]
pub struct RemoteBackend {
    client: Arc<dyn RpcClient>,
    servers: Arc<Mutex<ServerList>>,
    leader: Arc<LeaderPath>,
    routes: Arc<Routes>,
    repeats: Arc<RepeatBudget>,
    hold_timeout: Duration,
    /// The last datacenter that a server could not reach.
    unreachable: watch::Sender<Text>,
    has_lost_contact: Arc<AtomicBool>,
    /// Until when calls wait for the first server.
    joins_by: watch::Sender<Option<Instant>>,
    /// The error of all calls, once this agent knows that it is revoked.
    revocation: Arc<OnceLock<Error>>,
}

impl std::fmt::Debug for RemoteBackend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Distant").field("servers", &self.servers).finish_non_exhaustive()
    }
}

impl RemoteBackend {
    /// Creates a backend that calls the servers of this list.
    pub fn new(client: Arc<dyn RpcClient>, servers: ServerList) -> Self {
        Self {
            client,
            servers: Arc::new(Mutex::new(servers)),
            leader: Arc::default(),
            routes: Arc::default(),
            repeats: Arc::default(),
            hold_timeout: RPC_HOLD_TIMEOUT,
            unreachable: watch::Sender::default(),
            has_lost_contact: Arc::default(),
            joins_by: watch::Sender::default(),
            revocation: Arc::default(),
        }
    }

    /// Fails all further calls with this error, which says that the servers have revoked this agent.
    pub fn set_revoked(&self, error: Error) {
        self.revocation.get_or_init(|| error);
    }

    fn check_revoked(&self) -> Result<(), Error> {
        self.revocation.get().cloned().map_or(Ok(()), Err)
    }

    /// Returns whether the last attempt of a call got no response, and was not repeated.
    pub fn has_lost_contact(&self) -> bool {
        self.has_lost_contact.load(Ordering::Relaxed)
    }

    /// Locks the list of servers, to read or to change it. Don't hold the lock across an `await`.
    pub fn servers(&self) -> MutexGuard<'_, ServerList> {
        self.servers.lock()
    }

    /// Shuffles the servers every few minutes, watches those in use, avoids those without a WAN path and follows the leader, for as long as it is polled.
    ///
    /// `members` returns the size of the gossip pool: in large pools the order is kept for longer.
    pub async fn rebalance(&self, members: impl Fn() -> usize) {
        let (shuffles, wan) = (self.keep_shuffling(&members), self.search_wan_paths(&members));
        let (leader, monitor) = (self.follow_leader(&members), self.monitor(&members));
        futures::future::join4(shuffles, wan, leader, monitor).await;
    }

    async fn keep_shuffling(&self, members: impl Fn() -> usize) {
        loop {
            let after = self.servers().rebalance_after(members());
            tokio::time::sleep(after).await;
            self.shuffle().await;
        }
    }

    /// Shuffles the servers so that the first one responds to a ping. If none does, the order stays.
    pub async fn shuffle(&self) {
        let mut servers = self.servers().shuffled();
        for _ in 0..servers.len() {
            let Some(first) = servers.first().cloned() else {
                return;
            };
            if self.ping(&first).await.is_ok() {
                self.servers().set_order(&servers);
                return;
            }
            servers.rotate_left(1);
        }
    }

    async fn ping(&self, server: &ServerAddress) -> Result<(), CallError> {
        let ping = self.client.call(server, Hop::First, Request::Ping);
        let timed_out = || Err(CallError::outcome_unknown("the server did not respond to a ping"));
        let response = timeout(PING_TIMEOUT, ping).await;
        response.unwrap_or_else(|_| timed_out()).map(drop)
    }

    fn first(&self) -> Result<ServerAddress, Error> {
        self.check_revoked()?;
        let servers = self.servers();
        let (first, has_good) = (servers.first().cloned(), servers.has_good());
        drop(servers);
        if !has_good {
            // No call would notice that another server has recovered.
            self.routes.request_survey();
        }
        first.ok_or(Error::NoServers)
    }

    /// Ends the use of a server that has turned out to be of another cluster: as the leader, and by calls that wait there.
    pub fn abandon(&self, server: &ServerAddress) {
        let was_listed = self.servers().all().contains(server);
        if was_listed {
            self.servers().remove(&server.node);
        }
        if was_listed || self.leader.current().is_some_and(|leader| *leader == *server) {
            self.leader.forget(server);
            self.client.disconnect(server);
        }
    }

    /// Records how a server does.
    fn report(&self, server: &ServerAddress, rank: Rank) {
        let is_new = self.servers().report(server, rank);
        if rank.standing >= ServerClass::Leaderless {
            self.leader.forget(server);
        }
        if is_new {
            // Other calls may wait there.
            self.routes.wake.notify_one();
        }
    }

    fn is_silent_since(&self, server: &ServerAddress, time: Instant) -> bool {
        self.client.last_received(server).is_none_or(|at| at < time)
    }

    /// Converts the error of a snapshot request, and prefers another server if this one is at fault.
    fn snapshot_error(&self, server: &ServerAddress, datacenter: &[u8], error: CallError) -> Error {
        let is_foreign = server.is_outside(datacenter);
        if is_foreign {
            self.note_wan_error(datacenter, &error);
        }
        if is_server_fault(&error, is_foreign) {
            self.servers().mark_failed(server);
        }
        let error = caller_error(error, true);
        if is_foreign { error.for_snapshot() } else { error }
    }

    /// Sends a request, and retries it at other servers as long as that is safe.
    ///
    /// `request` builds each attempt from the time that has passed since the first.
    async fn call(&self, request: impl Fn(Duration) -> Request + Sync) -> Result<Response, Error> {
        let begun = Instant::now();
        let mut failures = FailureStreak::default();
        loop {
            let attempt_start = Instant::now();
            let build = || request(begun.elapsed());
            let request = build();
            let server = self.first_after_join().await.inspect_err(|_| {
                client_metrics::count_request();
                client_metrics::count_failure(None);
            })?;
            let (traits, is_poll) = (Traits::of(&request, &server), is_poll(&request));
            let Traits { is_foreign, is_idempotent, .. } = traits;
            let leader = (!is_foreign).then(|| self.leader.for_request(&request)).flatten();
            let route = leader.as_deref().map_or((&server, Hop::First), |it| (it, Hop::Direct));
            let Some(result) = self.attempt(route, request, traits, build).await else { continue };
            let is_answered = matches!(result, Ok(_) | Err(CallError::Server(_)));
            if is_answered && self.has_lost_contact() {
                self.has_lost_contact.store(false, Ordering::Relaxed);
            }
            let error = match result {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            if is_foreign {
                self.note_wan_error(build().datacenter(), &error);
            }
            let is_retryable = match &error {
                // Its subscription has to know since when it lacks changes, and asks again itself.
                CallError::NotSent(Error::Unavailable(_))
                | CallError::OutcomeUnknown(Error::Unavailable(_))
                    if is_poll =>
                {
                    false
                }
                // Nothing was done in either case. `NotLeader` comes from a server that lacks the cluster's state.
                CallError::NotSent(_) | CallError::Server(ServerError::NotLeader) => true,
                CallError::OutcomeUnknown(_) => is_idempotent,
                CallError::Server(ServerError::Failed(_)) => false,
            };
            if !is_retryable || failures.record(attempt_start, self.hold_timeout) {
                self.has_lost_contact.store(!is_answered, Ordering::Relaxed);
                return Err(caller_error(error, is_idempotent))
                    .inspect_err(client_metrics::count_if_exceeded);
            }
            if failures.is_end_of_round(self.servers().all().len()) {
                let pause = self.servers().random_delay(RETRY_DELAY_MAX);
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Returns a server that responds to a ping, for requests that can be sent only once.
    async fn live_server(&self) -> Result<ServerAddress, Error> {
        let mut failures = FailureStreak::default();
        loop {
            let server = self.first_after_join().await?;
            let attempt_start = Instant::now();
            let Err(error) = self.ping(&server).await else {
                return Ok(server);
            };
            self.report(&server, ServerClass::Failed.into());
            if failures.record(attempt_start, self.hold_timeout) {
                return Err(caller_error(error, true));
            }
            if failures.is_end_of_round(self.servers().all().len()) {
                let pause = self.servers().random_delay(RETRY_DELAY_MAX);
                tokio::time::sleep(pause).await;
            }
        }
    }
}

fn is_poll(request: &Request) -> bool {
    matches!(request, Request::Read(ReadRequest::ListChanges(_), options) if options.index > 0)
}

/// Consecutive failed attempts.
#[derive(Debug, Default)]
struct FailureStreak {
    since: Option<Instant>,
    attempts: usize,
}

impl FailureStreak {
    /// Counts an attempt that began at `asked` and failed now. Returns whether the timeout is over.
    ///
    /// An attempt that itself lasted longer than the timeout, as blocking queries do, starts a new streak.
    fn record(&mut self, attempt_start: Instant, timeout: Duration) -> bool {
        let now = Instant::now();
        if now.duration_since(attempt_start) >= timeout {
            *self = Self::default();
        }
        self.attempts += 1;
        let since = *self.since.get_or_insert(now);
        now.duration_since(since) >= timeout
    }

    /// Whether each of so many servers has been tried equally often.
    fn is_end_of_round(&self, servers: usize) -> bool {
        self.attempts.is_multiple_of(servers.max(1))
    }
}

/// Whether the error is a reason to prefer another server for the next request.
fn is_server_fault(error: &CallError, is_foreign: bool) -> bool {
    match error {
        // The error is that of another datacenter. The next server would wait for the same dead link again.
        CallError::Server(ServerError::Failed(Error::Remote(_))) if is_foreign => false,
        CallError::Server(ServerError::Failed(error)) => match error.kind() {
            Error::NoLeader
            | Error::Unavailable(_)
            | Error::Busy(_)
            | Error::NotServing(_)
            | Error::Unsupported(_)
            | Error::Unenrolled(_)
            | Error::Internal(_) => true,
            // Every server forwards to the same leader.
            Error::Overloaded { .. }
            | Error::Conflict(_)
            | Error::Full(_)
            | Error::AclsDisabled
            | Error::NoServers
            | Error::NoPath
            | Error::PermissionDenied
            | Error::PermissionDeniedBecause(_)
            | Error::AclNotFound
            | Error::NotFound(_)
            | Error::Invalid(_)
            | Error::Restored
            | Error::OutcomeUnknown
            | Error::Remote(_) => false,
        },
        CallError::Server(ServerError::NotLeader)
        | CallError::NotSent(_)
        | CallError::OutcomeUnknown(_) => true,
    }
}

/// Converts the error of the last attempt into the caller's.
fn caller_error(error: CallError, is_idempotent: bool) -> Error {
    match error {
        CallError::Server(ServerError::Failed(error)) => error.into_remote(),
        CallError::Server(ServerError::NotLeader) => Error::NoLeader.into_remote(),
        CallError::NotSent(reason) => reason.into_remote(),
        CallError::OutcomeUnknown(reason) if is_idempotent => reason.into_remote(),
        // The connection to the server broke; the error text says that the write may have been applied.
        CallError::OutcomeUnknown(reason) => {
            tracing::warn!(
                "lost the connection to the server during a write, whose outcome is unknown: {reason}"
            );
            Error::OutcomeUnknown.into_remote()
        }
    }
}

pub(crate) fn unexpected_response() -> Error {
    Error::Internal("a server sent a response of the wrong type".to_owned())
}

impl Backend for RemoteBackend {
    fn subscribes(&self, _: &ReadOptions) -> bool {
        self.servers().has_shortcuts()
    }

    fn last_heard(&self) -> Option<Instant> {
        let servers = self.servers().all().to_vec();
        servers.iter().filter_map(|server| self.client.last_received(server)).max()
    }

    fn read(
        &self,
        question: ReadRequest,
        options: ReadOptions,
    ) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>> {
        let backend = self.clone();
        Box::pin(async move {
            let request = |elapsed| {
                // The remaining wait. It stays above zero, so that the last attempt is still a blocking query.
                let remaining = options.wait.saturating_sub(elapsed);
                let wait = if options.index > 0 {
                    remaining.max(Duration::from_millis(1))
                } else {
                    options.wait
                };
                let options = ReadOptions { wait, ..options.clone() };
                Request::Read(question.clone(), options)
            };
            match backend.call(request).await? {
                Response::Read(response) => Ok(response),
                Response::Write(_) | Response::Operate(_) | Response::Ping => {
                    Err(unexpected_response())
                }
            }
        })
    }

    fn write(
        &self,
        command: Command,
        options: WriteOptions,
    ) -> BoxFuture<'static, Result<CommandResponse, Error>> {
        let backend = self.clone();
        Box::pin(async move {
            let request = |_| Request::Write(command.clone(), options.clone());
            match backend.call(request).await? {
                Response::Write(reply) => Ok(reply),
                Response::Read(_) | Response::Operate(_) | Response::Ping => {
                    Err(unexpected_response())
                }
            }
        })
    }

    fn save(&self, options: SaveOptions) -> BoxFuture<'static, Result<SnapshotStream, Error>> {
        let backend = self.clone();
        Box::pin(async move {
            let datacenter = options.datacenter.clone();
            let mut untried = backend.servers().all().len();
            loop {
                let server = backend.live_server().await?;
                untried = untried.saturating_sub(1);
                match backend.client.save(&server, Hop::First, options.clone()).await {
                    // The server lacks the cluster's state.
                    Err(CallError::Server(ServerError::NotLeader)) if untried > 0 => {
                        backend.report(&server, ServerClass::Failed.into());
                    }
                    save => {
                        return save
                            .map_err(|error| backend.snapshot_error(&server, &datacenter, error));
                    }
                }
            }
        })
    }

    fn restore(
        &self,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, Error>> {
        let backend = self.clone();
        Box::pin(async move {
            let dry_run = options.dry_run;
            // The archive can be read only once, so there is no second attempt.
            let datacenter = options.datacenter.clone();
            let server = backend.live_server().await?;
            let calls = Arc::clone(&backend.client);
            let restored = calls.restore(&server, Hop::First, options, archive).await;
            restored.map_err(|mut error| {
                if !dry_run && let CallError::OutcomeUnknown(reason) = &mut error {
                    *reason = Error::Unavailable(format!(
                        "lost the connection to the server during the restore ({reason}): it was applied completely or not at all; it is safe to retry"
                    ));
                }
                backend.snapshot_error(&server, &datacenter, error)
            })
        })
    }

    fn operate(
        &self,
        operation: Operation,
        options: OperateOptions,
    ) -> BoxFuture<'static, Result<OperationResponse, Error>> {
        let backend = self.clone();
        Box::pin(async move {
            let request = |_| Request::Operate(operation.clone(), options.clone());
            match backend.call(request).await? {
                Response::Operate(response) => Ok(response),
                Response::Read(_) | Response::Write(_) | Response::Ping => {
                    Err(unexpected_response())
                }
            }
        })
    }
}

#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod tests;
