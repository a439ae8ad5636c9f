//! How much memory the folders of keys take.

use serde::{Deserialize, Serialize};

use crate::{Filter, Permissions, Text};

/// Adds up the readable keys with a prefix, by the folder or key directly below it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvUsage {
    /// The prefix; empty for all keys.
    pub prefix: Text,
    /// The most names in the response, up to [`Self::LIMIT_MAX`].
    pub limit: usize,
}

impl KvUsage {
    /// The number of names if the caller asks for none.
    pub const LIMIT_DEFAULT: usize = 20;

    /// The most names in a response.
    pub const LIMIT_MAX: usize = 1000;

    /// The bytes of names after which a response takes no further one.
    pub const NAME_BYTES_MAX: usize = 256 << 10;
}

/// The size of a set of keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeysSize {
    /// What they count against the capacity. It is the first field, since it decides the order.
    pub bytes: u64,
    /// Their number.
    pub keys: u64,
}

impl std::ops::AddAssign for KeysSize {
    fn add_assign(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.keys += other.keys;
    }
}

/// The response to [`KvUsage`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvSizes {
    /// The largest folders and keys with their whole names, largest first. The name of a folder ends with a slash.
    pub largest: Vec<(Text, KeysSize)>,
    /// The number of further folders and keys.
    pub rest_names: u64,
    /// Their size.
    pub rest: KeysSize,
}

impl KvSizes {
    /// Returns the size of all counted keys.
    pub fn total(&self) -> KeysSize {
        let mut total = self.rest;
        for (_, size) in &self.largest {
            total += *size;
        }
        total
    }
}

impl Filter for KvSizes {
    /// Removes nothing: the store filters the keys before it adds them up.
    fn filter(&mut self, _: &Permissions) {}
}
