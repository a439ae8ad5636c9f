//! Stopping and awaiting background tasks.

use futures::future::BoxFuture;
use locks::{Mutex, watch};
use tokio::task::JoinHandle;

/// Tasks that stop together. They are also told to stop when this is dropped.
#[derive(Debug, Default)]
pub struct Tasks {
    stop: watch::Sender<bool>,
    handles: Mutex<Vec<JoinHandle<()>>>,
}

impl Tasks {
    /// Spawns a task that is cancelled at the stop.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.add(spawn_until(&self.stop.subscribe(), work));
    }

    /// Adds a task that ends by itself after [`Self::stopped`].
    pub fn add(&self, handle: JoinHandle<()>) {
        self.handles.lock().push(handle);
    }

    /// Completes when the stop begins.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        until(&self.stop.subscribe())
    }

    /// Returns whether the stop has begun.
    pub fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Stops the tasks, and waits for each.
    pub async fn stop(&self) {
        self.stop.send_replace(true);
        let handles = std::mem::take(&mut *self.handles.lock());
        for handle in handles {
            if handle.await.is_err() {
                tracing::error!("a task of this agent panicked");
            }
        }
    }
}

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

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_stop_cancels_spawned_tasks_and_lets_added_ones_finish() {
        let tasks = Tasks::default();
        tasks.spawn(std::future::pending());
        let (finish, mut finished) = oneshot::channel();
        let stopped = tasks.stopped();
        tasks.add(tokio::spawn(async move {
            stopped.await;
            finish.send(()).unwrap();
        }));
        assert!(!tasks.is_stopped());
        tasks.stop().await;
        assert!(tasks.is_stopped());
        assert_eq!(finished.try_recv(), Ok(()));
    }
}
