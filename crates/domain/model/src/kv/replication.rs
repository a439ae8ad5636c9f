//! Replication of keys between datacenters: the read at the source, the commands at the target, and the status.
//!
//! Keys in commands and cursors are suffixes: the part after the source prefix or the target prefix.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::acl::permissions::permission_denied;
use crate::{Access, Error, Filter, Index, KvEntry, Permissions, Resource, Text};

/// The keys that are replicated.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KvSource {
    /// The source datacenter.
    pub datacenter: Text,
    /// The key prefix; empty for all keys.
    pub prefix: Text,
    /// The prefixes of source keys that are left out.
    pub exclude: Vec<Text>,
}

impl KvSource {
    /// Returns whether a source key is left out.
    pub fn excludes(&self, key: &[u8]) -> bool {
        self.exclude.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Requires read access to all replicated keys. In a filtered response, hidden keys would look deleted.
    pub(crate) fn authorize(&self, permissions: &Permissions) -> Result<(), Error> {
        let policy = permissions.policy().into_iter();
        let rules = policy.flat_map(|policy| policy.rules_under(Resource::Key, &self.prefix));
        for (name, access) in rules.filter(|(name, _)| !self.excludes(name)) {
            // The second check reports unenforced rules, even if no key matches them.
            if access < Access::Read || !permissions.allows(Resource::Key, name, Access::Read) {
                return Err(permission_denied(Resource::Key, name, Access::Read));
            }
        }
        Ok(())
    }
}

/// Reads one page of the keys that were written or deleted after an index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvChanges {
    /// The keys to read.
    pub source: KvSource,
    /// Only changes with a higher index are returned; 0 returns all keys.
    pub since: Index,
    /// The suffix at which the page starts.
    pub from: Text,
    /// The maximum number of entries, and of deleted keys. The server may lower it.
    pub limit: usize,
}

/// The response to [`KvChanges`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KvPage {
    /// The history that the indexes belong to.
    pub history: KvHistory,
    /// The index of the state that was read.
    pub index: Index,
    /// The index up to which deletions may be missing from `deleted`, because their tombstones were reaped.
    pub reaped_index: Index,
    /// The suffix at which the next page starts; `None` on the last page.
    pub next: Option<Text>,
    /// The datacenter and target prefix of each replication that writes to the requested keys, directly or through others.
    pub upstream: Vec<(Text, Text)>,
    /// The sorted keys that were deleted after the last restore.
    pub deleted: Vec<Text>,
    /// The written entries, sorted by key.
    pub entries: Vec<KvEntry>,
}

impl Filter for KvPage {
    fn filter(&mut self, permissions: &Permissions) {
        self.deleted.filter(permissions);
        self.entries.filter(permissions);
    }
}

/// Identifies an unbroken history of a datacenter's keys. A restore or a rebuild starts a new one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KvHistory {
    /// The Raft ids of the voters. A rebuilt cluster has none in common with its predecessor.
    pub servers: Vec<u64>,
    /// The index of the last full restore, or of the last partial one that deleted keys.
    pub restore_index: Index,
}

/// The kind of a pass over the source's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvPass {
    /// Reads all keys. The deletion of a copy that the source lacks is held, unless the source has a tombstone.
    Full,
    /// Reads the changes since the last pass.
    Incremental,
    /// Reads all keys, because tombstones were reaped before they were read. The history is unbroken, so a key that
    /// the source lacks was deleted by a client.
    CatchUp,
}

/// The position from which a replication resumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvCursor {
    /// The keys that the position refers to.
    pub source: KvSource,
    /// The history that the indexes belong to.
    pub history: KvHistory,
    /// The source's index up to which all changes are copied.
    pub index: Index,
    /// The kind of the current pass.
    pub pass: KvPass,
    /// The source's index at the first page of the latest pass.
    pub pass_index: Index,
    /// The suffix at which the next page starts; empty at the start of a pass.
    pub from: Text,
}

/// The changes that one page causes at the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvBatch {
    /// The target prefix, which identifies the replication.
    pub target_prefix: Text,
    /// The revision of the replica that the batch was planned for. The batch has no effect on another one.
    pub revision: Index,
    /// The position after this batch.
    pub cursor: KvCursor,
    /// The suffix, value and flags of each key to write.
    pub set: Vec<(Text, Text, u64)>,
    /// The suffixes of the copies to delete. A key that a client has written since then stays.
    pub delete: Vec<Text>,
    /// The suffixes of the copies whose deletion waits for the operator.
    pub hold: Vec<Text>,
}

impl KvBatch {
    /// Returns the number of affected keys.
    pub fn key_count(&self) -> usize {
        self.set.len() + self.delete.len() + self.hold.len()
    }
}

/// A change of a replica at the target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvReplicationOp {
    /// Applies a batch. Only the leader proposes it.
    Apply(Box<KvBatch>),
    /// Executes the held deletions of this target prefix.
    AcceptDeletions(Text),
    /// Turns the copies of this target prefix into ordinary keys, and discards the cursor.
    Forget(Text),
}

impl KvReplicationOp {
    pub(crate) fn authorize(&self, permissions: &Permissions) -> Result<(), Error> {
        permissions.require(Resource::Operator, b"", Access::Write)?;
        match self {
            Self::Apply(_) => permissions.require_management(),
            Self::AcceptDeletions(prefix) => {
                permissions.require_prefix(Resource::Key, prefix, Access::Write)
            }
            Self::Forget(_) => Ok(()),
        }
    }
}

/// The activity of a replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum KvReplicationState {
    /// A pass is in progress.
    Copying,
    /// The last pass is complete, and the leader waits for changes.
    Current,
    /// The last attempt failed, and is retried.
    Failing,
    /// The responding server doesn't run it: it is not the leader, or lacks the setting.
    #[default]
    Stopped,
}

/// The status of one replication.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KvReplicationStatus {
    /// The keys that are replicated.
    pub source: KvSource,
    /// The prefix of the copies.
    pub target_prefix: Text,
    /// The current activity.
    pub state: KvReplicationState,
    /// The source's index up to which all changes are copied.
    pub replicated_index: Index,
    /// The time since the copies were last known to be current, at most since the leader started the replication.
    pub lag: Duration,
    /// The number of copies.
    pub keys: u64,
    /// The number of copies whose deletion is held.
    pub held: u64,
    /// The keys of the first held deletions that the caller may read.
    pub held_keys: Vec<Text>,
    /// The cause while the replication is failing.
    pub last_error: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Policy;

    #[test]
    fn reading_changes_needs_access_to_all_keys_that_are_not_excluded() {
        let exclude = vec!["app/secret/".into()];
        let source = KvSource { prefix: "app/".into(), exclude, ..KvSource::default() };
        for (denied, is_allowed) in [
            ("other/", true),
            ("app/secret/", true),
            ("app/secret/db", true),
            ("app/secret", false),
            ("app/web/", false),
            ("app/", false),
            ("", false),
        ] {
            let policy = Policy::new([(Resource::Key, denied.into(), Access::Deny)], Access::Read);
            let checked = source.authorize(&Permissions::limited(policy, false));
            assert_eq!(checked.is_ok(), is_allowed, "{denied}");
        }
    }

    #[test]
    fn accepting_deletions_needs_write_access_to_the_keys() {
        let rules = [(Resource::Operator, ""), (Resource::Key, "a/")];
        let rules = rules.map(|(resource, prefix)| (resource, prefix.into(), Access::Write));
        let operator = Permissions::limited(Policy::new(rules, Access::Read), false);
        assert!(KvReplicationOp::AcceptDeletions("a/".into()).authorize(&operator).is_ok());
        assert!(KvReplicationOp::AcceptDeletions("b/".into()).authorize(&operator).is_err());
    }
}
