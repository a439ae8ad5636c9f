//! Logging, the PID file and the reaction to signals.

use std::path::PathBuf;
use std::time::Duration;

use telemetry::logging::{Facility, LogFileConfig, LogLevel};

use crate::keys::Values;
use crate::location::Problem;

/// The settings of the agent as an operating system process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessConfig {
    /// The minimum level that is logged. Default: INFO; DEBUG in development mode.
    pub log_level: LogLevel,
    /// Whether log lines are JSON. Default: no.
    pub log_json: bool,
    /// The file that also receives the log. Default: none.
    pub log_file: Option<LogFileConfig>,
    /// The syslog facility; `None` if syslog is disabled, which is the default.
    pub syslog: Option<Facility>,
    /// Where to write the process id once running.
    pub pid_file: Option<PathBuf>,
    /// Whether a change of the configuration files or the certificates causes a reload.
    pub auto_reload: bool,
    /// The threads for DNS and the requests between members. Default: by the number of cores.
    pub worker_threads: Option<usize>,
    /// The number of cores that the agent plans its threads for. Default: those that it may use.
    pub assumed_cores: Option<usize>,
    /// How long the event loop may stand still before the process exits; `None` if for ever. Default: a minute.
    pub watchdog_timeout: Option<Duration>,
    /// Whether SIGTERM leaves the cluster instead of just stopping. Default: only clients do.
    pub leave_on_terminate: bool,
    /// Whether SIGINT just stops instead of leaving the cluster. Default: only servers do.
    pub skip_leave_on_interrupt: bool,
}

impl ProcessConfig {
    /// Returns the number of cores that the agent plans its threads for.
    pub fn cores(&self) -> usize {
        let available = || std::thread::available_parallelism().map_or(1, usize::from);
        self.assumed_cores.unwrap_or_else(available)
    }
}

pub(super) fn read(values: &Values<'_>, dev: bool, server: bool) -> Result<ProcessConfig, Problem> {
    let level = values.log_level;
    let log_level =
        if dev && !level.is_set() { Ok(LogLevel::Debug) } else { LogLevel::parse(level.get()) };
    let log_level = log_level.map_err(|why| level.problem(why))?;
    let facility = Facility::parse(values.syslog_facility.get());
    let facility = facility.map_err(|why| values.syslog_facility.problem(why))?;
    Ok(ProcessConfig {
        auto_reload: values.auto_reload_config.get(),
        log_level,
        log_json: values.log_json.get(),
        log_file: log_file(values),
        syslog: values.enable_syslog.get().then_some(facility),
        pid_file: values.pid_file.to_path(),
        worker_threads: worker_threads(values)?,
        assumed_cores: assumed_cores(values)?,
        watchdog_timeout: watchdog_timeout(values)?,
        leave_on_terminate: values.leave_on_terminate.given().unwrap_or(!server),
        skip_leave_on_interrupt: values.skip_leave_on_interrupt.given().unwrap_or(server),
    })
}

fn worker_threads(values: &Values<'_>) -> Result<Option<usize>, Problem> {
    let count = values.performance_worker_threads;
    match count.given().map(usize::try_from) {
        None => Ok(None),
        Some(Ok(count @ ..=64)) => Ok(Some(count)),
        Some(_) => Err(count.problem("performance.worker_threads must be 0 to 64")),
    }
}

fn assumed_cores(values: &Values<'_>) -> Result<Option<usize>, Problem> {
    let count = values.performance_cores;
    match count.given().map(usize::try_from) {
        None => Ok(None),
        Some(Ok(count @ 1..=1024)) => Ok(Some(count)),
        Some(_) => Err(count.problem("performance.cores must be 1 to 1024")),
    }
}

fn watchdog_timeout(values: &Values<'_>) -> Result<Option<Duration>, Problem> {
    // An idle event loop turns only every two seconds.
    const MIN: Duration = Duration::from_secs(5);
    let timeout = values.watchdog_timeout;
    match timeout.get() {
        Duration::ZERO => Ok(None),
        time if time < MIN => {
            Err(timeout.problem("watchdog_timeout must be at least 5s, or 0s for no limit"))
        }
        time => Ok(Some(time)),
    }
}

fn log_file(values: &Values<'_>) -> Option<LogFileConfig> {
    let text = values.log_file.given()?;
    let path = PathBuf::from(text);
    Some(LogFileConfig {
        path: if text.ends_with('/') { path.join("consul.log") } else { path },
        bytes_max: values.log_rotate_bytes.given().and_then(|bytes| u64::try_from(bytes).ok()),
        age_max: values.log_rotate_duration.non_zero().get(),
        // Zero keeps all files, and a negative number none.
        files_max: values
            .log_rotate_max_files
            .given()
            .map(|count| usize::try_from(count).unwrap_or(0)),
    })
}
