//! How `kv import` and `kv sync` divide their writes into requests.

use client::KvPut;

/// Returns the number of keys for the next transaction, at least 1, well below the servers' limits.
pub(super) fn batch_len(puts: &[KvPut]) -> usize {
    fitting(puts.iter().map(|put| put.key.len() + put.value.len()))
}

/// Like [`batch_len`], for writes with these sizes.
pub(super) fn fitting(sizes: impl Iterator<Item = usize>) -> usize {
    const COUNT_MAX: usize = 64;
    const SIZE_MAX: usize = 256 << 10;
    let mut size = 0;
    let fits = |more: &usize| {
        size += more;
        size <= SIZE_MAX
    };
    sizes.take(COUNT_MAX).take_while(fits).count().max(1)
}

/// Returns whether a key can be written through its URL. Servers clean paths; the body of a transaction is left as it is.
pub(super) fn is_canonical(key: &str) -> bool {
    let inner = key.strip_suffix('/').unwrap_or(key);
    inner.split('/').all(|segment| !matches!(segment, "" | "." | ".."))
}
