//! What a process reports about itself: its log, its metrics and its traces.
//!
//! Other crates only record, through `tracing`, the `metrics` facade and `spans`, so they don't import this one.
//! A process installs the collectors once: [`logging::Log`], [`metrics::Registry`] and [`traces::Exporter`].

pub mod escape;
pub mod logging;
pub mod metrics;
pub mod traces;

use std::io;

/// Why the log, the metrics or the export of traces cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The process already has a logger.
    #[error(transparent)]
    LoggerInstalled(#[from] tracing::subscriber::SetGlobalDefaultError),
    /// The process already has a recorder of metrics.
    #[error("a metrics recorder is already installed")]
    RecorderInstalled,
    /// The log file cannot be opened.
    #[error("opening log_file {}", .0.display())]
    LogFile(std::path::PathBuf, #[source] io::Error),
    /// All attempts to connect to syslog have failed.
    #[error("Syslog setup did not succeed within timeout (1m0s).")]
    Syslog,
    /// The address in this key of `telemetry` cannot be resolved.
    #[error("telemetry.{0}: cannot resolve {1}")]
    Sink(&'static str, metrics::Address, #[source] io::Error),
    /// The HTTP client for the collector of traces cannot be built.
    #[error("preparing the export of traces")]
    Collector(#[source] client::Error),
    /// The thread that exports traces cannot be started.
    #[error("starting the export of traces")]
    TraceThread(#[source] io::Error),
    /// Another thread or a socket cannot be created.
    #[error(transparent)]
    Io(#[from] io::Error),
}
