//! Threads that serve HTTP in addition to the main thread.

use std::sync::Arc;
use std::thread;

use http_server::{Listener, Server};
use locks::watch;
use runtime::task_count::Counted;
use tokio::sync::oneshot;

/// The handles of the additional HTTP threads.
pub(crate) struct HttpThreads(Vec<thread::JoinHandle<()>>);

impl HttpThreads {
    /// Starts the threads. A small host gets none, which avoids handing requests between threads.
    pub(crate) fn start(
        server: &Arc<Server<api::Router>>,
        listeners: &[Listener],
        stopped: &watch::Receiver<bool>,
        cores: usize,
    ) -> Self {
        let count = (cores / 2).saturating_sub(1).min(7);
        let start = |number| {
            let server = Arc::clone(server);
            let listeners = listeners.to_vec();
            let mut stopped = stopped.clone();
            let work = move || {
                let runtime = tokio::runtime::Builder::new_current_thread()
                    .on_thread_park(runtime::allocator::collect_if_due)
                    .enable_all()
                    .build();
                let _counted = runtime.as_ref().ok().map(Counted::new);
                let until = async move {
                    let _ = stopped.wait_for(|stop| *stop).await;
                };
                let served =
                    runtime.and_then(|runtime| runtime.block_on(server.serve(listeners, until)));
                if let Err(error) = served {
                    tracing::error!("an HTTP thread failed: {error}");
                }
            };
            thread::Builder::new().name(format!("http-{number}")).spawn(work)
        };
        let started = (1..=count).filter_map(|number| start(number).ok());
        Self(started.collect())
    }

    /// Waits for the threads to exit.
    ///
    /// The wait gets its own thread. The caller's thread must keep running the work that they wait for, and slow snapshot
    /// downloads may occupy the whole blocking pool.
    pub(crate) async fn join(self) {
        let (ended, all_ended) = oneshot::channel();
        let wait = move || {
            for handle in self.0 {
                if handle.join().is_err() {
                    tracing::error!("an HTTP thread panicked");
                }
            }
            // The receiver is gone after a forced exit.
            let _ = ended.send(());
        };
        if thread::Builder::new().spawn(wait).is_ok() {
            let _ = all_ended.await;
        }
    }
}
