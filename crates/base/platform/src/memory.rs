//! The memory that this process may use.

use rustix::process::{Resource, getrlimit};

use crate::{address_space_overhead, control_group_memory, machine_memory};

/// A limit on the memory of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    /// The limit.
    pub bytes: u64,
    /// What sets it, for a message: "control group", "RLIMIT_DATA", "RLIMIT_AS" or "machine".
    pub source: &'static str,
}

/// Returns the smallest limit on this process's memory, or `None` if none is known. Swap space doesn't count.
///
/// Each call reads the limits again. Their files are in the kernel's memory, so it waits for no disk.
pub fn memory_limit() -> Option<MemoryLimit> {
    // getrlimit(2): since Linux 4.7, `RLIMIT_DATA` covers all private writable mappings.
    let data = getrlimit(Resource::Data).current;
    let address_space = getrlimit(Resource::As).current;
    smallest([
        ("machine", machine_memory()),
        ("control group", control_group_memory()),
        ("RLIMIT_DATA", data),
        ("RLIMIT_AS", address_space.map(|bytes| bytes.saturating_sub(address_space_overhead()))),
    ])
}

/// Returns whether a resource limit counts memory that this process has mapped, even if it never uses it.
pub fn limits_mappings() -> bool {
    getrlimit(Resource::Data).current.is_some() || getrlimit(Resource::As).current.is_some()
}

fn smallest(limits: [(&'static str, Option<u64>); 4]) -> Option<MemoryLimit> {
    let known = limits
        .into_iter()
        .filter_map(|(source, bytes)| Some(MemoryLimit { bytes: bytes?, source }));
    known.min_by_key(|limit| limit.bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_known_limit_counts() {
        let limit = smallest([("a", Some(9)), ("b", None), ("c", Some(7)), ("d", Some(8))]);
        assert_eq!(limit, Some(MemoryLimit { bytes: 7, source: "c" }));
        assert_eq!(smallest([("a", None); 4]), None);
    }

    #[test]
    fn the_limit_is_at_most_the_memory_of_the_machine() {
        let bytes = memory_limit().unwrap().bytes;
        assert!((16 << 20..=machine_memory().unwrap()).contains(&bytes), "{bytes}");
    }
}
