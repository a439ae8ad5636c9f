//! The agent's event loop, with the metrics of its responsiveness; `docs/reference/telemetry.md` defines them.
//!
//! Stable tokio has no hook around the poll of a task. But it polls the future of `block_on` ahead of all queued tasks,
//! each time that it has checked timers and sockets. A short timer in that future therefore divides the thread's CPU
//! time into steps, at a cost per tick instead of per request.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Notify;
use tokio::time::Instant;

/// The most sockets that one poll of the kernel wakes. tokio polls after every 61 tasks, so with fewer events than that a
/// burst of thousands of requests queues in the kernel, and not in front of timers and the Raft log's tasks.
const IO_EVENTS_MAX: usize = 48;

/// The period of the timer whose delay is measured.
const PERIOD: Duration = Duration::from_millis(10);

/// The time between readings of the CPU clock. tokio rounds each deadline up to a full millisecond.
const TICK: Duration = Duration::from_micros(500);

/// The CPU time per tick below which the loop counts as idle. It must exceed the cost of the tick itself.
const IDLE_STEP: Duration = Duration::from_micros(250);

/// The shortest step that is recorded for an incomplete period, so that an agent at rest sends no stream of samples.
const NOTABLE_STEP: Duration = Duration::from_millis(1);

/// The upper bounds of the buckets in milliseconds. They include the targets: 5 for a step, 20 for the delay.
const BOUNDS_MS: [u64; 13] = [1, 2, 3, 5, 10, 15, 20, 30, 50, 100, 200, 500, 1000];

/// Runs `main` on a measured event loop on this thread.
pub(super) fn run<T>(main: impl Future<Output = T>) -> io::Result<T> {
    let unparked = Arc::new(Notify::new());
    let notifier = Arc::clone(&unparked);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_io_events_per_tick(IO_EVENTS_MAX)
        .on_thread_unpark(move || notifier.notify_one())
        .build()?;
    let main = std::pin::pin!(main);
    let output = runtime.block_on(async {
        tokio::select! {
            biased;
            never = measure(&unparked) => match never {},
            output = main => output,
        }
    });
    // Threads that still stream a snapshot notice that their channel is closed and exit.
    runtime.shutdown_background();
    Ok(output)
}

/// Ticks while the loop is busy, and otherwise waits without a timer until something else wakes the loop.
async fn measure(unparked: &Notify) -> Infallible {
    let mut steps = Steps { last_reading: thread_cpu_time(), longest: Duration::ZERO };
    let mut deadline = Instant::now() + PERIOD;
    loop {
        tokio::time::sleep_until(deadline.min(Instant::now() + TICK)).await;
        let step = steps.end(thread_cpu_time());
        if deadline <= Instant::now() {
            // A new task waits behind all queued ones, like a task that a timer has woken.
            tokio::spawn(async move { record_delay(deadline.elapsed()) });
            record_step(steps.take_longest());
            deadline = Instant::now() + PERIOD;
        }
        let has_parked = unparked.notified().now_or_never().is_some();
        if !has_parked || step >= IDLE_STEP {
            continue;
        }
        // Work that arrived together with the tick has not run yet.
        tokio::task::yield_now().await;
        if step + steps.end(thread_cpu_time()) >= IDLE_STEP {
            continue;
        }
        if steps.longest >= NOTABLE_STEP {
            record_step(steps.take_longest());
        }
        unparked.notified().await;
        if deadline <= Instant::now() {
            deadline = Instant::now() + PERIOD;
        }
    }
}

/// Divides a thread's CPU time into steps without gaps, so that no long poll is missed.
struct Steps {
    last_reading: Duration,
    longest: Duration,
}

impl Steps {
    /// Ends the current step at a reading of the CPU clock, and returns its length.
    fn end(&mut self, reading: Duration) -> Duration {
        let step = reading.saturating_sub(self.last_reading);
        self.last_reading = reading;
        self.longest = self.longest.max(step);
        step
    }

    fn take_longest(&mut self) -> Duration {
        std::mem::take(&mut self.longest)
    }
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
    fn each_period_has_its_own_longest_step() {
        let ms = Duration::from_millis;
        let mut steps = Steps { last_reading: ms(100), longest: Duration::ZERO };
        assert_eq!([101, 108, 110].map(|reading| steps.end(ms(reading))), [1, 7, 2].map(ms));
        assert_eq!(steps.take_longest(), ms(7));
        steps.end(ms(113));
        assert_eq!(steps.take_longest(), ms(3));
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
        metrics::with_local_recorder(&registry, || run(main)).unwrap();
        let samples = registry.snapshot().totals.samples;
        let sum = |name: &str| samples.iter().find(|total| total.name == name).unwrap().sum;
        assert!(sum("consul.runtime.longest_step") >= 29.0);
        assert!(sum("consul.runtime.delay") >= 19.0);
    }
}
