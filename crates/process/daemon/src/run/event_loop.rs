//! The agent's event loop, with the metrics of its responsiveness; `docs/reference/telemetry.md` defines them.
//!
//! Stable tokio has no hook around the poll of a task. But it polls the future of `block_on` ahead of all queued tasks,
//! each time that it has checked timers and sockets. That future therefore divides the thread's CPU time into steps: after
//! a wake-up by asking to be polled in the next turns, and in a loop that stays busy by a short timer. A timer after each
//! wake-up would double the CPU time of an agent at rest.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::watchdog::Progress;

/// The most sockets that one poll of the kernel wakes. tokio polls after every 61 tasks, so with fewer events than that a
/// burst of thousands of requests queues in the kernel, and not in front of timers and the Raft log's tasks.
const IO_EVENTS_MAX: usize = 48;

/// The period of the timer whose delay is measured.
const PERIOD: Duration = Duration::from_millis(10);

/// The time between readings of the CPU clock. tokio rounds each deadline up to a full millisecond.
const TICK: Duration = Duration::from_micros(500);

/// The duration of a turn below which it counts as empty.
const EMPTY_TURN: Duration = Duration::from_micros(25);

/// The turns after which the timer takes over. So a machine on which empty turns take longer doesn't spin.
const TURNS_MAX: usize = 8;

/// The busy time from which a period is recorded, so that an agent at rest sends no stream of samples.
const NOTABLE: Duration = Duration::from_millis(1);

/// The longest time for which a loop can be busy unnoticed, if its work has arrived during an empty turn. It is
/// also the longest time between two reports to the watchdog.
const UNWATCHED_MAX: Duration = Duration::from_secs(2);

/// The duration above which a step is counted with the name of its task.
const LONG_STEP: Duration = Duration::from_millis(10);

/// The upper bounds of the buckets in milliseconds. They include the targets: 10 for a step, 20 for the delay.
const BOUNDS_MS: [u64; 13] = [1, 2, 3, 5, 10, 15, 20, 30, 50, 100, 200, 500, 1000];

/// Runs `main` on a measured event loop on this thread, which reports its turns to `progress`.
pub(super) fn run<T>(progress: Progress, main: impl Future<Output = T>) -> io::Result<T> {
    let unparked = Arc::new(Notify::new());
    let notifier = Arc::clone(&unparked);
    scheduler::grid::start();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_io_events_per_tick(IO_EVENTS_MAX)
        .on_thread_unpark(move || notifier.notify_one())
        .build()?;
    // The set polls `main` only when that is woken itself.
    let mut main = FuturesUnordered::from_iter([main]);
    let output = runtime.block_on(async {
        tokio::select! {
            biased;
            never = measure(&unparked, &progress) => match never {},
            output = main.select_next_some() => output,
        }
    });
    // Threads that still stream a snapshot notice that their channel is closed and exit.
    runtime.shutdown_background();
    Ok(output)
}

/// Follows the loop while it is busy, and otherwise waits until something else wakes it.
async fn measure(unparked: &Notify, progress: &Progress) -> Infallible {
    let mut meter = Meter::new();
    let (mut unwatched, mut period) = (pin!(sleep(UNWATCHED_MAX)), pin!(sleep(PERIOD)));
    let has_parked = || unparked.notified().now_or_never().is_some();
    loop {
        progress.turn();
        let mut is_busy = true;
        for _ in 0..TURNS_MAX {
            is_busy = meter.follow(next_turn()).await >= EMPTY_TURN;
            if !is_busy {
                break;
            }
        }
        if is_busy {
            while !has_parked() {
                progress.turn();
                meter.follow(sleep_until(Instant::now() + TICK)).await;
            }
            // The loop has just woken up.
            meter.follow(next_turn()).await;
        }
        let is_timed = meter.is_notable();
        if is_timed && period.deadline() != meter.deadline {
            period.as_mut().reset(meter.deadline);
        }
        tokio::select! {
            biased;
            () = unparked.notified() => {}
            () = &mut period, if is_timed => {}
            () = &mut unwatched => unwatched.as_mut().reset(scheduler::grid::after(Instant::now(), UNWATCHED_MAX)),
        }
        meter.end_period_if_due(Instant::now());
    }
}

/// Returns when the loop has run its queued tasks and checked the sockets. It doesn't park meanwhile.
fn next_turn() -> impl Future<Output = ()> {
    let mut is_polled = false;
    std::future::poll_fn(move |cx| {
        if std::mem::replace(&mut is_polled, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

/// The measurements of the current period.
struct Meter {
    steps: Steps,
    deadline: Instant,
    /// Whether the last period was busy enough to be recorded.
    was_notable: bool,
}

impl Meter {
    fn new() -> Self {
        let steps = Steps { last_reading: thread_cpu_time(), ..Steps::default() };
        Self { steps, deadline: Instant::now() + PERIOD, was_notable: false }
    }

    /// Counts the time until `end` as work of the loop, and returns it.
    async fn follow(&mut self, end: impl Future<Output = ()>) -> Duration {
        let began = Instant::now();
        end.await;
        let now = Instant::now();
        if let Some(step) = self.steps.add(now - began, thread_cpu_time) {
            let slowest = scheduler::current_task::take_slowest();
            if step > LONG_STEP {
                let task = task_of(step, slowest);
                metrics::counter!("runtime.long_steps", "max_ms" => bucket(step), "task" => task)
                    .increment(1);
            }
        }
        self.end_period_if_due(now);
        now - began
    }

    fn is_notable(&self) -> bool {
        self.was_notable || self.steps.busy >= NOTABLE
    }

    fn end_period_if_due(&mut self, now: Instant) {
        if now < self.deadline {
            return;
        }
        let deadline = std::mem::replace(&mut self.deadline, now + PERIOD);
        if self.is_notable() {
            // A new task waits behind all queued ones, like a task that a timer has woken.
            tokio::spawn(async move { record_delay(deadline.elapsed()) });
            record_step(self.steps.longest);
        }
        self.was_notable = self.steps.busy >= NOTABLE;
        (self.steps.busy, self.steps.longest) = Default::default();
    }
}

/// Divides the time in which the loop is busy into steps.
#[derive(Default)]
struct Steps {
    last_reading: Duration,
    /// The busy time since the last reading of the CPU clock.
    unread: Duration,
    busy: Duration,
    longest: Duration,
}

impl Steps {
    /// Adds busy time. From a tick of it on, the step ends at a reading of the CPU clock, and is returned.
    fn add(&mut self, time: Duration, read_clock: impl FnOnce() -> Duration) -> Option<Duration> {
        (self.unread, self.busy) = (self.unread + time, self.busy + time);
        (self.unread >= TICK).then(|| {
            let reading = read_clock();
            // The clock also has the cost of parking, and the wall time that of waiting for a core.
            let step = reading.saturating_sub(self.last_reading).min(self.unread);
            (self.last_reading, self.unread) = (reading, Duration::ZERO);
            self.longest = self.longest.max(step);
            step
        })
    }
}

/// Returns the label of the slowest poll in a step, if that has taken at least half of it.
fn task_of(step: Duration, slowest: Option<(Duration, String)>) -> String {
    slowest.filter(|(took, _)| *took >= step / 2).map_or_else(|| "other".to_owned(), |it| it.1)
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

fn record_delay(delay: Duration) {
    metrics::histogram!("runtime.delay").record(delay.as_secs_f64() * 1000.0);
    metrics::counter!("runtime.delays", "max_ms" => bucket(delay)).increment(1);
}

fn record_step(step: Duration) {
    metrics::histogram!("runtime.longest_step").record(step.as_secs_f64() * 1000.0);
    metrics::counter!("runtime.steps", "max_ms" => bucket(step)).increment(1);
}

/// Returns the label of the first bucket that holds `value`.
fn bucket(value: Duration) -> String {
    let bound = BOUNDS_MS.into_iter().find(|bound| value <= Duration::from_millis(*bound));
    bound.map_or_else(|| "inf".to_owned(), |bound| bound.to_string())
}

#[cfg(test)]
mod tests {
    use agent::MetricsSource as _;

    use super::*;
    use telemetry::metrics::{Registry, Telemetry};

    #[test]
    fn a_bucket_includes_its_bound() {
        let labels = [0, 5000, 5001, 1_000_001].map(Duration::from_micros).map(bucket);
        assert_eq!(labels, ["1", "5", "10", "inf"]);
    }

    #[test]
    fn a_step_is_the_lesser_of_cpu_time_and_wall_time() {
        let ms = Duration::from_millis;
        let mut steps = Steps { last_reading: ms(100), ..Steps::default() };
        steps.add(TICK / 2, || unreachable!("a short turn reads no clock"));
        let longest = [(9, 103), (4, 150), (2, 152)].map(|(wall, reading)| {
            steps.add(ms(wall), || ms(reading));
            steps.longest
        });
        assert_eq!(longest, [3, 4, 4].map(ms));
    }

    #[test]
    fn a_step_is_named_after_a_poll_that_fills_half_of_it() {
        let ms = Duration::from_millis;
        let polls = [Some(10), Some(9), None].map(|it| it.map(|took| (ms(took), "dns".to_owned())));
        assert_eq!(polls.map(|slowest| task_of(ms(20), slowest)), ["dns", "other", "other"]);
    }

    #[test]
    fn a_long_poll_is_recorded_as_step_and_delay() {
        let registry = Registry::start(&Telemetry::default()).unwrap();
        let main = async {
            let end = thread_cpu_time() + 3 * PERIOD;
            while thread_cpu_time() < end {}
            for _ in 0..3 {
                tokio::task::yield_now().await;
            }
        };
        metrics::with_local_recorder(&registry, || run(Progress::default(), main)).unwrap();
        let samples = registry.snapshot().totals.samples;
        let sum = |name: &str| samples.iter().find(|total| total.name == name).unwrap().sum;
        assert!(sum("consul.runtime.longest_step") >= 29.0);
        assert!(sum("consul.runtime.delay") >= 19.0);
    }
}
