//! The JSON that the HTTP API keeps with a row, within one limit for the whole process.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static USED_BYTES: AtomicUsize = AtomicUsize::new(0);
static BYTES_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Cached JSON. It counts against the limit until its row is dropped.
///
/// The JSON of each instance repeats its node, so all of it may be much larger than the catalog.
#[derive(Debug)]
pub struct CachedJson(Box<[u8]>);

impl CachedJson {
    /// Sets the limit, which by default is none.
    pub fn limit_to(bytes: usize) {
        BYTES_MAX.store(bytes, Relaxed);
    }

    /// Copies the JSON; `None` if the limit is reached.
    pub fn new(json: &[u8]) -> Option<Self> {
        if USED_BYTES.load(Relaxed) + json.len() > BYTES_MAX.load(Relaxed) {
            return None;
        }
        USED_BYTES.fetch_add(json.len(), Relaxed);
        Some(Self(json.into()))
    }

    /// Returns the JSON.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for CachedJson {
    fn drop(&mut self) {
        USED_BYTES.fetch_sub(self.0.len(), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_row_makes_room() {
        CachedJson::limit_to(10);
        let first = CachedJson::new(b"123456").unwrap();
        assert!(CachedJson::new(b"12345").is_none());
        drop(first);
        assert_eq!(CachedJson::new(b"12345").unwrap().as_bytes(), b"12345");
    }
}
