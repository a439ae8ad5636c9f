//! The facilities of the process that every phase of an agent's life uses.

use formation::Restart;
use runtime::notify::Notifier;
use runtime::signals::Signals;
use runtime::watchdog::LoopPulse;
use spans::Tracer;
use telemetry::logging::Log;
use telemetry::metrics::Registry;
use tokio::runtime::Handle;

/// An agent's process.
pub(crate) struct Process<'a> {
    pub(crate) log: &'a Log,
    pub(crate) metrics: &'a Registry,
    pub(crate) signals: Signals,
    pub(crate) notifier: Notifier,
    pub(crate) progress: LoopPulse,
    pub(crate) resources: Resources,
    /// Is set by an agent that has stopped in order to start again.
    pub(crate) restart: Option<Restart>,
}

/// What the listeners of a process share.
#[derive(Clone)]
pub(crate) struct Resources {
    /// The limit on open file descriptors.
    pub(crate) open_files: usize,
    /// The threads that run the requests of members and of DNS.
    pub(crate) workers: Handle,
    pub(crate) tracer: Option<Tracer>,
}

impl Process<'_> {
    /// Runs a step of the start. Returns `None` on a stop signal.
    pub(crate) async fn run_step<T>(&mut self, step: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.signals.stop() => None,
            output = step => Some(output),
        }
    }

    /// Like [`Self::run_step`], and keeps extending the service manager's time limit.
    pub(crate) async fn run_slow_step<T>(&mut self, step: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.signals.stop() => None,
            output = self.notifier.starting(step) => Some(output),
        }
    }
}
