//! Time limits for collecting facts from peers and disks that may hang.

use std::fmt::Display;
use std::time::Duration;

use doctor::facts::Observed;
use tokio::sync::{Semaphore, oneshot};

/// The time for one probe or measurement.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// Limits the threads that a hanging disk can hold.
static THREADS: Semaphore = Semaphore::const_new(32);

/// Waits at most [`TIMEOUT`] for a fact.
pub(super) async fn bounded<T, E: Display>(
    work: impl Future<Output = Result<T, E>>,
) -> Observed<T> {
    within(TIMEOUT, work).await
}

pub(super) async fn within<T, E: Display>(
    limit: Duration,
    work: impl Future<Output = Result<T, E>>,
) -> Observed<T> {
    match tokio::time::timeout(limit, work).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("timed out after {limit:?}")),
    }
}

/// Runs blocking work on a detached thread. On a shared pool, a call that hangs would delay other work and the exit.
pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Observed<T> {
    let permit = THREADS.try_acquire().map_err(|_| "earlier measurements have not finished")?;
    let (sender, result) = oneshot::channel();
    let run = move || {
        // The caller may have stopped waiting.
        let _ = sender.send(work().map_err(|error| error.to_string()));
        drop(permit);
    };
    std::thread::Builder::new()
        .name("doctor".to_owned())
        .spawn(run)
        .map_err(|error| error.to_string())?;
    result.await.map_err(|_| "the measurement panicked")?
}
