//! How `kv import` and `kv sync` divide their writes into requests.

use std::iter::Peekable;
use std::time::Duration;

use anyhow::Result;

/// The number of operations in a transaction that every agent accepts, also HashiCorp's oldest.
pub(super) const COUNT: usize = 64;

/// The most keys that an agent of this program sets in one transaction.
const LARGE_COUNT: usize = 1024;

/// The most bytes of keys and values in a transaction, well below the servers' limits.
const SIZE_MAX: usize = 256 << 10;

/// The time from which a transaction counts as slow. A budget that refuses it makes it wait at least so long.
const SLOW: Duration = Duration::from_secs(1);

/// Takes the writes for the next transaction: at most `count_max`, and at least one if any is left.
pub(super) fn next<T>(
    writes: &mut Peekable<impl Iterator<Item = Result<T>>>,
    count_max: usize,
    size_of_write: impl Fn(&T) -> usize,
) -> Result<Vec<T>> {
    let (mut batch, mut size) = (Vec::new(), 0);
    while batch.len() < count_max {
        if let Some(Ok(write)) = writes.peek() {
            size += size_of_write(write);
        }
        if size > SIZE_MAX && !batch.is_empty() {
            break;
        }
        let Some(write) = writes.next() else { break };
        batch.push(write?);
    }
    Ok(batch)
}

/// The number of keys in the transactions of an import, which grows as in TCP's slow start.
///
/// Most of the cost of a small transaction is its commit. But a budget lets a large one pass, and then refuses its source's
/// writes until it is paid for, which could take longer than they retry.
#[derive(Debug)]
pub(super) struct Window {
    count: usize,
    count_max: usize,
}

impl Default for Window {
    fn default() -> Self {
        Self { count: COUNT, count_max: LARGE_COUNT }
    }
}

impl Window {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Notes a transaction that was applied after this time.
    pub(super) fn note_success(&mut self, time: Duration) {
        self.count = if time < SLOW { self.count_max.min(2 * self.count) } else { COUNT };
    }

    /// Notes a transaction with this many keys that has failed, perhaps because the agent takes only fewer.
    pub(super) fn note_failure(&mut self, count: usize) {
        self.count_max = COUNT.max(count / 2);
        self.count = self.count.min(self.count_max);
    }
}

/// Returns whether a key can be written through its URL. Servers clean paths; the body of a transaction is left as it is.
pub(super) fn is_canonical(key: &str) -> bool {
    let inner = key.strip_suffix('/').unwrap_or(key);
    inner.split('/').all(|segment| !matches!(segment, "" | "." | ".."))
}
