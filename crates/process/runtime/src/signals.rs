//! Unix signal handling.

use telemetry::logging::{Stream, print_notice};
use telemetry::metrics::Registry;
use tokio::signal::unix::{SignalKind, signal};

/// Listeners for SIGINT, SIGTERM, SIGHUP, SIGUSR1 and SIGUSR2.
#[derive(Debug)]
pub struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    restart: tokio::signal::unix::Signal,
    hang_up: tokio::signal::unix::Signal,
    dump: tokio::signal::unix::Signal,
    metrics: Registry,
}

/// A signal that the caller must act on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signal {
    /// SIGINT, SIGTERM or SIGUSR2: shut down.
    Stop(Stop),
    /// SIGHUP: reload the configuration.
    Reload,
}

/// A signal that asks the agent to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// SIGINT.
    Interrupt,
    /// SIGTERM.
    Terminate,
    /// SIGUSR2, which says that the agent is started again at once.
    Restart,
}

impl Signals {
    /// Installs the signal handlers. SIGUSR1 dumps `metrics` to standard error.
    pub fn listen(metrics: Registry) -> anyhow::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            restart: signal(SignalKind::user_defined2())?,
            hang_up: signal(SignalKind::hangup())?,
            dump: signal(SignalKind::user_defined1())?,
            metrics,
        })
    }

    /// Waits for a stop or reload signal, and handles SIGUSR1 in the meantime.
    pub async fn next(&mut self) -> Signal {
        loop {
            tokio::select! {
                biased;
                stop = stop(&mut self.interrupt, &mut self.terminate, &mut self.restart) => return Signal::Stop(stop),
                _ = self.hang_up.recv() => {
                    print_notice("==> Caught signal: hangup");
                    return Signal::Reload;
                }
                _ = self.dump.recv() => Stream::Err.print(&self.metrics.dump()),
            }
        }
    }

    /// Waits for a stop signal. Other signals stay pending.
    pub async fn next_stop(&mut self) -> Stop {
        stop(&mut self.interrupt, &mut self.terminate, &mut self.restart).await
    }

    /// Waits for a stop signal. Reload signals are discarded.
    pub async fn stop(&mut self) {
        while self.next().await == Signal::Reload {}
    }
}

async fn stop(
    interrupt: &mut tokio::signal::unix::Signal,
    terminate: &mut tokio::signal::unix::Signal,
    restart: &mut tokio::signal::unix::Signal,
) -> Stop {
    tokio::select! {
        biased;
        _ = interrupt.recv() => {
            print_notice("==> Caught signal: interrupt");
            Stop::Interrupt
        }
        _ = terminate.recv() => {
            print_notice("==> Caught signal: terminated");
            Stop::Terminate
        }
        _ = restart.recv() => {
            print_notice("==> Caught signal: SIGUSR2; stopping for a restart");
            Stop::Restart
        }
    }
}
