//! The tasks and threads of a member, which are joined when it shuts down.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use locks::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

use crate::disk::{Disk, Workers};

/// The tasks and threads of one member.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    tasks: Mutex<JoinSet<()>>,
    threads: Mutex<Vec<thread::JoinHandle<()>>>,
}

impl Tasks {
    /// Spawns a task. It is aborted when the member is dropped.
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        let future = scheduler::profile::label("raft", future);
        self.tasks.lock().spawn(future);
    }

    /// Spawns a thread, which has to end when the member shuts down.
    pub(crate) fn thread(&self, name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let handle = thread::Builder::new().name(String::from(name)).spawn(run)?;
        self.threads.lock().push(handle);
        Ok(())
    }

    /// Waits for all tasks and threads, after they have received the signal to stop.
    pub(crate) async fn join(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        while tasks.join_next().await.is_some() {}
        let threads = std::mem::take(&mut *self.threads.lock());
        for handle in threads {
            if handle.join().is_err() {
                tracing::error!("a thread of the log panicked");
            }
        }
    }
}

/// Signal for all tasks of a member to stop. Clones share the signal.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stop {
    state: Arc<StopState>,
}

#[derive(Debug, Default)]
struct StopState {
    is_stopped: AtomicBool,
    stopped: Notify,
}

impl Stop {
    pub(crate) fn stop(&self) {
        self.state.is_stopped.store(true, Ordering::Release);
        self.state.stopped.notify_waiters();
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.state.is_stopped.load(Ordering::Acquire)
    }

    /// Returns when the signal has been sent.
    pub(crate) async fn stopped(&self) {
        let mut stopped = pin!(self.state.stopped.notified());
        stopped.as_mut().enable();
        if !self.is_stopped() {
            stopped.await;
        }
    }
}

/// Runs blocking work as the disk requires it: on a thread of its own, or inline.
///
/// Dropping the future doesn't cancel the work.
pub(crate) async fn blocking<T: Send + 'static>(
    disk: &Arc<dyn Disk>,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    match disk.workers() {
        Workers::Tasks => work(),
        Workers::Threads => {
            let (done, outcome) = oneshot::channel();
            let run = move || {
                // The caller may have stopped waiting.
                let _ = done.send(work());
            };
            thread::Builder::new().name(String::from("disk")).spawn(run)?;
            outcome.await.unwrap_or_else(|_| Err(io::Error::other("a blocking task panicked")))
        }
    }
}
