//! The metrics of the time from a request to its response.

use std::time::Instant;

use http_server::Method;
use metrics::Histogram;

use crate::router::routes::Path::{Exact, Prefix};
use crate::router::routes::{ROUTES, Route};

/// The latency metrics, indexed like [`ROUTES`] and then like [`METHODS`].
#[derive(Debug)]
pub(super) struct Latencies(Vec<[Histogram; METHODS.len()]>);

impl Latencies {
    pub(super) fn new() -> Self {
        Self(ROUTES.iter().map(timers).collect())
    }

    /// Returns the timer of a request for the route with this index.
    pub(super) fn timer(&self, index: usize, method: &Method, began: Instant) -> Timer {
        let histogram = match METHODS.iter().position(|known| known == method) {
            Some(method) => self.0[index][method].clone(),
            None => Histogram::noop(),
        };
        Timer { histogram, began }
    }
}

/// The methods that have a latency metric.
const METHODS: [Method; 5] = [Method::GET, Method::PUT, Method::POST, Method::DELETE, Method::HEAD];

/// The latency metrics of a route, with the names of the original, such as `consul.http.GET.v1.kv._`.
fn timers(route: &Route) -> [Histogram; METHODS.len()] {
    let path = match route.path {
        Exact(path) => path.to_owned(),
        Prefix(prefix) => format!("{prefix}_"),
    };
    let path = path.replace('/', ".");
    METHODS.map(|method| {
        if route.verb.is(&method) {
            metrics::histogram!(format!("consul.http.{method}{path}"))
        } else {
            Histogram::noop()
        }
    })
}

/// Measures the time from a request to its response.
pub(super) struct Timer {
    histogram: Histogram,
    began: Instant,
}

impl Timer {
    /// Records the elapsed time.
    pub(super) fn stop(self) {
        // In milliseconds, as in the original.
        self.histogram.record(self.began.elapsed().as_secs_f64() * 1000.0);
    }
}
