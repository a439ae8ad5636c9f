//! A cache of the accessors of legacy tokens, which are hashes of their secrets.

use std::sync::{Arc, Weak};

use locks::Mutex;
use model::{AclToken, Uuid};
use state::View;

use super::generations::Generations;

/// The accessors by the address of their row, which each entry keeps from being reused.
pub(super) struct AccessorCache(Mutex<Generations<usize, (Weak<AclToken>, Uuid)>>);

impl AccessorCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self(Mutex::new(Generations::new(bytes_max)))
    }

    /// Returns the accessor of a token.
    pub(super) fn get(&self, row: &Arc<AclToken>) -> Uuid {
        if let Some(details) = &row.details {
            return details.accessor;
        }
        let mut entries = self.0.lock();
        let address = Arc::as_ptr(row).addr();
        entries.find(&address, |(_, accessor)| Some(*accessor)).unwrap_or_else(|| {
            let accessor = View::accessor_of(row);
            entries.insert(address, (Arc::downgrade(row), accessor), 0);
            accessor
        })
    }
}
