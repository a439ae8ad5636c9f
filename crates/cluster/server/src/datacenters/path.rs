//! The health of the path to a server of another datacenter.
//!
//! While a datacenter is in use, all of its servers are probed side by side. So a request waits at
//! most [`PROBE_INTERVAL`] + [`SILENCE_MAX`] for a dead link, however many servers are behind it.
//! Only probes decide the health: a request may take any time.

use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use model::{Operation, OperationResponse, ServerRole, Text};
use rpc::{
    CallError, Hop, OperateOptions, Request, Response, RpcClient, ServerAddress, ServerError,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Datacenters;
use super::lock;

/// The time between probes of a working path.
const PROBE_INTERVAL: Duration = Duration::from_millis(750);

/// The time between probes of a path that is down.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A path is dead if nothing arrives for this long after a probe was sent.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// How late a timer or a response may be for no other reason than load.
const TOLERANCE: Duration = Duration::from_millis(100);

/// How long a working path is probed after the last request to its datacenter.
const IDLE_AFTER: Duration = Duration::from_secs(30);

/// The same for a path that is down. It is longer, so that occasional requests fail at once too.
const DOWN_IDLE_AFTER: Duration = Duration::from_secs(600);

/// The requests to one datacenter, which keep the probes of its paths running.
pub(super) struct Demand {
    /// The number of running requests, and when the last one ended.
    requests: Mutex<(usize, Instant)>,
    /// Notified when a probe has ended.
    pub(super) probed: Notify,
}

/// Counts as a running request until it is dropped.
pub(super) struct DemandGuard(Arc<Demand>);

impl Demand {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { requests: Mutex::new((0, Instant::now())), probed: Notify::new() })
    }

    pub(super) fn begin(self: &Arc<Self>) -> DemandGuard {
        lock(&self.requests).0 += 1;
        DemandGuard(Arc::clone(self))
    }

    fn is_idle_for(&self, duration: Duration) -> bool {
        let (running, last_end) = *lock(&self.requests);
        running == 0 && last_end.elapsed() >= duration
    }
}

impl Drop for DemandGuard {
    fn drop(&mut self) {
        let mut requests = lock(&self.0.requests);
        *requests = (requests.0 - 1, Instant::now());
    }
}

/// The state of a path.
#[derive(Clone)]
pub(super) enum Health {
    /// The path is not being probed.
    Idle,
    /// The first probe is running.
    Unknown,
    Up(Sample),
    /// The last probe failed, for this reason.
    Down(Arc<str>),
}

/// The result of a successful probe.
#[derive(Clone, Copy)]
pub(super) struct Sample {
    role: ServerRole,
    round_trip: Duration,
    /// When the next probe should have been answered.
    next_due: Instant,
}

/// The order in which servers are chosen; the least is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) is_leaderless: bool,
    is_overdue: bool,
    has_to_forward: bool,
    round_trip: Duration,
}

impl Sample {
    pub(super) fn rank(&self, needs_leader: bool, now: Instant) -> Rank {
        Rank {
            is_leaderless: self.role == ServerRole::Leaderless,
            is_overdue: now > self.next_due,
            has_to_forward: needs_leader && self.role != ServerRole::Leader,
            round_trip: self.round_trip,
        }
    }
}

/// Why a probe has failed.
enum ProbeError {
    /// Nothing has arrived for [`SILENCE_MAX`].
    Silent,
    UnexpectedResponse,
    Call(CallError),
}

/// The path to one server.
pub(super) struct Path {
    pub(super) server: ServerAddress,
    demand: Arc<Demand>,
    health: Mutex<Health>,
    /// Notified when a probe went unanswered. Other failures, such as overload, end no running call.
    silent: Notify,
}

impl Path {
    pub(super) fn new(server: ServerAddress, demand: Arc<Demand>) -> Arc<Self> {
        Arc::new(Self { server, demand, health: Mutex::new(Health::Idle), silent: Notify::new() })
    }

    pub(super) fn health(&self) -> Health {
        lock(&self.health).clone()
    }

    /// Starts to probe the path if it is idle, and returns its health.
    pub(super) fn activate(self: &Arc<Self>, datacenters: &Datacenters) -> Health {
        let mut health = lock(&self.health);
        if matches!(*health, Health::Idle) {
            *health = Health::Unknown;
            datacenters.spawn(Arc::clone(self).monitor(Arc::clone(&datacenters.local.rpc)));
        }
        health.clone()
    }

    /// Waits for a call over this path, unless the path falls silent first.
    pub(super) async fn unless_silent<T>(
        &self,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        tokio::select! {
            biased;
            // First, because the call fails too when its connection is closed, with a vaguer reason.
            () = self.silent.notified() => {
                Err(CallError::outcome_unknown(self.describe(ProbeError::Silent)))
            }
            result = call => result,
        }
    }

    fn describe(&self, error: ProbeError) -> String {
        let what = match error {
            ProbeError::Call(CallError::NotSent(reason)) => return reason.to_string(),
            ProbeError::Silent => format!("did not answer pings for {} s", SILENCE_MAX.as_secs()),
            ProbeError::UnexpectedResponse => "sent a response of the wrong type".to_owned(),
            ProbeError::Call(CallError::Server(ServerError::NotLeader)) => {
                "was replaced by a server of another datacenter".to_owned()
            }
            ProbeError::Call(error) => format!("failed: {error}"),
        };
        format!("No path to datacenter: {} at {} {what}", self.server.node, self.server.address)
    }

    /// Probes the path until it is idle, or neither the table nor a request refers to it.
    async fn monitor(self: Arc<Self>, rpc: Arc<dyn RpcClient>) {
        while Arc::strong_count(&self) > 1 {
            let started = Instant::now();
            let result = self.probe(&*rpc).await;
            let (interval, idle_after) = match result {
                Ok(_) => (PROBE_INTERVAL, IDLE_AFTER),
                Err(_) => (RETRY_INTERVAL, DOWN_IDLE_AFTER),
            };
            let is_silent = matches!(result, Err(ProbeError::Silent));
            self.record(result, started);
            if is_silent {
                self.silent.notify_waiters();
                // TCP backs off exponentially, so a new connection notices a recovery sooner.
                rpc.disconnect(&self.server);
            }
            sleep_until(started + interval).await;
            let mut health = lock(&self.health);
            if self.demand.is_idle_for(idle_after) {
                *health = Health::Idle;
                return;
            }
        }
    }

    /// Sends one probe.
    async fn probe(&self, rpc: &dyn RpcClient) -> Result<ServerRole, ProbeError> {
        let datacenter = Text::from(self.server.datacenter.as_str());
        let options = OperateOptions { datacenter, ..OperateOptions::default() };
        let mut call =
            rpc.call(&self.server, Hop::Wan, Request::Operate(Operation::Probe, options));
        let mut deadline = Instant::now() + SILENCE_MAX;
        // The timeout of the call bounds this loop.
        let result = loop {
            if let Ok(result) = timeout_at(deadline, &mut call).await {
                break result;
            }
            let now = Instant::now();
            deadline = match rpc.last_received(&self.server) {
                // The probe is queued behind a long transfer that makes progress.
                Some(received) if now < received + SILENCE_MAX => received + SILENCE_MAX,
                // This process was stalled, so the response may be waiting in the socket.
                _ if now > deadline + TOLERANCE => now + TOLERANCE,
                _ => return Err(ProbeError::Silent),
            };
        };
        match result.map_err(ProbeError::Call)? {
            Response::Operate(OperationResponse::Role(role)) => Ok(role),
            _ => Err(ProbeError::UnexpectedResponse),
        }
    }

    /// Publishes the result of the probe that was sent at `started`.
    fn record(&self, result: Result<ServerRole, ProbeError>, started: Instant) {
        let (node, was_down) = (&self.server.node, matches!(self.health(), Health::Down(_)));
        let health = match result {
            Ok(role) => {
                if was_down {
                    tracing::info!("server {node} is reachable again");
                }
                let round_trip = started.elapsed();
                let next_due = started + PROBE_INTERVAL + 2 * round_trip + TOLERANCE;
                Health::Up(Sample { role, round_trip, next_due })
            }
            Err(error) => {
                let reason = self.describe(error);
                if !was_down {
                    tracing::warn!("cannot send requests to server {node}: {reason}");
                }
                Health::Down(reason.into())
            }
        };
        *lock(&self.health) = health;
        self.demand.probed.notify_waiters();
    }
}
