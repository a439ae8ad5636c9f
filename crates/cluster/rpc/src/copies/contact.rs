//! Notices that no server answers, or none with a leader, so that reads stop waiting for one.
//!
//! One slow or failed read proves nothing, since its cause may be its size or another datacenter. It only starts probes, which
//! are the cheapest reads. The servers count as silent while none of those is answered.

use std::pin::{Pin, pin};
use std::time::Duration;

use futures::future::{BoxFuture, Either, select};
use futures::stream::{FuturesUnordered, StreamExt as _};
use locks::watch;
use model::Error;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::RPC_HOLD_TIMEOUT;

/// The time after which a read is slow. By then a client agent has tried a second server.
const SLOW: Duration = Duration::from_millis(500);

/// How long no probe may be answered. With [`SLOW`] it stays below the 1.8 s that RFC 8767, section 5, lets a client wait.
const PATIENCE: Duration = Duration::from_secs(1);

/// The time between two probes while one is pending, and after all have failed.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_PAUSE: Duration = Duration::from_millis(200);

/// How long a probe waits for its answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long slow servers are probed after the last slow read. Their steady answers keep them from counting as silent.
const SLOW_LINGER: Duration = Duration::from_secs(10);

/// How long servers without a leader are probed after the last read that has needed one.
const LEADERLESS_LINGER: Duration = Duration::from_secs(60);

/// The time between two attempts of a read that fails although the servers answer.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Who has to answer a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Server,
    Leader,
}

/// What is known of the servers. A time is that since when no leader has been heard of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum State {
    #[default]
    Answering,
    /// The first probes are pending.
    Suspected,
    Leaderless(Instant),
    Silent(Instant),
}

impl State {
    /// Returns since when a read with this need can't be answered.
    fn fails(self, need: Need) -> Option<Instant> {
        match self {
            Self::Answering | Self::Suspected => None,
            Self::Leaderless(since) => (need == Need::Leader).then_some(since),
            Self::Silent(since) => Some(since),
        }
    }
}

/// Sends a probe, and returns the greatest need that its answer meets; `None` without one.
pub(super) type Probe<'a> = &'a (dyn Fn() -> BoxFuture<'static, Option<Need>> + Sync);

/// The contact with the servers of the agent's datacenter. They never count as silent unless [`Contact::watch`] runs.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    state: watch::Sender<State>,
    /// Notified by reads that are slow or have failed.
    suspicion: Notify,
}

impl Contact {
    fn state(&self) -> State {
        *self.state.borrow()
    }

    pub(super) fn is_silent(&self) -> bool {
        matches!(self.state(), State::Silent(_))
    }

    /// Returns until when a read without a copy waits for the present outage to end: as long as it would at the servers.
    pub(crate) fn hold(&self, need: Need) -> Option<Instant> {
        self.state().fails(need).map(|since| since + RPC_HOLD_TIMEOUT)
    }

    /// Waits until a read that has failed is worth another attempt, but not beyond the deadline.
    pub(crate) async fn pause(&self, need: Need, deadline: Instant) {
        if self.state().fails(need).is_some() {
            let _ = timeout_at(deadline, self.until(|state| state.fails(need).is_none())).await;
        } else {
            sleep_until(deadline.min(Instant::now() + RETRY_PAUSE)).await;
        }
    }

    /// Waits for a read until the servers can't meet its need. If that is known already, the read is not sent.
    ///
    /// A blocking query counts as slow only after its `wait`.
    pub(crate) async fn wait<T>(
        &self,
        need: Need,
        wait: Duration,
        mut read: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        if self.state().fails(need).is_some() {
            self.suspicion.notify_one();
            return Err(self.failure());
        }
        let mut has_waited = false;
        // It is polled only if the read is pending, so an answer that is ready at once needs no timer.
        let slow = async {
            has_waited = true;
            sleep(wait.saturating_add(SLOW)).await;
        };
        let Either::Left((result, _)) = select(read.as_mut(), pin!(slow)).await else {
            // Boxed, so that the futures of all other reads don't grow.
            return Box::pin(self.wait_for_slow(need, read)).await;
        };
        // An error that takes no time needs no probes: each read can afford to try. And it takes a server to say that there
        // is no path to a datacenter.
        let is_suspicious = |error: &Error| is_outage(error) && *error.kind() != Error::NoPath;
        if has_waited && result.as_ref().is_err_and(is_suspicious) {
            self.suspicion.notify_one();
        }
        result
    }

    async fn wait_for_slow<T>(
        &self,
        need: Need,
        mut read: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        let result = loop {
            self.suspicion.notify_one();
            tokio::select! {
                biased;
                result = read.as_mut() => break result,
                () = self.until(|state| state.fails(need).is_some()) => return Err(self.failure()),
                () = sleep(SLOW) => {}
            }
        };
        if result.as_ref().is_err_and(is_outage) {
            // The read has had a deadline of its own. Without the verdict, the next one would have to wait too.
            self.until(|state| state != State::Suspected).await;
        }
        result
    }

    /// Returns the error of a read that is not worth waiting for.
    fn failure(&self) -> Error {
        if self.is_silent() {
            Error::Unavailable("no server answers".to_owned())
        } else {
            Error::NoLeader
        }
    }

    async fn until(&self, is_reached: impl Fn(State) -> bool) {
        // The sender lives as long as `self`.
        let _ = self.state.subscribe().wait_for(|state| is_reached(*state)).await;
    }

    /// Sends probes whenever a read is slow. Never returns.
    pub(super) async fn watch(&self, probe: Probe<'_>) {
        loop {
            self.suspicion.notified().await;
            self.set(State::Suspected);
            self.probe_until_answered(probe).await;
            self.set(State::Answering);
        }
    }

    async fn probe_until_answered(&self, probe: Probe<'_>) {
        let began = Instant::now();
        // When a server has last answered, and when one with a leader has.
        let (mut heard, mut led) = (began, began);
        let (mut suspected, mut due) = (began, began);
        let mut probes = FuturesUnordered::<BoxFuture<'static, Option<(Need, Duration)>>>::new();
        loop {
            let state = self.state();
            tokio::select! {
                biased;
                Some(answer) = probes.next() => match answer {
                    Some((met, round_trip)) => {
                        heard = Instant::now();
                        if met == Need::Leader {
                            led = heard;
                        }
                        let has_leader = heard < led + PATIENCE;
                        self.set(if has_leader { State::Answering } else { State::Leaderless(led) });
                        let is_over = match met {
                            Need::Leader => round_trip < SLOW || suspected.elapsed() > SLOW_LINGER,
                            Need::Server => suspected.elapsed() > LEADERLESS_LINGER,
                        };
                        if is_over {
                            return;
                        }
                    }
                    None if probes.is_empty() => due = due.min(Instant::now() + PROBE_PAUSE),
                    None => {}
                },
                () = sleep_until(heard + PATIENCE), if !self.is_silent() => self.set(State::Silent(led)),
                () = sleep_until(led + PATIENCE), if state == State::Answering => {
                    self.set(State::Leaderless(led));
                }
                () = sleep_until(due) => {
                    let (sent, answer) = (Instant::now(), timeout(PROBE_TIMEOUT, probe()));
                    probes.push(Box::pin(async move { Some((answer.await.ok()??, sent.elapsed())) }));
                    due = sent + PROBE_INTERVAL;
                }
                () = self.suspicion.notified() => suspected = Instant::now(),
            }
        }
    }

    fn set(&self, state: State) {
        let before = self.state();
        if before == state {
            return;
        }
        self.state.send_replace(state);
        if let State::Silent(_) = state {
            tracing::warn!(
                "no server answers; until one does, DNS and reads that accept old data get this agent's copies"
            );
        } else if let State::Silent(since) = before {
            tracing::info!("a server answers again after {} s", since.elapsed().as_secs());
        }
    }
}

/// Whether an error means that no server could answer, and not that one has refused the read.
pub fn is_outage(error: &Error) -> bool {
    match error.kind() {
        Error::NoLeader
        | Error::NoServers
        | Error::NoPath
        | Error::Restored
        | Error::OutcomeUnknown
        | Error::Unavailable(_)
        | Error::Busy(_)
        | Error::Overloaded { .. }
        | Error::NotServing(_)
        | Error::Internal(_)
        | Error::Remote(_) => true,
        Error::PermissionDenied
        | Error::PermissionDeniedBecause(_)
        | Error::AclNotFound
        | Error::NotFound(_)
        | Error::Invalid(_)
        | Error::Unsupported(_)
        | Error::AclsDisabled
        | Error::Unenrolled(_)
        | Error::Conflict(_)
        | Error::Full(_) => false,
    }
}
