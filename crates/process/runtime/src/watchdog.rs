//! A thread that ends the process when its event loop hangs, or when it doesn't stop after SIGTERM or SIGUSR2.
//!
//! A hung agent keeps its ports and its lock on the data directory, and no supervisor restarts it. The thread shares only
//! atomics with the rest of the process. It doesn't leave the cluster: acknowledged writes are on disk, and the restart
//! is that after a crash.

mod rules;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use scheduler::current_task::{self, LastTask};
use signal_hook::consts::{SIGTERM, SIGUSR2};
use telemetry::logging::Stream;

use crate::exit::EXIT_STOPPED;
use rules::{ExitReason, Observation, Rules, TICK};

/// The exit status after a hang: `EX_SOFTWARE` of sysexits(3).
const EXIT_HUNG: u8 = 70;

/// How long the last message may take to reach the outputs.
const REPORT_TIME: Duration = Duration::from_millis(300);

/// What the event loop reports to the watchdog.
#[derive(Debug, Clone, Default)]
pub struct LoopPulse(Arc<Reported>);

#[derive(Debug, Default)]
struct Reported {
    turns: AtomicU64,
    has_started: AtomicBool,
}

impl LoopPulse {
    /// Reports a turn of the event loop.
    pub(crate) fn turn(&self) {
        self.0.turns.fetch_add(1, Relaxed);
    }

    /// Reports the end of the start, whose steps take as long as the stored state needs.
    pub fn started(&self) {
        self.0.has_started.store(true, Relaxed);
    }
}

/// Starts the watchdog for the event loop of the calling thread. Without a `timeout` it only enforces the signals.
pub fn start(timeout: Option<Duration>) -> io::Result<LoopPulse> {
    current_task::follow_this_thread();
    let is_terminated = Arc::new(AtomicBool::new(false));
    for signal in [SIGTERM, SIGUSR2] {
        signal_hook::flag::register(signal, Arc::clone(&is_terminated))?;
    }
    let progress = LoopPulse::default();
    let reported = Arc::clone(&progress.0);
    let watch = move || end(watch(Rules::new(timeout), &reported, &is_terminated));
    thread::Builder::new().name("watchdog".to_owned()).spawn(watch)?;
    Ok(progress)
}

fn watch(mut rules: Rules, reported: &Reported, is_terminated: &AtomicBool) -> ExitReason {
    let mut turns = 0;
    let mut cpu_time = Duration::ZERO;
    loop {
        // However long the sleep takes, it counts as one tick. So a paused machine is not a hang.
        thread::sleep(TICK);
        let before = std::mem::replace(&mut turns, reported.turns.load(Relaxed));
        let observation = if turns != before {
            Observation::Progress
        } else if platform::disk_wait::is_waiting()
            || !reported.has_started.load(Relaxed) && is_computing(&mut cpu_time)
        {
            Observation::Excused
        } else {
            Observation::Stalled
        };
        if let Some(verdict) = rules.tick(observation, is_terminated.load(Relaxed)) {
            return verdict;
        }
    }
}

/// Returns whether the process has used a hundredth of a core since the last call, which the idle threads don't.
fn is_computing(before: &mut Duration) -> bool {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    let now = Duration::try_from(now).unwrap_or_default();
    now.saturating_sub(std::mem::replace(before, now)) > TICK / 100
}

fn end(verdict: ExitReason) -> ! {
    let message = message(verdict, current_task::last());
    let report = move || {
        // Not through the log first, whose locks the hung thread may hold.
        Stream::Err.print(&format!("==> {message}\n"));
        tracing::error!("{message}");
    };
    if thread::Builder::new().spawn(report).is_ok() {
        thread::sleep(REPORT_TIME);
    }
    let status = match verdict {
        ExitReason::Hung(_) => EXIT_HUNG,
        ExitReason::IgnoresStop(_) | ExitReason::StopsTooSlowly(_) => EXIT_STOPPED,
    };
    // Unlike `std::process::exit`, this runs no handler of the C library or the allocator.
    signal_hook::low_level::exit(status.into())
}

fn message(verdict: ExitReason, task: Option<LastTask>) -> String {
    let place = match task {
        Some(LastTask { name, is_running: true }) => format!("in the task \"{name}\""),
        Some(LastTask { name, is_running: false }) => format!("after the task \"{name}\""),
        None => "before its first task".to_owned(),
    };
    match verdict {
        ExitReason::Hung(time) => format!(
            "The event loop has stood still for {time:?}, {place}. The agent exits so that it can be restarted; please report this as a bug"
        ),
        ExitReason::IgnoresStop(time) => format!(
            "The event loop has stood still for {time:?}, {place}. The agent exits on the signal without leaving the cluster"
        ),
        ExitReason::StopsTooSlowly(time) => {
            format!("The agent has not stopped within {time:?} of the signal, and exits now")
        }
    }
}
