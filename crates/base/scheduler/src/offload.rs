//! Runs closures, and frees large values, on worker threads.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{Semaphore, oneshot};

use crate::erased::{self, Output, Pending, Work};
use crate::pool::Pool;
use crate::profile::RequestLabel;
use crate::spawned::spawn_erased;

/// With a nice value of 10, a thread gets a tenth of a contended core: it yields to the event loop, and still makes
/// progress on a busy machine. The second thread keeps one very long job from delaying all others.
static LOW: Pool = Pool::new("background", 2, 10);
static NORMAL: Pool = Pool::new("worker", 1, 0);
static HAS_THREADS: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_OFFLOADED: Cell<bool> = const { Cell::new(false) };
}

/// The CPU priority of offloaded work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// For work that only its own client waits for, such as a long read.
    Low,
    /// For work that others wait for, such as a long log entry.
    Normal,
}

/// Lets offloaded work of this process run on worker threads. They start when they are first needed.
pub fn enable_threads() {
    HAS_THREADS.store(true, Ordering::Relaxed);
}

/// Returns whether the caller runs inside of [`offload`].
pub fn is_offloaded() -> bool {
    IS_OFFLOADED.get()
}

/// Runs CPU-bound work off the event loop. The work must not wait for I/O or for other offloaded work.
///
/// Dropping the future cancels work that has not started.
///
/// # Panics
/// If the work panics.
pub fn offload<T: Send + 'static>(
    priority: Priority,
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> + Send + 'static {
    erased::output(offload_erased(priority, erased::work(work)))
}

fn offload_erased(priority: Priority, work: Work) -> Pending {
    Box::pin(async move {
        let result = if HAS_THREADS.load(Ordering::Relaxed) {
            let pool = match priority {
                Priority::Low => &LOW,
                Priority::Normal => &NORMAL,
            };
            submit(pool, work).await.expect("a pool runs every job")
        } else {
            tokio::task::yield_now().await;
            run(work)
        };
        result.unwrap_or_else(|panic| resume_unwind(panic))
    })
}

/// Like [`offload`] at low priority, once the work has one of the `permits`. Its turn comes even while the caller is suspended.
pub fn offload_in_turn<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> + Send + 'static {
    erased::output(offload_erased_in_turn(Arc::clone(permits), erased::work(work)))
}

fn offload_erased_in_turn(permits: Arc<Semaphore>, work: Work) -> Pending {
    spawn_erased(Box::pin(async move {
        let permit = permits.acquire_owned().await;
        offload_erased(Priority::Low, Box::new(move || (work(), permit).0)).await
    }))
}

fn submit(pool: &'static Pool, work: Work) -> oneshot::Receiver<std::thread::Result<Output>> {
    let (sender, receiver) = oneshot::channel();
    let label = RequestLabel::continued(";offloaded");
    pool.submit(Box::new(move || {
        let _scope = label.and_then(|it| it.enter());
        if !sender.is_closed() {
            // An error means that the caller has given up meanwhile.
            let _ = sender.send(run(work));
        }
    }));
    receiver
}

fn run(work: Work) -> std::thread::Result<Output> {
    IS_OFFLOADED.set(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_OFFLOADED.set(false);
    result
}

/// Frees a value off the event loop. Freeing a million rows takes a tenth of a second.
pub fn drop_in_background(value: impl Send + 'static) {
    if HAS_THREADS.load(Ordering::Relaxed) && !is_offloaded() {
        drop_erased(Box::new(value));
    }
}

fn drop_erased(value: Output) {
    LOW.submit(Box::new(move || drop(run(erased::work(|| drop(value))))));
}

/// A value that is freed by [`drop_in_background`], for futures and streams that can be cancelled while they hold it.
#[derive(Debug)]
pub struct DropInBackground<T: Send + 'static>(Option<T>);

impl<T: Send> DropInBackground<T> {
    /// Wraps a value.
    pub fn new(value: T) -> Self {
        Self(Some(value))
    }
}

impl<T: Send> Deref for DropInBackground<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("only `drop` takes the value")
    }
}

impl<T: Send> DerefMut for DropInBackground<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("only `drop` takes the value")
    }
}

impl<T: Send> Drop for DropInBackground<T> {
    fn drop(&mut self) {
        drop_in_background(self.0.take());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    /// Queues work at once, and returns its typed result.
    fn submit<T: Send + 'static>(
        pool: &'static Pool,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Option<std::thread::Result<T>>> {
        let result = super::submit(pool, erased::work(work));
        async { Some(result.await.ok()?.map(|it| *it.downcast().unwrap())) }
    }

    #[tokio::test]
    async fn without_threads_other_tasks_run_first() {
        let other = tokio::spawn(async {});
        let work = move || (other.is_finished(), is_offloaded(), thread::current().id());
        assert_eq!(offload(Priority::Low, work).await, (true, true, thread::current().id()));
        assert!(!is_offloaded());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_the_worker_has_a_low_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let own = niceness();
        assert_eq!(submit(&LOW, niceness).await.unwrap().unwrap(), (own + 10).min(19));
        assert_eq!(submit(&NORMAL, niceness).await.unwrap().unwrap(), own);
        assert_eq!(niceness(), own);
    }

    #[tokio::test]
    async fn a_thread_does_its_own_upkeep_after_each_job() {
        static POOL: Pool = Pool::new("test", 1, 0);
        thread_local!(static UPKEEPS: Cell<u32> = const { Cell::new(0) });
        crate::upkeep::set(|| UPKEEPS.set(UPKEEPS.get() + 1));
        for jobs in 0..3 {
            assert!(submit(&POOL, || UPKEEPS.get()).await.unwrap().unwrap() >= jobs);
        }
        assert_eq!(UPKEEPS.get(), 0);
    }

    #[tokio::test]
    async fn a_second_thread_passes_a_long_job() {
        static POOL: Pool = Pool::new("test", 2, 0);
        let (release, released) = mpsc::channel();
        let long = submit(&POOL, move || released.recv());
        submit(&POOL, move || release.send(7)).await.unwrap().unwrap().unwrap();
        assert_eq!(long.await.unwrap().unwrap(), Ok(7));
    }

    #[tokio::test]
    async fn a_thread_skips_cancelled_work_and_survives_a_panic() {
        static POOL: Pool = Pool::new("test", 1, 0);
        let (release, released) = mpsc::channel::<()>();
        let (ran, has_run) = mpsc::channel();
        let panicking = submit(&POOL, move || released.recv().unwrap());
        drop(submit(&POOL, move || ran.send(())));
        drop(release);
        assert!(panicking.await.unwrap().is_err());
        assert_eq!(submit(&POOL, || 7).await.unwrap().unwrap(), 7);
        assert!(has_run.recv().is_err());
    }
}
