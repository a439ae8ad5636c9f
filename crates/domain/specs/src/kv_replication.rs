//! The keys that a leader copies from other datacenters.

use model::{KvSource, Text};

/// The setting of one replication of keys into this datacenter.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct KvReplication {
    /// The keys to copy.
    pub source: KvSource,
    /// Replaces the source prefix in the keys of the copies. It must not overlap that of another replication.
    pub target_prefix: Text,
    /// The ACL token for reading the source; empty for the anonymous token.
    pub token: Text,
}

impl std::fmt::Debug for KvReplication {
    /// Omits the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KvReplication")
            .field("source", &self.source)
            .field("target_prefix", &self.target_prefix)
            .finish_non_exhaustive()
    }
}
