//! Stopping and awaiting background tasks.

use futures::future::BoxFuture;
use locks::watch;
use tokio::task::JoinHandle;

/// Completes when the stop flag is set.
pub fn until(stopped: &watch::Receiver<bool>) -> impl Future<Output = ()> + Send + use<> {
    let mut stopped = stopped.clone();
    async move {
        // A dropped sender also means stop.
        let _ = stopped.wait_for(|stop| *stop).await;
    }
}

/// Spawns a task that is cancelled when the stop flag is set.
pub fn spawn_until(
    stopped: &watch::Receiver<bool>,
    work: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    spawn_boxed(stopped, Box::pin(work))
}

/// Not generic, so that all these tasks share one copy of tokio's code.
fn spawn_boxed(stopped: &watch::Receiver<bool>, work: BoxFuture<'static, ()>) -> JoinHandle<()> {
    let stopped = until(stopped);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = stopped => {}
            () = scheduler::profile::label("agent", work) => {}
        }
    })
}

/// Completes when the task has ended, or never if there is no task.
pub async fn ended(task: &mut Option<JoinHandle<()>>) {
    match task {
        Some(running) => {
            // The panic hook has already reported a panic.
            let _ = running.await;
            *task = None;
        }
        None => std::future::pending().await,
    }
}
