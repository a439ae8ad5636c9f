//! Status notifications to the service manager, as specified in `sd_notify(3)`.
//!
//! With `Type=notify`, systemd waits for `READY=1` and kills an agent that does not send it in
//! time.

use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::{Interval, MissedTickBehavior, interval, sleep};

/// The timeout for sending one notification.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// How often, and by how much, the agent extends its startup timeout. After a quicker start, its first message is `READY=1`.
const EXTENSION_INTERVAL: Duration = Duration::from_secs(3);
const EXTENSION: Duration = Duration::from_secs(60);

/// Sends notifications to the service manager. Does nothing if there is none.
#[derive(Debug)]
pub struct Notifier {
    manager: Option<(UnixDatagram, SocketAddr)>,
    /// The timer for keep-alive pings, if the watchdog is enabled.
    watchdog: Option<Interval>,
}

impl Notifier {
    /// Creates a notifier from `NOTIFY_SOCKET`, `WATCHDOG_USEC` and `WATCHDOG_PID`.
    pub fn from_environment() -> Self {
        let variable = |name| std::env::var(name).ok().filter(|text| !text.is_empty());
        let Some(socket_name) = variable("NOTIFY_SOCKET") else {
            return Self { manager: None, watchdog: None };
        };
        let manager = open(&socket_name).inspect_err(|error| {
            tracing::warn!("cannot notify the service manager at {socket_name}: {error}")
        });
        let period = watchdog_period(
            variable("WATCHDOG_USEC").as_deref(),
            variable("WATCHDOG_PID").as_deref(),
            std::process::id(),
        );
        Self {
            manager: manager.ok(),
            watchdog: period.map(|period| {
                let mut interval = interval(period);
                interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
                interval
            }),
        }
    }

    /// Reports that startup or a reload has finished.
    pub fn ready(&self, status: &str) {
        self.send(&format!("READY=1\n{}", status_line(status)));
    }

    /// Replaces the status line.
    pub fn status(&self, status: &str) {
        self.send(&status_line(status));
    }

    /// Reports that a reload has begun. [`Self::ready`] reports its end.
    pub fn reloading(&self) {
        // systemd uses the timestamp to match the notification to its reload request.
        let now = clock_gettime(ClockId::Monotonic);
        let microseconds = now.tv_sec * 1_000_000 + now.tv_nsec / 1_000;
        self.send(&format!(
            "RELOADING=1\nMONOTONIC_USEC={microseconds}\n{}",
            status_line("Reloading configuration")
        ));
    }

    /// Reports that shutdown has begun.
    pub fn stopping(&self, status: &str) {
        self.send(&format!("STOPPING=1\n{}", status_line(status)));
    }

    /// Awaits a startup step and keeps extending the startup timeout, because a server may have a
    /// long Raft log to replay.
    pub async fn starting<T>(&self, work: impl Future<Output = T>) -> T {
        let extend = async {
            loop {
                sleep(EXTENSION_INTERVAL).await;
                self.send(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros()));
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            () = extend => unreachable!("the timeout extension loop never ends"),
        }
    }

    /// Sends watchdog pings for as long as the caller polls it. Pings from a separate task would
    /// not prove that the caller is alive.
    pub async fn ping_watchdog(&mut self) -> ! {
        loop {
            match &mut self.watchdog {
                Some(interval) => interval.tick().await,
                None => std::future::pending().await,
            };
            self.send("WATCHDOG=1");
        }
    }

    fn send(&self, message: &str) {
        // The socket is unconnected, so that it survives a restart of the manager.
        if let Some((socket, address)) = &self.manager
            && let Err(error) = socket.send_to_addr(message.as_bytes(), address)
        {
            tracing::warn!("cannot notify the service manager: {error}");
        }
    }
}

/// Formats `STATUS=`. Newlines are escaped, because they would start another assignment.
fn status_line(status: &str) -> String {
    format!("STATUS={}", telemetry::escape::line(status))
}

fn open(socket_name: &str) -> io::Result<(UnixDatagram, SocketAddr)> {
    let address = match socket_name.strip_prefix('@') {
        #[cfg(target_os = "linux")]
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None if socket_name.starts_with('/') => SocketAddr::from_pathname(socket_name)?,
        _ => return Err(io::Error::other("NOTIFY_SOCKET must start with '/' or '@'")),
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(WRITE_TIMEOUT))?;
    Ok((socket, address))
}

/// Returns the ping period: half the watchdog timeout, as `sd_watchdog_enabled(3)` recommends.
/// `None` if the variables are invalid or were inherited from another process.
fn watchdog_period(limit: Option<&str>, process: Option<&str>, own_pid: u32) -> Option<Duration> {
    if process.is_some_and(|process| process.parse() != Ok(own_pid)) {
        return None;
    }
    let limit = limit?.parse().ok().filter(|limit| *limit >= 2)?;
    Some(Duration::from_micros(limit) / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watchdog_period_is_half_the_timeout() {
        let second = Some(Duration::from_secs(1));
        for (limit, process, period) in [
            (Some("2000000"), None, second),
            (Some("2000000"), Some("7"), second),
            (Some("2000000"), Some("8"), None),
            (Some("2000000"), Some("x"), None),
            (Some("0"), None, None),
            (Some("soon"), None, None),
            (None, Some("7"), None),
        ] {
            assert_eq!(watchdog_period(limit, process, 7), period, "{limit:?} {process:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_slow_start_extends_its_timeout() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("notify");
        let manager = UnixDatagram::bind(&path).unwrap();
        manager.set_nonblocking(true).unwrap();
        let notifier = Notifier { manager: open(path.to_str().unwrap()).ok(), watchdog: None };
        for (seconds, extensions) in [(2, 0), (7, 2)] {
            notifier.starting(sleep(Duration::from_secs(seconds))).await;
            let messages = std::iter::from_fn(|| manager.recv(&mut [0; 64]).ok());
            assert_eq!(messages.count(), extensions);
        }
    }

    #[test]
    fn a_status_is_one_line() {
        assert_eq!(status_line("a\nREADY=1"), "STATUS=a\\nREADY=1");
    }
}
