//! The limit on open file descriptors and its division among the listeners.

/// Descriptors that connections may not use. The Raft log fails if it cannot open its next segment.
const FILES_RESERVED: u64 = 256;

/// Raises the soft limit to the hard limit and returns the result.
///
/// Every client connection takes a descriptor, and the usual soft limit is too low for that.
pub(super) fn raise_limit() -> u64 {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
    // `None` means unlimited.
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Returns the connection limit of one listener kind, HTTP or RPC: half of the unreserved descriptors.
pub(super) fn connections_max(open_files: u64, at_most: usize) -> usize {
    let share = open_files.saturating_sub(FILES_RESERVED) / 2;
    usize::try_from(share).map_or(at_most, |share| share.clamp(16, at_most))
}
