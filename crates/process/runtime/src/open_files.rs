//! The limit on open file descriptors and its division among the listeners.
//!
//! HTTP and RPC share the descriptors that checks, handlers and files leave. No counter is needed for that: POSIX gives
//! a new socket the lowest free number, so a listener that refuses numbers above a ceiling leaves the rest to others.

use std::io;

use config::settings::ClientConnections;
use rpc::ListenerConfig;
use rustix::process::{Resource, getrlimit, setrlimit};

/// Descriptors that connections may not use. The Raft log fails if it cannot open its next segment.
const FILES_RESERVED: usize = 256;

/// The lowest ceiling. It leaves a few connections beside the descriptors of an idle agent.
const CEILING_MIN: usize = 64;

/// The number of entries to which the descriptor table is grown. Each takes 8 bytes of kernel memory.
const TABLE_SIZE_MAX: i32 = 1 << 16;

/// Raises the soft limit as far as the system allows.
///
/// Every client connection takes a descriptor, and the usual soft limit is too low for that.
pub fn raise_limit() -> io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = platform::open_files_max();
    Ok(setrlimit(Resource::Nofile, limit)?)
}

/// Returns the soft limit.
pub fn limit() -> usize {
    // `None` means unlimited.
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// Grows the kernel's descriptor table in advance. Call it before the first thread starts.
///
/// Linux doubles the table on demand. In a process with threads, each doubling blocks the caller, usually `accept` on
/// the event loop, for an RCU grace period.
pub fn grow_table() {
    let size = i32::try_from(limit()).unwrap_or(i32::MAX).min(TABLE_SIZE_MAX);
    // The table keeps its size when the duplicate is closed. After an error it grows on demand.
    let _ = rustix::io::fcntl_dupfd_cloexec(io::stderr(), size - 1);
}

/// Returns the limits of the RPC listener. It takes at most half of the descriptors, so that it can't displace HTTP.
pub fn rpc_config(open_files: usize) -> ListenerConfig {
    let default = ListenerConfig::default();
    let half = open_files.saturating_sub(FILES_RESERVED) / 2;
    ListenerConfig {
        connections_max: half.clamp(16, default.connections_max),
        descriptors_max: ceiling(open_files),
        ..default
    }
}

/// Returns the limits of the HTTP server. On a server it leaves some descriptors to further RPC connections, so that
/// HTTP clients can't keep a restarted Raft peer out.
pub fn http_config(
    open_files: usize,
    is_server: bool,
    connections_max: Option<usize>,
) -> http_server::Config {
    let ceiling = ceiling(open_files);
    // The reserves of the HTTP server take the lowest free descriptors, so RPC needs more than all of them.
    let least =
        (http_server::Config::RESERVES * http_reserve_size(open_files) + 16).min(ceiling / 4);
    let for_rpc = if is_server { (ceiling / 200).max(least) } else { 0 };
    let descriptors_max = ceiling - for_rpc;
    http_server::Config {
        connections_max: connections_max.unwrap_or(descriptors_max),
        descriptors_max,
        reserve_size: http_reserve_size(open_files),
        stream_bytes_max: crate::memory::shares(is_server).bytes(model::Buffer::Http2Streams),
        ..http_server::Config::default()
    }
}

/// Sets the limit on the connections from one address.
///
/// Half of all connections is enough for a proxy or a busy watcher, and keeps one faulty client from displacing the others.
pub fn limit_clients(config: &mut http_server::Config, limit: ClientConnections) {
    config.client_connections_max = match limit {
        ClientConnections::Share => Some(config.connections_max.div_ceil(2)),
        ClientConnections::AtMost(count) => Some(count),
        ClientConnections::Unlimited => None,
    };
    config.limits_loopback = limit != ClientConnections::Share;
}

/// Returns the number of open descriptors from which no listener admits a lasting connection.
fn ceiling(open_files: usize) -> usize {
    let reserved = FILES_RESERVED + http_server::Config::RESERVES * http_reserve_size(open_files);
    open_files.saturating_sub(reserved).max(CEILING_MIN)
}

/// Scales the reserves of the HTTP server, so that together they take less than a twentieth of a low limit.
fn http_reserve_size(open_files: usize) -> usize {
    (open_files / 64).clamp(1, http_server::Config::default().reserve_size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_gets_all_but_the_reserves_by_default() {
        assert_eq!(http_config(20_000, false, None).connections_max, 19_648);
        assert_eq!(http_config(20_000, true, None).connections_max, 19_536);
        assert_eq!(http_config(20_000, true, Some(100)).connections_max, 100);
    }

    #[test]
    fn one_address_gets_half_of_the_connections_by_default() {
        for (limit, remote, local) in [
            (ClientConnections::Share, Some(500), None),
            (ClientConnections::AtMost(7), Some(7), Some(7)),
            (ClientConnections::Unlimited, None, None),
        ] {
            let mut config = http_config(20_000, false, Some(1000));
            limit_clients(&mut config, limit);
            let found =
                [[10, 0, 0, 1], [127, 0, 0, 1]].map(|octets| config.limit_of(octets.into()));
            assert_eq!(found, [remote, local], "{limit:?}");
        }
    }

    #[test]
    fn no_setting_takes_the_descriptors_of_rpc_or_the_log() {
        for limit in [512, 1024, 20_000, 1 << 20, usize::MAX] {
            let http = http_config(limit, true, Some(usize::MAX));
            let rpc = rpc_config(limit);
            assert!(http.descriptors_max < rpc.descriptors_max, "{limit}");
            let used = rpc.descriptors_max + http_server::Config::RESERVES * http.reserve_size;
            assert_eq!(limit - used, FILES_RESERVED, "{limit}");
        }
    }
}
