//! The number of tasks in all lasting runtimes of the agent.
//!
//! A task runs where it was spawned. So the event loop alone has an arbitrary share of the connections and subscriptions.

use std::sync::{Arc, Weak};

use locks::Mutex;
use tokio::runtime::{Runtime, RuntimeMetrics};

/// The references are weak, since the metrics of a runtime keep its file descriptors open.
static RUNTIMES: Mutex<Vec<Weak<RuntimeMetrics>>> = Mutex::new(Vec::new());

/// Keeps the tasks of a runtime in the [`total`] until it is dropped.
#[must_use]
#[derive(Debug)]
pub struct Counted {
    _metrics: Arc<RuntimeMetrics>,
}

impl Counted {
    /// Begins to count the tasks of a runtime.
    pub fn new(runtime: &Runtime) -> Self {
        let metrics = Arc::new(runtime.metrics());
        let mut runtimes = RUNTIMES.lock();
        runtimes.retain(|counted| counted.strong_count() > 0);
        runtimes.push(Arc::downgrade(&metrics));
        Self { _metrics: metrics }
    }
}

/// Returns the number of live tasks.
pub fn total() -> usize {
    RUNTIMES.lock().iter().filter_map(Weak::upgrade).map(|counted| counted.num_alive_tasks()).sum()
}
