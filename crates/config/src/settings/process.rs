//! Logging, the PID file and the reaction to signals.

use std::path::PathBuf;
use std::time::Duration;

use telemetry::logging::{Facility, LogFileConfig, LogLevel};

use super::values::Values;
use crate::location::{InKey as _, Problem};
use crate::reload::{Changes, Live};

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
    /// Whether SIGTERM leaves the cluster instead of just stopping. Default: only clients do.
    pub leave_on_terminate: bool,
    /// Whether SIGINT just stops instead of leaving the cluster. Default: only servers do.
    pub skip_leave_on_interrupt: bool,
}

pub(super) fn read(values: Values<'_>, dev: bool, server: bool) -> Result<ProcessConfig, Problem> {
    let log_level = match values.text("log_level") {
        Some(name) => {
            LogLevel::parse(name).map_err(|error| error.to_string()).in_key("log_level")?
        }
        None if dev => LogLevel::Debug,
        None => LogLevel::Info,
    };
    Ok(ProcessConfig {
        log_level,
        log_json: values.is_true("log_json"),
        log_file: log_file(values),
        syslog: syslog(values).in_key("syslog_facility")?,
        pid_file: values.text("pid_file").map(PathBuf::from),
        leave_on_terminate: values.boolean("leave_on_terminate").unwrap_or(!server),
        skip_leave_on_interrupt: values.boolean("skip_leave_on_interrupt").unwrap_or(server),
    })
}

pub(super) fn compare(old: &ProcessConfig, new: &ProcessConfig, changes: &mut Changes) {
    changes.live_if(Live::LogLevel, old.log_level != new.log_level);
    changes.live_if(Live::LeaveOnTerminate, old.leave_on_terminate != new.leave_on_terminate);
    changes.live_if(
        Live::SkipLeaveOnInterrupt,
        old.skip_leave_on_interrupt != new.skip_leave_on_interrupt,
    );
    changes.restart_if("log_json", old.log_json != new.log_json);
    changes.restart_if(
        "log_file, log_rotate_bytes, log_rotate_duration or log_rotate_max_files",
        old.log_file != new.log_file,
    );
    changes.restart_if("pid_file", old.pid_file != new.pid_file);
    changes.restart_if("enable_syslog or syslog_facility", old.syslog != new.syslog);
}

fn syslog(values: Values<'_>) -> Result<Option<Facility>, String> {
    let facility = match values.text("syslog_facility") {
        Some(name) => Facility::parse(name).map_err(|error| error.to_string())?,
        None => Facility::LOCAL0,
    };
    Ok(values.is_true("enable_syslog").then_some(facility))
}

fn log_file(values: Values<'_>) -> Option<LogFileConfig> {
    let text = values.text("log_file")?;
    let path = PathBuf::from(text);
    let age_max = values.duration("log_rotate_duration").filter(|age| !age.is_zero());
    Some(LogFileConfig {
        path: if text.ends_with('/') { path.join("consul.log") } else { path },
        bytes_max: values.int("log_rotate_bytes").and_then(|bytes| u64::try_from(bytes).ok()),
        age_max: age_max.unwrap_or(Duration::from_secs(24 * 60 * 60)),
        // Zero keeps all files, and a negative number none.
        files_max: values
            .int("log_rotate_max_files")
            .map(|count| usize::try_from(count).unwrap_or(0)),
    })
}
