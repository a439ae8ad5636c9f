//! Notices that no server answers, so that lookups stop waiting for one.
//!
//! One slow or failed read proves nothing, since its cause may be its size or another datacenter. It only starts probes, which
//! are the cheapest reads. The servers count as silent while none of those is answered.

use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use locks::watch;
use model::Error;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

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

/// What is known of the servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum State {
    #[default]
    Answering,
    /// The first probes are pending.
    Suspected,
    Silent,
}

/// The contact with the servers of the agent's datacenter. They never count as silent unless [`Contact::watch`] runs.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    state: watch::Sender<State>,
    /// Notified by reads that are slow or have failed.
    suspicion: Notify,
}

impl Contact {
    pub(crate) fn is_silent(&self) -> bool {
        *self.state.borrow() == State::Silent
    }

    /// Waits for a read until the servers count as silent. If they do already, the read is not sent.
    pub(crate) async fn wait<T>(
        &self,
        mut read: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        if self.is_silent() {
            return Err(silence());
        }
        // A server reads its own state at once. And an error that takes no time needs no probes: each lookup can afford to try.
        if let Poll::Ready(result) = futures::poll!(read.as_mut()) {
            return result;
        }
        let Ok(result) = timeout(SLOW, read.as_mut()).await else {
            // Boxed, so that the futures of all other reads don't grow.
            return Box::pin(self.wait_for_slow(read)).await;
        };
        // It takes a server to say that there is no path to a datacenter.
        if result.as_ref().is_err_and(|it| is_outage(it) && *it.kind() != Error::NoPath) {
            self.suspicion.notify_one();
        }
        result
    }

    async fn wait_for_slow<T>(
        &self,
        mut read: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        let result = loop {
            self.suspicion.notify_one();
            tokio::select! {
                biased;
                result = read.as_mut() => break result,
                () = self.until(|state| state == State::Silent) => return Err(silence()),
                () = sleep(SLOW) => {}
            }
        };
        if result.as_ref().is_err_and(is_outage) {
            // The read has had a deadline of its own. Without the verdict, the next lookup would have to wait too.
            self.until(|state| state != State::Suspected).await;
        }
        result
    }

    async fn until(&self, is_reached: impl Fn(State) -> bool) {
        // The sender lives as long as `self`.
        let _ = self.state.subscribe().wait_for(|state| is_reached(*state)).await;
    }

    /// Sends probes whenever a read is slow. `probe` returns whether a server has answered. Never returns.
    pub(crate) async fn watch(&self, probe: &(dyn Fn() -> BoxFuture<'static, bool> + Sync)) {
        loop {
            self.suspicion.notified().await;
            self.set(State::Suspected);
            self.probe_until_answered(probe).await;
        }
    }

    async fn probe_until_answered(&self, probe: &(dyn Fn() -> BoxFuture<'static, bool> + Sync)) {
        let began = Instant::now();
        let (mut heard, mut suspected, mut due) = (began, began, began);
        let mut probes = FuturesUnordered::<BoxFuture<'static, Option<Duration>>>::new();
        loop {
            let is_silent = self.is_silent();
            tokio::select! {
                biased;
                Some(round_trip) = probes.next() => match round_trip {
                    Some(round_trip) => {
                        if is_silent {
                            tracing::info!("a server answers DNS lookups again after {} s", heard.elapsed().as_secs());
                        }
                        heard = Instant::now();
                        self.set(State::Answering);
                        if round_trip < SLOW || suspected.elapsed() > SLOW_LINGER {
                            return;
                        }
                    }
                    None if probes.is_empty() => due = due.min(Instant::now() + PROBE_PAUSE),
                    None => {}
                },
                () = sleep_until(heard + PATIENCE), if !is_silent => {
                    tracing::warn!("no server answers DNS lookups; until one does, known names get stale answers and others SERVFAIL");
                    self.set(State::Silent);
                }
                () = sleep_until(due) => {
                    let (sent, answer) = (Instant::now(), timeout(PROBE_TIMEOUT, probe()));
                    probes.push(Box::pin(async move { (answer.await == Ok(true)).then(|| sent.elapsed()) }));
                    due = sent + PROBE_INTERVAL;
                }
                () = self.suspicion.notified() => suspected = Instant::now(),
            }
        }
    }

    fn set(&self, state: State) {
        self.state.send_replace(state);
    }
}

/// Returns the error of a read while the servers are silent.
pub(crate) fn silence() -> Error {
    Error::Unavailable("no server answers".to_owned())
}

/// Whether an error means that no server could answer, and not that one has refused the read.
pub(crate) fn is_outage(error: &Error) -> bool {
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
