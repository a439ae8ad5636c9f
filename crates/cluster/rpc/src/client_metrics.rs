//! Counts the requests that an agent makes to servers, its own process included.

use std::sync::LazyLock;

use metrics::{Counter, counter};
use model::Error;

static REQUESTS: LazyLock<Counter> = LazyLock::new(|| counter!("consul.client.rpc"));

const FAILED: &str = "consul.client.rpc.failed";

/// Counts an attempt.
pub fn count_request() {
    REQUESTS.increment(1);
}

/// Counts an error if it says that a request was beyond a budget.
pub fn count_if_exceeded(error: &Error) {
    if error.retry_after().is_some() {
        counter!("consul.client.rpc.exceeded").increment(1);
    }
}

/// Counts a client agent's failed attempt at a server; `None` if it had none to call.
pub(crate) fn count_failure(server: Option<&str>) {
    let labels = server.map(|name| metrics::Label::new("server", name.to_owned()));
    counter!(FAILED, Vec::from_iter(labels)).increment(1);
}
