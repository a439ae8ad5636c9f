//! The agent's event loop, with the metrics of its responsiveness; `docs/reference/telemetry.md` defines them.
//!
//! Stable tokio has no hook around the poll of a task. But it has hooks around parking, and it polls the future of
//! `block_on` ahead of all queued tasks, each time that it has checked timers and sockets. So a step ends when the loop
//! parks or polls that future, which a [labeled task](scheduler::current_task) wakes once the step has lasted a tick.
//! A short burst of work, such as one request, thus costs two readings of the clock, and no timer or system call.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use locks::Mutex;
use rustix::time::{ClockId, clock_gettime};
use scheduler::{current_task, grid};
use tokio::time::{Instant, sleep};

use crate::task_count::Counted;
use crate::watchdog::LoopPulse;

/// The most sockets that one poll of the kernel wakes. tokio polls after every 61 tasks, so with fewer events than that a
/// burst of thousands of requests queues in the kernel, and not in front of timers and the Raft log's tasks.
const IO_EVENTS_MAX: usize = 48;

/// The period of the timer whose delay is measured.
const PERIOD: Duration = Duration::from_millis(10);

/// The busy time after which a step ends with the current turn, and the CPU clock is read.
const TICK: Duration = Duration::from_millis(1);

/// The busy time from which a period is recorded, which wakes the loop twice. A single write that wakes a watcher can take
/// more than a millisecond, and must stay below it.
const NOTABLE: Duration = Duration::from_millis(3);

/// The longest step of a loop that is busy only with unlabeled tasks. It is also the longest time between two reports to
/// the watchdog.
const UNWATCHED_MAX: Duration = Duration::from_secs(2);

/// The duration above which a step is counted with the name of its task.
const LONG_STEP: Duration = Duration::from_millis(10);

/// The upper bounds of the buckets in milliseconds. They include the targets: 10 for a step, 20 for the delay.
const BOUNDS_MS: [u64; 13] = [1, 2, 3, 5, 10, 15, 20, 30, 50, 100, 200, 500, 1000];

/// Runs `main` on a measured event loop on this thread, which reports its turns to `progress`.
pub fn run<T>(progress: LoopPulse, main: impl Future<Output = T>) -> io::Result<T> {
    grid::start();
    let meter = Arc::new(Mutex::new(Meter::new(progress)));
    let parking = Arc::clone(&meter);
    let unparking = Arc::clone(&meter);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_io_events_per_tick(IO_EVENTS_MAX)
        .on_thread_park(move || {
            crate::allocator::collect_without_purge_if_due();
            parking.lock().park();
        })
        .on_thread_unpark(move || unparking.lock().unpark())
        .build()?;
    let _counted = Counted::new(&runtime);
    // The set polls `main` only when that is woken itself.
    let mut main = FuturesUnordered::from_iter([main]);
    let output = runtime.block_on(async {
        let mut unwatched = pin!(sleep(UNWATCHED_MAX));
        let mut period = pin!(sleep(PERIOD));
        let mut output = main.select_next_some();
        let poll = |cx: &mut Context<'_>| {
            let deadline = meter.lock().turn(cx.waker());
            if let Some(deadline) = deadline {
                if period.deadline() != deadline {
                    period.as_mut().reset(deadline);
                }
                if period.as_mut().poll(cx).is_ready() {
                    cx.waker().wake_by_ref();
                }
            }
            if unwatched.as_mut().poll(cx).is_ready() {
                unwatched.as_mut().reset(grid::after(Instant::now(), UNWATCHED_MAX));
                // The next poll registers the timer.
                cx.waker().wake_by_ref();
            }
            output.poll_unpin(cx)
        };
        std::future::poll_fn(poll).await
    });
    // Threads that still stream a snapshot notice that their channel is closed and exit.
    runtime.shutdown_background();
    Ok(output)
}

/// The measurements of the current period.
struct Meter {
    progress: LoopPulse,
    steps: Steps,
    step_began: Instant,
    deadline: Instant,
    /// Whether the last period was busy enough to be recorded.
    was_notable: bool,
    /// Whether a timer ends the period.
    is_timed: bool,
    /// Asks for a [turn](Self::turn).
    waker: Waker,
}

impl Meter {
    fn new(progress: LoopPulse) -> Self {
        let steps = Steps { last_reading: thread_cpu_time(), ..Steps::default() };
        let now = Instant::now();
        let waker = Waker::noop().clone();
        let deadline = now + PERIOD;
        Self {
            progress,
            steps,
            step_began: now,
            deadline,
            was_notable: false,
            is_timed: false,
            waker,
        }
    }

    /// Ends a step of a loop that goes on. Returns the end of the period, if that needs a timer.
    fn turn(&mut self, waker: &Waker) -> Option<Instant> {
        let now = Instant::now();
        self.waker.clone_from(waker);
        self.end_step(now);
        self.end_period_if_due(now);
        self.begin_step(now);
        self.is_timed = self.is_notable();
        self.is_timed.then_some(self.deadline)
    }

    fn park(&mut self) {
        self.end_step(Instant::now());
        if self.is_notable() && !self.is_timed {
            self.waker.wake_by_ref();
        }
    }

    fn unpark(&mut self) {
        let now = Instant::now();
        if !self.is_notable() {
            self.end_period_if_due(now);
        }
        self.begin_step(now);
    }

    fn begin_step(&mut self, now: Instant) {
        self.step_began = now;
        current_task::wake_after((now + TICK).into_std(), self.waker.clone());
    }

    fn end_step(&mut self, now: Instant) {
        self.progress.turn();
        if let Some(step) = self.steps.add(now - self.step_began, thread_cpu_time) {
            let slowest = current_task::take_slowest();
            if step > LONG_STEP {
                let task = task_of(step, slowest);
                metrics::counter!("runtime.long_steps", "max_ms" => bucket(step), "task" => task)
                    .increment(1);
            }
        }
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
    slowest
        .filter(|(took, _)| *took >= step / 2)
        .map_or_else(|| "other".to_owned(), |longest| longest.1)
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
    use readings::MetricsSource as _;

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
        let polls =
            [Some(10), Some(9), None].map(|poll| poll.map(|took| (ms(took), "dns".to_owned())));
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
        metrics::with_local_recorder(&registry, || run(LoopPulse::default(), main)).unwrap();
        let samples = registry.snapshot().totals.samples;
        let sum = |name: &str| samples.iter().find(|total| total.name == name).unwrap().sum;
        assert!(sum("consul.runtime.longest_step") >= 29.0);
        assert!(sum("consul.runtime.delay") >= 19.0);
    }

    #[test]
    fn short_polls_without_a_pause_are_divided_into_steps() {
        current_task::follow_this_thread();
        let registry = Registry::start(&Telemetry::default()).unwrap();
        let spin = || async {
            let end = thread_cpu_time() + PERIOD / 100;
            while thread_cpu_time() < end {}
        };
        let main = async {
            let spawn = |_| tokio::spawn(scheduler::profile::label("spin", spin()));
            // Only the last task wakes this future, after ten periods.
            Vec::from_iter((0..1000).map(spawn)).pop().unwrap().await.unwrap();
        };
        metrics::with_local_recorder(&registry, || run(LoopPulse::default(), main)).unwrap();
        let samples = registry.snapshot().totals.samples;
        let steps =
            samples.iter().find(|sample| sample.name == "consul.runtime.longest_step").unwrap();
        assert!(steps.count >= 5, "{steps:?}");
    }
}
