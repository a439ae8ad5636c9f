//! Decides when the watchdog ends the process. All times are counted in its own ticks.

use std::time::Duration;

/// The time between two observations.
pub(super) const TICK: Duration = Duration::from_secs(1);

/// How long an event loop may stand still after SIGTERM. An idle one turns every two seconds.
const STOP_STALL_MAX: Duration = Duration::from_secs(4);

/// How long the shutdown after SIGTERM may take. Kubernetes kills a container after 30 s.
const STOP_TIME_MAX: Duration = Duration::from_secs(25);

/// What the event loop has done during a tick.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Observation {
    Progress,
    /// It has not turned, because the process waits for a disk or loads its state.
    Excused,
    Stalled,
}

/// The reason to end the process, with the time that it has lasted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExitReason {
    Hung(Duration),
    IgnoresStop(Duration),
    StopsTooSlowly(Duration),
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    timeout: Option<Duration>,
    /// The time since the last turn.
    still: Duration,
    /// The part of it without an excuse.
    stalled: Duration,
    stopping: Duration,
}

impl Rules {
    pub(super) fn new(timeout: Option<Duration>) -> Self {
        Self { timeout, ..Self::default() }
    }

    pub(super) fn tick(&mut self, seen: Observation, is_terminated: bool) -> Option<ExitReason> {
        (self.still, self.stalled) = match seen {
            Observation::Progress => (Duration::ZERO, Duration::ZERO),
            Observation::Excused => (self.still + TICK, self.stalled),
            Observation::Stalled => (self.still + TICK, self.stalled + TICK),
        };
        if is_terminated {
            self.stopping += TICK;
        }
        if self.timeout.is_some_and(|timeout| self.stalled >= timeout) {
            Some(ExitReason::Hung(self.still))
        } else if is_terminated && self.still >= STOP_STALL_MAX {
            Some(ExitReason::IgnoresStop(self.still))
        } else {
            (self.stopping >= STOP_TIME_MAX).then_some(ExitReason::StopsTooSlowly(self.stopping))
        }
    }
}
