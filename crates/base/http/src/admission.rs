//! Admission control: what a new connection may do, given the open ones.
//!
//! Blocking queries and idle clients hold their connections for minutes. When they have reached the limit, three small
//! reserves take further connections. Those are closed after one request, so the reserves are soon free again.

use std::io::Read as _;
use std::os::fd::AsRawFd as _;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::LOG_TARGET;
use crate::listener::Accepted;
use crate::response::ResponseOptions;
use crate::{Config, Response, StatusCode, scratch};

const REASON: &str = "too many connections: retry later, or raise the agent's \
    http_config.max_connections or its limit of open files";

/// The value of `Retry-After`. It keeps the retries of thousands of rejected clients from filling the reserves.
const RETRY_AFTER_SECONDS: u64 = 5;

/// The class of a connection. Each class has its own limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Any number of requests of any kind.
    Regular,
    /// One request that isn't a blocking query.
    Short,
    /// Like `Short`, but only for clients on this machine.
    Local,
    /// One request, which gets 503. Closing a connection before its request is read would reset it, and the client
    /// could lose the response (RFC 9112, section 9.6).
    Rejected,
}

impl Class {
    /// Returns whether a connection of this class may make a request.
    pub(crate) fn allows(self, is_blocking: impl FnOnce() -> bool) -> bool {
        match self {
            Self::Regular => true,
            Self::Short | Self::Local => !is_blocking(),
            Self::Rejected => false,
        }
    }
}

/// The number of open connections of each class.
#[derive(Debug, Default)]
pub(crate) struct Admission([AtomicUsize; 4]);

impl Admission {
    /// Counts a connection in the best class that has room for it.
    pub(crate) fn admit(&self, accepted: &Accepted, config: &Config) -> Option<Class> {
        let descriptor = usize::try_from(accepted.socket().as_raw_fd()).unwrap_or(usize::MAX);
        self.classify(descriptor, || accepted.is_local(), config)
    }

    fn classify(
        &self,
        descriptor: usize,
        is_local: impl Fn() -> bool,
        config: &Config,
    ) -> Option<Class> {
        [Class::Regular, Class::Short, Class::Local, Class::Rejected].into_iter().find(|&class| {
            let limit = match class {
                Class::Regular if descriptor >= config.descriptors_max => return false,
                Class::Regular => config.connections_max,
                Class::Local if !is_local() => return false,
                Class::Short | Class::Local | Class::Rejected => config.reserve_size,
            };
            let has_room = self.acquire(class) < limit;
            if !has_room {
                self.release(class);
            }
            has_room
        })
    }

    /// Counts a connection regardless of the limit, and returns the previous count of its class.
    pub(crate) fn acquire(&self, class: Class) -> usize {
        self.0[class as usize].fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn release(&self, class: Class) {
        self.0[class as usize].fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn total(&self) -> usize {
        self.0.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }
}

/// Returns the response to a request that the class of its connection doesn't allow.
pub(crate) fn unavailable() -> Response {
    retry_later(StatusCode::SERVICE_UNAVAILABLE, REASON)
}

pub(crate) fn retry_later(status: StatusCode, reason: &'static str) -> Response {
    Response::text(status, reason).with_header("Retry-After", RETRY_AFTER_SECONDS)
}

/// Responds 503 without waiting, and closes the connection. This is the last resort when all reserves are full.
pub(crate) fn reject_at_once(accepted: Accepted) {
    close_with(accepted, StatusCode::SERVICE_UNAVAILABLE, REASON);
}

/// Responds without reading a request, and closes the connection.
pub(crate) fn close_with(accepted: Accepted, status: StatusCode, reason: &'static str) {
    // A response would need a TLS handshake.
    if matches!(accepted, Accepted::Tls(..)) {
        return;
    }
    let options = ResponseOptions { is_http11: true, head_only: false, keep_alive: false };
    let mut response = Vec::new();
    retry_later(status, reason).into_parts().0.render(options, &mut response);
    response.extend_from_slice(reason.as_bytes());
    // This bypasses tokio, whose `try_write` sends nothing until the reactor has seen the socket.
    let socket = accepted.socket();
    if let Err(error) = socket.send(&response) {
        tracing::debug!(target: LOG_TARGET, "failed to respond to a rejected connection: {error}");
    }
    // Unread bytes would turn the close into a reset. An error means that there are none.
    let _ = scratch::with_read(|buffer| (&*socket).read(buffer));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_clients_leave_room_for_local_ones() {
        let config = Config { connections_max: 1, reserve_size: 1, ..Config::default() };
        let admission = Admission::default();
        let admit = |is_local| admission.classify(0, || is_local, &config);
        assert_eq!(
            [false; 4].map(admit),
            [Some(Class::Regular), Some(Class::Short), Some(Class::Rejected), None]
        );
        assert_eq!([true; 2].map(admit), [Some(Class::Local), None]);
        assert_eq!(admission.total(), 1 + Config::RESERVES);
        admission.release(Class::Regular);
        assert_eq!(admit(false), Some(Class::Regular));
    }

    #[test]
    fn regular_connections_leave_the_last_descriptors_free() {
        let config = Config { descriptors_max: 100, ..Config::default() };
        let admission = Admission::default();
        assert_eq!(admission.classify(99, || false, &config), Some(Class::Regular));
        assert_eq!(admission.classify(100, || false, &config), Some(Class::Short));
    }
}
