//! Recognizes blocking queries before they are routed.

use http_server::Request;

use crate::call::query_string::QueryString;

/// Whether a request may wait for minutes.
pub(crate) fn is_blocking(request: &Request) -> bool {
    // A query with index 0 returns at once.
    let is_positive = |index: &[u8]| index.iter().any(|digit| *digit != b'0');
    matches!(request.path(), b"/v1/agent/monitor" | b"/v1/agent/metrics/stream")
        || QueryString::parse(request.query()).is_ok_and(|query| {
            query.get("index").is_some_and(is_positive)
                || query.non_empty("hash").is_some()
                || (request.path().starts_with(b"/v1/history/") && query.has("wait"))
        })
}
