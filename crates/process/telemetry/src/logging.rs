//! Logging in Consul 0.7.1's line format or in JSON, to standard output, a file, `consul monitor` and syslog.

mod file;
mod level;
mod queue;
mod streams;
mod syslog;

use std::borrow::Cow;
use std::fmt::{self, Write as _};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use locks::Mutex;
use readings::{LogBuffer, Severity, log_json};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::reload;

use crate::{StartError, escape};
use queue::Queue;

pub use file::LogFileConfig;
pub use level::{LogLevel, UnknownLevel};
pub use streams::{Stream, queue_streams};
pub use syslog::{Facility, SYSLOG_PATHS, Syslog, UnknownFacility};

/// The most output that is buffered until the startup banner is printed. Further lines are dropped.
const PENDING_BYTES_MAX: usize = 256 * 1024;

/// How long the process waits for the last lines when it ends.
const EXIT_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Libraries that are limited to errors unless the level is TRACE. They log internals, such as
/// warnings about ordinary elections.
const NOISY_LIBRARIES: [&str; 4] = ["openraft", "h2", "hyper", "reqwest"];

/// Whether the lines of this process are JSON, including those that bypass the logger.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// The installed logger.
static INSTALLED: OnceLock<Log> = OnceLock::new();

/// Gives all outputs a bounded time for their waiting lines when it is dropped. `main` holds it, so that is also after a panic.
#[derive(Debug)]
pub struct FlushAtExit;

impl Drop for FlushAtExit {
    fn drop(&mut self) {
        if let Some(log) = INSTALLED.get() {
            log.release();
        }
        flush(EXIT_FLUSH_TIMEOUT);
    }
}

fn flush(timeout: Duration) {
    let deadline = Instant::now() + timeout;
    let file = INSTALLED.get().and_then(|log| log.file.get());
    let syslog = INSTALLED.get().and_then(|log| log.syslog.get()).map(|it| &it.queue);
    streams::queues().chain(file).chain(syslog).for_each(|queue| queue.flush(deadline));
}

/// A handle to the process's logger. Standard output is buffered until [`Log::release`], so that
/// the startup banner comes first.
#[derive(Debug, Clone)]
pub struct Log {
    pending: Arc<Mutex<Pending>>,
    levels: Arc<Levels>,
    buffer: LogBuffer,
    /// Set once syslog is connected.
    syslog: Arc<OnceLock<Syslog>>,
    file: Arc<OnceLock<Queue>>,
}

#[derive(Debug)]
struct Pending {
    /// The buffered lines; `None` after [`Log::release`].
    lines: Option<String>,
}

/// The lowest levels that are printed and that monitors subscribe to.
#[derive(Debug)]
struct Levels {
    /// Indexes into [`Severity::ALL`]. `monitored` is its length if there is no monitor.
    printed: AtomicUsize,
    monitored: AtomicUsize,
    /// Set once the log has started.
    filter: OnceLock<reload::Handle<Targets, tracing_subscriber::Registry>>,
}

impl Levels {
    /// Sets the filter to the lower of the two levels, so that unwanted events are never formatted.
    fn apply(&self) {
        let lowest =
            self.printed.load(Ordering::Relaxed).min(self.monitored.load(Ordering::Relaxed));
        if let (Some(filter), Some(level)) = (self.filter.get(), Severity::ALL.get(lowest)) {
            // It fails only if logging has ended.
            let _ = filter.reload(targets(*level));
        }
    }

    fn prints(&self, level: Severity) -> bool {
        level as usize >= self.printed.load(Ordering::Relaxed)
    }
}

impl Log {
    fn new(level: LogLevel) -> Self {
        let levels = Arc::new(Levels {
            printed: AtomicUsize::new(severity(level) as usize),
            monitored: AtomicUsize::new(Severity::ALL.len()),
            filter: OnceLock::new(),
        });
        let shared = Arc::clone(&levels);
        let buffer = LogBuffer::new(move |lowest| {
            let lowest = lowest.map_or(Severity::ALL.len(), |lowest| lowest as usize);
            shared.monitored.store(lowest, Ordering::Relaxed);
            shared.apply();
        });
        let pending = Pending { lines: Some(String::new()) };
        Self {
            pending: Arc::new(Mutex::new(pending)),
            levels,
            buffer,
            syslog: Arc::default(),
            file: Arc::default(),
        }
    }

    /// Installs the global logger. Each line is prefixed with its component.
    ///
    /// # Errors
    /// If a global logger is already installed.
    pub fn start(level: LogLevel) -> Result<Self, StartError> {
        Self::start_with(level, Prefix::Always)
    }

    /// Like [`Self::start`], for a single-purpose process such as the snapshot agent: only lines of
    /// third-party libraries have a component prefix.
    ///
    /// # Errors
    /// If a global logger is already installed.
    pub fn start_standalone(level: LogLevel) -> Result<Self, StartError> {
        Self::start_with(level, Prefix::ThirdPartyOnly)
    }

    fn start_with(level: LogLevel, prefix: Prefix) -> Result<Self, StartError> {
        let log = Self::new(level);
        let (filter, handle) = reload::Layer::new(targets(severity(level)));
        // This cannot fail: the log was just created.
        let _ = log.levels.filter.set(handle);
        let lines = FormatLayer { log: log.clone(), prefix };
        let layer = lines.with_filter(filter);
        tracing::subscriber::set_global_default(tracing_subscriber::registry().with(layer))?;
        // Only one logger gets here.
        let _ = INSTALLED.set(log.clone());
        Ok(log)
    }

    /// Prints lines of this level and above from now on.
    pub fn set_level(&self, level: LogLevel) {
        let level = severity(level) as usize;
        self.levels.printed.store(level, Ordering::Relaxed);
        self.levels.apply();
    }

    /// The buffer that `consul monitor` subscribes to.
    pub fn buffer(&self) -> &LogBuffer {
        &self.buffer
    }

    /// Sets the format and opens the log file.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn configure(&self, is_json: bool, file: Option<&LogFileConfig>) -> Result<(), StartError> {
        IS_JSON.store(is_json, Ordering::Relaxed);
        if let Some(config) = file {
            let file = file::open(config.clone())
                .map_err(|error| StartError::LogFile(config.path.clone(), error))?;
            // Only the first call has an effect.
            let _ = self.file.set(file);
        }
        Ok(())
    }

    /// Also sends printed lines to `syslog`.
    pub fn set_syslog(&self, syslog: Syslog) {
        // Only the first call has an effect.
        let _ = self.syslog.set(syslog);
    }

    /// Prints the buffered lines and stops buffering.
    pub fn release(&self) {
        let lines = self.pending.lock().lines.take();
        if let Some(lines) = lines.filter(|it| !it.is_empty()) {
            Stream::Out.print(&lines);
        }
    }

    /// Writes a line to all outputs. Time and level end at `text_offset`; syslog has its own.
    fn write_line(&self, level: Severity, line: &str, text_offset: usize) {
        self.buffer.push(level, line.trim());
        if !self.levels.prints(level) {
            return;
        }
        let text = line[text_offset..].trim_end();
        let json = json_line(level, text);
        if let Some(syslog) = self.syslog.get() {
            syslog.send(level, json.as_deref().map_or(text, str::trim_end));
        }
        let line = json.as_deref().unwrap_or(line);
        if let Some(file) = self.file.get() {
            file.send(line.trim_start().as_bytes());
        }
        let mut pending = self.pending.lock();
        match &mut pending.lines {
            Some(lines) if lines.len() + line.len() > PENDING_BYTES_MAX => {}
            Some(lines) => lines.push_str(line),
            None => {
                // A dropped line is counted, and the metrics may log.
                drop(pending);
                Stream::Out.print(line);
            }
        }
    }
}

/// Encodes `component: message` as a line, if the log is JSON.
fn json_line(level: Severity, text: &str) -> Option<String> {
    IS_JSON
        .load(Ordering::Relaxed)
        .then(|| log_json::encode(&jiff::ZonedDateTime::now(), level, text) + "\n")
}

/// Prints a line of the banner or about the life cycle, at any log level.
pub fn print_notice(line: &str) {
    let text = line.trim().trim_start_matches("==> ");
    let level = match text {
        _ if text.starts_with("Error") => Severity::Err,
        _ if text.starts_with("WARNING") => Severity::Warn,
        _ => Severity::Info,
    };
    Stream::Out.print(
        &json_line(level, &format!("consul: {text}")).unwrap_or_else(|| format!("{line}\n")),
    );
}

/// Formats `component: message` as a warning that bypasses the logger.
fn warning_line(text: &str) -> String {
    json_line(Severity::Warn, text).unwrap_or_else(|| {
        format!("{} [WARN] {text}\n", jiff::ZonedDateTime::now().strftime(log_json::TEXT_TIME))
    })
}

fn severity(level: LogLevel) -> Severity {
    match level {
        LogLevel::Trace => Severity::Trace,
        LogLevel::Debug => Severity::Debug,
        LogLevel::Info => Severity::Info,
        LogLevel::Warn => Severity::Warn,
        LogLevel::Err => Severity::Err,
    }
}

fn targets(level: Severity) -> Targets {
    let (level, libraries) = match level {
        Severity::Trace => (LevelFilter::TRACE, LevelFilter::TRACE),
        Severity::Debug => (LevelFilter::DEBUG, LevelFilter::ERROR),
        Severity::Info => (LevelFilter::INFO, LevelFilter::ERROR),
        Severity::Warn => (LevelFilter::WARN, LevelFilter::ERROR),
        Severity::Err => (LevelFilter::ERROR, LevelFilter::ERROR),
    };
    Targets::new().with_default(level).with_targets(NOISY_LIBRARIES.map(|name| (name, libraries)))
}

/// Which lines are prefixed with their component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Prefix {
    Always,
    /// Only components outside [`OWN_COMPONENTS`].
    ThirdPartyOnly,
}

/// The components that have no prefix with [`Prefix::ThirdPartyOnly`].
const OWN_COMPONENTS: [&str; 3] = ["backup", "client", "consul"];

/// The `tracing` layer that formats events as log lines.
struct FormatLayer {
    log: Log,
    prefix: Prefix,
}

impl<S: Subscriber> Layer<S> for FormatLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = String::with_capacity(128);
        let now = jiff::ZonedDateTime::now().strftime(log_json::TEXT_TIME).to_string();
        let metadata = event.metadata();
        let level = level(metadata);
        let _ = write!(line, "    {now} [{}]", level.name());
        let text_offset = line.len() + 1;
        let component = component(metadata);
        if self.prefix == Prefix::Always || !OWN_COMPONENTS.contains(&component) {
            let _ = write!(line, " {component}:");
        }
        event.record(&mut FieldWriter(&mut line));
        line.push('\n');
        self.log.write_line(level, &line, text_offset);
    }
}

fn level(metadata: &Metadata<'_>) -> Severity {
    match *metadata.level() {
        Level::ERROR => Severity::Err,
        Level::WARN => Severity::Warn,
        Level::INFO => Severity::Info,
        Level::DEBUG => Severity::Debug,
        Level::TRACE => Severity::Trace,
    }
}

/// Returns the component of an event: the crate that emitted it, or the name by which operators know that part.
fn component<'a>(metadata: &'a Metadata<'_>) -> &'a str {
    let target = metadata.target();
    match target.split_once("::").map_or(target, |(name, _)| name) {
        "config" | "credentials" | "daemon" | "data_dir" | "examiner" | "formation"
        | "identity" | "interop" | "pools" | "runtime" | "server_backup" | "telemetry" => "consul",
        "discovery" => "agent",
        "uploader" => "backup",
        "tls" if target.starts_with("tls::connections") => "rpc",
        "tls" => "x509",
        name => name,
    }
}

/// Writes an event's message, and its fields as ` name=value`. Control characters are escaped, so
/// that an event is one line and is safe to show on a terminal.
struct FieldWriter<'a>(&'a mut String);

impl Visit for FieldWriter<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let start = self.0.len();
        let _ = if field.name() == "message" {
            write!(self.0, " {value:?}")
        } else {
            write!(self.0, " {}={value:?}", field.name())
        };
        if let Cow::Owned(escaped) = escape::line(&self.0[start..]) {
            self.0.replace_range(start.., &escaped);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_the_original_form() {
        let log = Log::new(LogLevel::Info);
        let lines = FormatLayer { log: log.clone(), prefix: Prefix::Always };
        let layer = lines.with_filter(targets(Severity::Info));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::error!(target: "consensus::log", file = "x", "cannot\nsync\u{1b}[2J");
            tracing::debug!("not shown");
            tracing::info!(target: "openraft::core", "not shown either");
        });
        let pending = log.pending.lock();
        let lines = pending.lines.as_deref().unwrap();
        let (indent, rest) = lines.split_at(4);
        assert_eq!(indent, "    ");
        assert_eq!(&rest[19..], " [ERR] consensus: cannot\\nsync\\x1b[2J file=x\n");
        assert_eq!(rest.as_bytes()[4], b'/');
    }

    #[test]
    fn standalone_log_prefixes_only_third_party_lines() {
        let log = Log::new(LogLevel::Info);
        let lines = FormatLayer { log: log.clone(), prefix: Prefix::ThirdPartyOnly };
        let layer = lines.with_filter(targets(Severity::Info));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::info!(target: "uploader::lane", "Saved snapshot 7");
            tracing::warn!(target: "object_store::retry", "again");
        });
        let pending = log.pending.lock();
        let texts: Vec<&str> =
            pending.lines.as_deref().unwrap().lines().map(|line| &line[23..]).collect();
        assert_eq!(texts, [" [INFO] Saved snapshot 7", " [WARN] object_store: again"]);
    }

    #[tokio::test]
    async fn monitor_receives_levels_that_are_not_printed() {
        let log = Log::new(LogLevel::Warn);
        let (filter, handle) = reload::Layer::new(targets(Severity::Warn));
        log.levels.filter.set(handle).unwrap();
        let lines = FormatLayer { log: log.clone(), prefix: Prefix::Always };
        let layer = lines.with_filter(filter);
        let subscriber = tracing_subscriber::registry().with(layer);
        let _guard = tracing::subscriber::set_default(subscriber);
        tracing::debug!("before the monitor subscribed");
        let mut lines = log.buffer().subscribe(Severity::Debug);
        tracing::debug!("seen by the monitor");
        tracing::warn!("seen by both");
        let seen = [lines.next().await.unwrap(), lines.next().await.unwrap()];
        assert!(seen[0].ends_with(" [DEBUG] consul: seen by the monitor"), "{}", seen[0]);
        assert!(seen[1].ends_with("seen by both"), "{}", seen[1]);
        drop(lines);
        log.set_level(LogLevel::Err);
        tracing::warn!("below the new level");
        let printed = log.pending.lock().lines.clone().unwrap();
        assert!(printed.ends_with("seen by both\n"), "{printed}");
        assert_eq!(printed.lines().count(), 1);
    }
}
