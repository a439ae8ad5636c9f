//! The division of the process's memory among its caches and buffers.

use model::{Buffer, MemoryShares};
use rpc::ListenerConfig;

/// Returns the memory that this process can fill; `None` if that is unknown.
///
/// A resource limit also counts the stacks of threads, and the gaps between the allocator's pages, which stay mapped. With
/// 256 MiB of `RLIMIT_DATA`, an allocation has failed at 186 MiB of resident memory.
pub fn usable_bytes() -> Option<u64> {
    let limit = platform::memory_limit()?;
    let counts_mappings = limit.source.starts_with("RLIMIT");
    Some(if counts_mappings { limit.bytes / 8 * 7 } else { limit.bytes })
}

/// Returns the sizes of the caches and buffers of a server or a client agent in this process.
pub fn shares(is_server: bool) -> MemoryShares {
    let bytes = usable_bytes();
    if is_server { MemoryShares::of_server(bytes) } else { MemoryShares::of_client(bytes) }
}

/// Bounds the memory of the requests of other members. One address can still send a request of `request_bytes_max`.
pub fn limit_rpc(config: ListenerConfig, request_bytes_max: usize) -> ListenerConfig {
    // An address may take a quarter, part of which its blocking queries hold.
    let bytes = shares(true).bytes(Buffer::MemberRequests).max(5 * request_bytes_max);
    ListenerConfig { request_bytes_max: bytes, partial_bytes_max: bytes / 2, ..config }
}

/// Reads a memory field of `/proc/self/status`, in bytes.
pub fn status_field(field: &str) -> Option<usize> {
    size_field(&std::fs::read_to_string("/proc/self/status").ok()?, field)
}

/// Finds a line such as `VmRSS: 12 kB`, and returns its bytes.
pub(crate) fn size_field(text: &str, field: &str) -> Option<usize> {
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kibibytes: usize = line.trim().strip_suffix(" kB")?.parse().ok()?;
    kibibytes.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_resident_memory() {
        assert!(status_field("VmRSS:").is_none_or(|bytes| bytes > 1 << 20));
    }
}
