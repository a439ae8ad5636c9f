//! The name by which an agent knows a token in its tables and files, which so reveal no secret.

use serde::{Deserialize, Serialize};

/// The SHA-256 hash of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// Returns the hash of a secret.
    pub fn of(token: &[u8]) -> Self {
        Self(sha256(token))
    }
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hasher = wire::sha256::Hasher::default();
    hasher.update(bytes);
    hasher.finish()
}
