//! The record of the keys that were copied from other datacenters.

use gocompat::go_quoted;
use imbl::{OrdMap, OrdSet};
use model::{
    ApplyResult, CommandResponse, Error, Index, KvBatch, KvCursor, KvEntry, KvOp, KvReplicationOp,
    KvVerb, Text,
};
use serde::{Deserialize, Serialize};

use crate::apply::Applier;
use crate::digest::{RowSum, hash_row};
use crate::size::rows::copy_bytes;
use crate::state::State;

/// The record of one copied key, as checkpoints and snapshots contain it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReplicatedKey {
    /// The target prefix of the replication that wrote the key.
    pub target_prefix: Text,
    /// The rest of the key.
    pub suffix: Text,
    /// The index at which the replication wrote it.
    pub index: Index,
    /// Whether its deletion waits for the operator.
    pub is_held: bool,
}

/// The copies under one target prefix.
#[derive(Debug, Clone, Default)]
pub(crate) struct Replica {
    /// The index of the last command that changed it.
    pub(crate) revision: Index,
    /// `None` after a restore: snapshots have no cursors, since their age is unknown.
    pub(crate) cursor: Option<KvCursor>,
    /// The index at which each copy was written, by suffix. A key with another modify index was written by a client.
    pub(crate) copies: OrdMap<Text, Index>,
    /// The suffixes of the copies whose deletion is held.
    pub(crate) held: OrdSet<Text>,
    /// The digest of the copies.
    pub(crate) sum: RowSum,
    /// The memory of the rows and their indexes.
    pub(crate) bytes: u64,
}

impl Replica {
    /// Sets or removes the record of a copy.
    fn set_copy(&mut self, suffix: Text, index: Option<Index>, is_held: bool) {
        if let Some(hash) = self.hash_copy(&suffix) {
            self.sum.subtract(hash);
            self.bytes -= copy_bytes(&suffix);
        }
        if is_held {
            self.held.insert(suffix.clone());
        } else {
            self.held.remove(&suffix);
        }
        match index {
            Some(index) => {
                self.sum.add(hash_row(&(&suffix, index, is_held)));
                self.bytes += copy_bytes(&suffix);
                self.copies.insert(suffix, index);
            }
            None => drop(self.copies.remove(&suffix)),
        }
    }

    fn hash_copy(&self, suffix: &Text) -> Option<u64> {
        Some(hash_row(&(suffix, *self.copies.get(suffix)?, self.held.contains(suffix))))
    }

    /// Hashes all copies.
    pub(crate) fn sum_copies(&self) -> RowSum {
        self.copies.keys().filter_map(|suffix| self.hash_copy(suffix)).collect()
    }
}

/// The replicas of a datacenter.
#[derive(Debug, Clone, Default)]
pub(crate) struct Replicas {
    pub(crate) by_prefix: OrdMap<Text, Replica>,
}

impl Replicas {
    /// Returns the memory of the records. There are only as many replicas as the servers' settings have named.
    pub(crate) fn bytes(&self) -> u64 {
        self.by_prefix.values().map(|replica| replica.bytes).sum()
    }

    /// Returns the replica of a target prefix, which is created if it is missing.
    pub(crate) fn entry(&mut self, target_prefix: Text) -> &mut Replica {
        self.by_prefix.entry(target_prefix).or_default()
    }

    pub(crate) fn insert_key(&mut self, key: ReplicatedKey) {
        let replica = self.entry(key.target_prefix);
        let is_held = key.is_held || replica.held.contains(&key.suffix);
        replica.set_copy(key.suffix, Some(key.index), is_held);
    }

    /// Returns the records of all copies, sorted.
    pub(crate) fn keys(&self) -> impl Iterator<Item = ReplicatedKey> {
        self.by_prefix.iter().flat_map(|(target_prefix, replica)| {
            replica.copies.iter().map(move |(suffix, index)| ReplicatedKey {
                target_prefix: target_prefix.clone(),
                suffix: suffix.clone(),
                index: *index,
                is_held: replica.held.contains(suffix),
            })
        })
    }

    /// Returns the number of rows that an operation changes.
    pub(crate) fn rows_of(&self, op: &KvReplicationOp) -> usize {
        let replica = |prefix: &Text| self.by_prefix.get(prefix);
        match op {
            KvReplicationOp::Apply(batch) => batch.key_count(),
            KvReplicationOp::AcceptDeletions(prefix) => {
                replica(prefix).map_or(0, |it| it.held.len())
            }
            KvReplicationOp::Forget(prefix) => replica(prefix).map_or(0, |it| it.copies.len()),
        }
    }
}

/// Returns the key with this prefix and suffix.
pub(crate) fn join(prefix: &[u8], suffix: &[u8]) -> Text {
    Text::from([prefix, suffix].concat())
}

impl State {
    /// Returns a number that changes with every command on a replica, and with every full restore.
    pub(crate) fn replica_revision(&self, target_prefix: &Text) -> Index {
        let replica = self.kv_replicas.by_prefix.get(target_prefix);
        replica.map_or(0, |replica| replica.revision).max(self.restore_index)
    }

    /// Returns the entry of a copy, unless a client has written or deleted the key since.
    pub(crate) fn intact_copy(&self, target_prefix: &Text, suffix: &[u8]) -> Option<&KvEntry> {
        let written = *self.kv_replicas.by_prefix.get(target_prefix)?.copies.get(suffix)?;
        let entry = self.kv.get(&[target_prefix.as_bytes(), suffix].concat())?;
        (entry.modify_index() == written).then_some(entry)
    }
}

impl Applier<'_> {
    /// Executes an operation on a replica.
    pub(crate) fn kv_replication(&mut self, op: KvReplicationOp) -> ApplyResult {
        let replicas = &mut self.state.kv_replicas.by_prefix;
        match op {
            KvReplicationOp::Apply(batch) => {
                if batch.revision != self.state.replica_revision(&batch.target_prefix) {
                    return Ok(CommandResponse::Applied(false));
                }
                self.apply_batch(*batch);
            }
            KvReplicationOp::AcceptDeletions(prefix) => {
                let replica = replicas.get_mut(&prefix).ok_or_else(|| not_found(&prefix))?;
                replica.revision = self.index;
                for suffix in replica.held.clone() {
                    self.delete_copy(&prefix, &suffix);
                }
            }
            KvReplicationOp::Forget(prefix) => {
                replicas.remove(&prefix).ok_or_else(|| not_found(&prefix))?;
            }
        }
        Ok(CommandResponse::Applied(true))
    }

    fn apply_batch(&mut self, batch: KvBatch) {
        let prefix = batch.target_prefix;
        for (suffix, value, flags) in batch.set {
            // Only the empty key is refused: that of the source prefix itself, if the target prefix is empty.
            let op = KvOp { verb: KvVerb::Set, key: join(&prefix, &suffix), value, flags };
            if self.kv(&op).is_ok() {
                let replica = self.state.kv_replicas.entry(prefix.clone());
                replica.set_copy(suffix, Some(self.index), false);
            }
        }
        for suffix in &batch.delete {
            self.delete_copy(&prefix, suffix);
        }
        let replica = self.state.kv_replicas.entry(prefix);
        for suffix in batch.hold {
            let index = replica.copies.get(&suffix).copied();
            replica.set_copy(suffix, index, true);
        }
        replica.cursor = Some(batch.cursor);
        replica.revision = self.index;
    }

    /// Removes the record of a copy, and deletes the key if its last write was the replication's.
    fn delete_copy(&mut self, prefix: &Text, suffix: &Text) {
        if self.state.intact_copy(prefix, suffix).is_some() {
            self.delete_key(&join(prefix, suffix));
        }
        self.state.kv_replicas.entry(prefix.clone()).set_copy(suffix.clone(), None, false);
    }
}

fn not_found(prefix: &Text) -> Error {
    Error::NotFound(format!(
        "no keys were replicated to the prefix {}; GET /v1/operator/replication lists the target prefixes",
        go_quoted(prefix)
    ))
}
