//! Threads for the connections of members and for DNS, which only read immutable views or pass requests on.

use std::io;

use config::Settings;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::task_count::Counted;

/// The most threads of a server without a setting. HTTP has as many, less one.
const THREADS_MAX: usize = 8;

/// The threads, if there are any.
#[derive(Debug)]
pub struct Workers(Option<(Counted, Runtime)>);

impl Workers {
    /// Starts as many threads as the settings or the cores ask for.
    pub fn start(settings: &Settings) -> io::Result<Self> {
        let cores = settings.process.cores();
        let count = settings.process.worker_threads;
        let count = count.unwrap_or_else(|| default_count(cores, settings.server.enabled));
        let start = || {
            let mut builder = Builder::new_multi_thread();
            builder
                .worker_threads(count)
                .thread_name("requests")
                .on_thread_park(crate::allocator::collect_if_due)
                .enable_all()
                .build()
                .map(|runtime| (Counted::new(&runtime), runtime))
        };
        (count > 0).then(start).transpose().map(Self)
    }

    /// Returns their runtime; without threads, that of the event loop.
    pub fn handle(&self) -> Handle {
        self.0.as_ref().map_or_else(Handle::current, |(_, runtime)| runtime.handle().clone())
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        // The owners of the tasks have joined them, unless the exit is forced.
        if let Some((_, runtime)) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// On two cores, handing requests between threads costs more than it gains. A client agent has only a few connections.
fn default_count(cores: usize, is_server: bool) -> usize {
    match cores {
        ..=2 => 0,
        _ if is_server => (cores / 2).min(THREADS_MAX),
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_hosts_keep_one_thread() {
        assert_eq!([1, 2, 4, 64].map(|cores| default_count(cores, true)), [0, 0, 2, 8]);
        assert_eq!([2, 64].map(|cores| default_count(cores, false)), [0, 1]);
    }
}
