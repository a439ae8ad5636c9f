//! The limit on the memory of HTTP/2 streams. A stream needs no descriptor, so the limits on connections don't bound them.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use locks::Mutex;

use crate::admission::retry_later;
use crate::{Config, Response, StatusCode};

/// The most that a short request counts for. Larger ones are uploads.
const SHORT_STREAM_BYTES_MAX: usize = 32 << 10;

/// The bytes that the open streams of a server count for.
#[derive(Debug, Default)]
pub(crate) struct StreamBudget(Mutex<Usage>);

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    /// The part of each address that has streams.
    clients: HashMap<IpAddr, usize>,
}

impl StreamBudget {
    /// Counts a stream of so many bytes, or returns the response that refuses it.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        client: IpAddr,
        bytes: usize,
        is_blocking: bool,
        config: &Config,
    ) -> Result<StreamPermit, Response> {
        // The last eighth is left to short requests, such as the renewals of sessions.
        let is_short = !is_blocking && bytes <= SHORT_STREAM_BYTES_MAX;
        let limit = config.stream_bytes_max / 8 * if is_short { 8 } else { 7 };
        let mut usage = self.0.lock();
        let own = usage.clients.get(&client).copied().unwrap_or(0) + bytes;
        if config.limit_of(client).is_some() && own > limit / 4 {
            let reason = "too many HTTP/2 requests from this address: end some, or set the agent's \
                limits.http_max_conns_per_client to -1";
            return Err(retry_later(StatusCode::TOO_MANY_REQUESTS, reason));
        }
        if usage.total + bytes > limit {
            let reason = "too many HTTP/2 requests: retry later, or use another agent";
            return Err(retry_later(StatusCode::SERVICE_UNAVAILABLE, reason));
        }
        usage.total += bytes;
        usage.clients.insert(client, own);
        Ok(StreamPermit { budget: Arc::clone(self), client, bytes })
    }
}

/// Counts a stream until it is dropped.
pub(crate) struct StreamPermit {
    budget: Arc<StreamBudget>,
    client: IpAddr,
    bytes: usize,
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        let mut usage = self.budget.0.lock();
        usage.total -= self.bytes;
        if let Some(own) = usage.clients.remove(&self.client).filter(|own| *own > self.bytes) {
            usage.clients.insert(self.client, own - self.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_a_quarter_and_short_requests_have_a_reserve() {
        let config =
            Config { stream_bytes_max: 32, client_connections_max: Some(1), ..Config::default() };
        let budget = Arc::<StreamBudget>::default();
        let mut permits = Vec::new();
        let mut acquire = |client: u8, bytes, is_blocking| {
            let permit = budget.acquire([10, 0, 0, client].into(), bytes, is_blocking, &config);
            permit.map(|it| permits.push(it)).map_err(|it| it.status.as_u16())
        };
        assert_eq!([acquire(1, 7, true), acquire(1, 1, true)], [Ok(()), Err(429)]);
        assert_eq!([2, 3, 4, 5].map(|it| acquire(it, 7, true)), [Ok(()), Ok(()), Ok(()), Err(503)]);
        assert_eq!([acquire(1, 1, false), acquire(1, 1, false)], [Ok(()), Err(429)]);
        assert_eq!([acquire(5, 3, false), acquire(5, 1, false)], [Ok(()), Err(503)]);
        drop(permits);
        let usage = budget.0.lock();
        assert_eq!((usage.total, usage.clients.len()), (0, 0));
    }
}
