//! The short form of a member's name.

use sha2::{Digest, Sha256};

/// A hash of a member's name. Tables and summaries use it in place of the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id(pub(crate) u64);

impl Id {
    /// Returns the first eight bytes of the name's SHA-256. Collisions by accident are practically impossible.
    pub(crate) fn of(name: &str) -> Self {
        let digest = Sha256::digest(name.as_bytes());
        let first = digest.first_chunk().expect("SHA-256 has 32 bytes");
        Self(u64::from_be_bytes(*first))
    }
}
