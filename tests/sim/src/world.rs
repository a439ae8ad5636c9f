//! The state that clients share: the running servers and the history.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use consensus::sim::Trace;
use locks::Mutex;
use model::{Error, Uuid};
use rpc::Cluster;
use server::Server;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::check::Violation;
use crate::history::backups::BackupHistory;
use crate::history::locks::LockHistory;
use crate::history::overload::Call;
use crate::history::{Generation, History, Moment, Pause, SessionNumber};
use crate::network::Network;

/// Default timeout of a client request.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(12);

/// A client's handle to a running server.
#[derive(Clone)]
pub(crate) struct ServerHandle {
    pub(crate) slot: usize,
    pub(crate) incarnation: u64,
    pub(crate) server: Arc<Server>,
    pub(crate) cluster: Cluster,
    pub(crate) exit: Arc<ExitSignal>,
}

/// Signals that a server or an agent has stopped.
#[derive(Default)]
pub(crate) struct ExitSignal {
    has_fired: AtomicBool,
    notify: Notify,
}

impl ExitSignal {
    pub(crate) fn fire(&self) {
        self.has_fired.store(true, Ordering::Release);
        self.notify.notify_waiters();
    }

    /// Waits until the signal has fired.
    pub(crate) async fn wait(&self) {
        let notify = self.notify.notified();
        if !self.has_fired.load(Ordering::Acquire) {
            notify.await;
        }
    }
}

/// The outcome of a call, as the client sees it.
pub(crate) enum CallOutcome<T> {
    /// The call succeeded.
    Answer(T),
    /// The call failed and had no effect.
    Refused(Error),
    /// The call may or may not have taken effect.
    Unknown,
}

/// The shared state of a run. Clones refer to the same state.
#[derive(Clone)]
pub(crate) struct World {
    state: Arc<Mutex<State>>,
    pub(crate) network: Network,
    pub(crate) trace: Trace,
    started_at: Instant,
    prints_trace: bool,
    /// Printed before each event, to tell datacenters apart.
    label: Arc<str>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) handles: BTreeMap<usize, ServerHandle>,
    pub(crate) history: History,
    pub(crate) locks: LockHistory,
    pub(crate) backups: BackupHistory,
    pub(crate) overload: Vec<Call>,
    pub(crate) sessions: BTreeMap<Uuid, SessionNumber>,
    pub(crate) generations: Generation,
    pub(crate) values: u64,
    pub(crate) violation: Option<Violation>,
    /// Set when faults and restores must stop. `is_stopping` later stops the clients too.
    pub(crate) faults_are_over: bool,
    pub(crate) is_stopping: bool,
    pub(crate) saves: u64,
    pub(crate) restores: u64,
}

impl World {
    pub(crate) fn new(network: Network, trace: Trace, prints_trace: bool) -> Self {
        let (state, label) = Default::default();
        Self { state, network, trace, started_at: Instant::now(), prints_trace, label }
    }

    /// Sets the label of printed events.
    pub(crate) fn labelled(self, label: &str) -> Self {
        Self { label: format!("{label} ").into(), ..self }
    }

    pub(crate) fn with<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        access(&mut self.state.lock())
    }

    pub(crate) fn now(&self) -> Moment {
        self.moment(Instant::now())
    }

    fn moment(&self, at: Instant) -> Moment {
        u64::try_from((at - self.started_at).as_nanos()).unwrap_or(u64::MAX)
    }

    /// Takes the history and adds the servers' pauses to it.
    pub(crate) fn take_history(&self) -> History {
        let mut history = self.with(|state| std::mem::take(&mut state.history));
        let pauses = self.network.pauses().into_iter();
        history.pauses = pauses
            .map(|(server, from, to)| Pause {
                server,
                from: self.moment(from),
                to: self.moment(to),
            })
            .collect();
        history
    }

    /// Adds an event to the trace, and prints it if the run is traced.
    ///
    /// The kind and the text go into the trace hash, including any `Debug` names and error messages
    /// in the text.
    #[allow(clippy::print_stderr, reason = "`--trace` prints each event")]
    pub(crate) fn record(&self, kind: &str, what: impl FnOnce() -> String) {
        if self.prints_trace {
            let what = what();
            self.trace.event(kind, &[what.as_bytes()]);
            let mut line = String::new();
            let _ = write!(
                line,
                "{:>12.6} {:08x} {}{kind}: {what}",
                self.started_at.elapsed().as_secs_f64(),
                self.trace.hash().0 >> 32,
                self.label
            );
            eprintln!("{line}");
        } else {
            self.trace.event(kind, &[what().as_bytes()]);
        }
    }

    /// Records a violation. Only the first one is kept.
    pub(crate) fn report_violation(&self, violation: Violation) {
        self.with(|state| {
            state.violation.get_or_insert(violation);
        });
    }

    /// Takes the recorded violation, if any.
    pub(crate) fn verdict(&self) -> Result<(), Violation> {
        match self.with(|state| state.violation.take()) {
            Some(violation) => Err(violation),
            None => Ok(()),
        }
    }

    pub(crate) fn has_violation(&self) -> bool {
        self.with(|state| state.violation.is_some())
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.with(|state| state.is_stopping)
    }

    /// Picks a running server by the random number `draw`.
    pub(crate) fn any(&self, draw: u64) -> Option<ServerHandle> {
        self.with(|state| {
            let count = u64::try_from(state.handles.len()).unwrap_or(0).max(1);
            let nth = usize::try_from(draw % count).unwrap_or(0);
            state.handles.values().nth(nth).cloned()
        })
    }

    /// Returns the server in a slot, if it is running.
    pub(crate) fn handle(&self, slot: usize) -> Option<ServerHandle> {
        self.with(|state| state.handles.get(&slot).cloned())
    }

    /// Returns a server that considers itself the leader.
    pub(crate) fn leader(&self) -> Option<ServerHandle> {
        self.with(|state| {
            let mut handles = state.handles.values();
            handles.find(|handle| handle.server.status().is_leader).cloned()
        })
    }

    /// Returns a value that has not been written before.
    pub(crate) fn value(&self) -> u64 {
        self.with(|state| {
            state.values += 1;
            state.values
        })
    }

    /// Calls a server as if over a connection: if the server crashes, the outcome is unknown.
    pub(crate) async fn call<T>(
        &self,
        handle: &ServerHandle,
        time_limit: Duration,
        call: impl Future<Output = Result<T, Error>>,
    ) -> CallOutcome<T> {
        let request = async {
            self.network.wait_until_resumed(handle.slot).await;
            let answer = call.await;
            self.network.wait_until_resumed(handle.slot).await;
            answer
        };
        let reply = tokio::select! {
            biased;
            () = handle.exit.wait() => return CallOutcome::Unknown,
            reply = timeout(time_limit, request) => reply,
        };
        match reply {
            Err(_) => CallOutcome::Unknown,
            Ok(Ok(answer)) => CallOutcome::Answer(answer),
            Ok(Err(error)) => match error.kind() {
                Error::OutcomeUnknown | Error::Internal(_) | Error::Restored | Error::Remote(_) => {
                    CallOutcome::Unknown
                }
                Error::NoLeader
                | Error::NoServers
                | Error::NotServing(_)
                | Error::NoPath
                | Error::PermissionDenied
                | Error::PermissionDeniedBecause(_)
                | Error::AclNotFound
                | Error::NotFound(_)
                | Error::Invalid(_)
                | Error::Unenrolled(_)
                | Error::Conflict(_)
                | Error::Full(_)
                | Error::AclsDisabled
                | Error::Unavailable(_)
                | Error::Busy(_)
                | Error::Overloaded { .. }
                | Error::Unsupported(_) => CallOutcome::Refused(error),
            },
        }
    }
}

/// Returns the answer of a call, or why there is none.
pub(crate) fn answer<T>(outcome: CallOutcome<T>) -> Result<T, String> {
    match outcome {
        CallOutcome::Answer(answer) => Ok(answer),
        CallOutcome::Refused(error) => Err(error.to_string()),
        CallOutcome::Unknown => Err("unknown outcome".to_owned()),
    }
}

/// Repeats an attempt until it succeeds. If it fails for `seconds`, the property is violated.
pub(crate) async fn within<T>(
    seconds: u64,
    property: &'static str,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, Violation> {
    let end = Instant::now() + Duration::from_secs(seconds);
    loop {
        match attempt().await {
            Ok(result) => return Ok(result),
            Err(what) if Instant::now() >= end => return Err(Violation::new(property, what)),
            Err(_) => sleep(Duration::from_millis(500)).await,
        }
    }
}
