//! The table of keys and values.

use imbl::OrdSet;
use model::{
    ApplyResult, CommandResponse, Error, KvEntry, KvOp, KvParts, KvVerb, Text, TxnError,
    TxnOutcome, TxnResult, Uuid,
};

use crate::apply::Applier;
use crate::digest::{RowSum, hash_entry};
use crate::size::key_size;
use crate::state::State;
use crate::tables::Table;
use crate::tables::op_error::KeyError;
use crate::tables::rows::{LEAF_MAX, Place, Rows};

use reads::read_in_txn;
pub(crate) use reads::read_only_txn;
pub(crate) use sharing::{Edits, Interner, is_shared};

mod part;
mod reads;
mod sharing;
pub(crate) mod tree_results;

/// The entries by key, and the locked keys by session.
#[derive(Debug, Clone, Default)]
pub(crate) struct Kv {
    rows: Rows<KvEntry>,
    /// The locked keys, as (session, key).
    locked: OrdSet<(Uuid, Text)>,
    /// The same keys without their sessions.
    locked_keys: OrdSet<Text>,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
    /// The memory of the rows and their indexes.
    pub(crate) bytes: u64,
    outlived: sharing::Outlived,
}

impl Kv {
    /// Inserts an entry. Returns the one that it replaces.
    pub(crate) fn insert(&mut self, entry: KvEntry) -> Option<KvEntry> {
        let (place, _) = self.rows.find(entry.key());
        self.insert_at(place, entry)
    }

    /// Like [`Self::insert`], for a key whose place has just been found.
    fn insert_at(&mut self, place: Place, entry: KvEntry) -> Option<KvEntry> {
        let session = entry.session();
        let locked = session.map(|id| (id, Text::from(entry.key())));
        self.sum.add(hash_entry(&entry));
        self.bytes += key_size(&entry);
        let old = self.rows.insert_at(place, entry);
        self.sum.subtract(old.as_ref().map(hash_entry));
        if let Some(old) = &old {
            self.bytes -= key_size(old);
            self.outlived.note(old);
        }
        if let Some(before) = old.as_ref().and_then(KvEntry::session)
            && Some(before) != session
            && let Some(old) = &old
        {
            self.locked.remove(&(before, Text::from(old.key())));
            self.locked_keys.remove(old.key());
        }
        if let Some(locked) = locked {
            self.locked_keys.insert(locked.1.clone());
            self.locked.insert(locked);
        }
        old
    }

    /// Removes an entry.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<KvEntry> {
        let entry = self.rows.remove(key)?;
        self.sum.subtract(hash_entry(&entry));
        self.bytes -= key_size(&entry);
        self.outlived.note(&entry);
        if let Some(session) = entry.session() {
            self.locked.remove(&(session, Text::from(entry.key())));
            self.locked_keys.remove(entry.key());
        }
        Some(entry)
    }

    /// Removes the entries with a key prefix, and passes each of them to `removed`.
    pub(crate) fn remove_prefix(&mut self, prefix: &[u8], mut removed: impl FnMut(&KvEntry)) {
        self.rows.remove_prefix(prefix, |entry| {
            self.sum.subtract(hash_entry(entry));
            self.bytes -= key_size(entry);
            self.outlived.note(entry);
            if let Some(session) = entry.session() {
                self.locked.remove(&(session, Text::from(entry.key())));
                self.locked_keys.remove(entry.key());
            }
            removed(entry);
        });
    }

    /// Returns the entry with this key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&KvEntry> {
        self.rows.get(key)
    }

    pub(crate) fn rows(&self) -> &Rows<KvEntry> {
        &self.rows
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns all entries, sorted by key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &KvEntry> {
        self.rows.iter()
    }

    /// Like [`Self::iter`], for a visit that reads no value.
    pub(crate) fn heads(&self) -> impl Iterator<Item = &KvEntry> {
        self.rows.heads()
    }

    /// Returns the entries with this key prefix, sorted by key.
    pub(crate) fn with_prefix<'a>(&'a self, prefix: &'a [u8]) -> impl Iterator<Item = &'a KvEntry> {
        self.rows.from(prefix).take_while(move |entry| entry.key().starts_with(prefix))
    }

    /// Returns the entries from this key on, sorted by key.
    pub(crate) fn starting_at<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a KvEntry> {
        self.rows.from(key)
    }

    /// Returns the locked entries with this key prefix, sorted by key.
    pub(crate) fn locked_with_prefix(&self, prefix: &Text) -> impl Iterator<Item = &KvEntry> {
        let keys = self.locked_keys.range(prefix.clone()..);
        keys.take_while(move |key| key.starts_with(prefix)).filter_map(|key| self.get(key))
    }

    /// Returns the keys that a session has locked, sorted.
    pub(crate) fn locked_by(&self, session: Uuid) -> impl Iterator<Item = &Text> {
        self.locked
            .range((session, Text::default())..)
            .take_while(move |(id, _)| *id == session)
            .map(|(_, key)| key)
    }
}

/// Loads the keys of a snapshot or a checkpoint, a leaf at a time where they are in order.
#[derive(Debug, Default)]
pub(crate) struct SortedKeys(Vec<KvEntry>);

impl SortedKeys {
    /// Takes an entry, which is in the table after [`Self::flush`] at the latest.
    pub(crate) fn push(&mut self, kv: &mut Kv, entry: KvEntry) {
        self.0.reserve_exact(LEAF_MAX - self.0.len());
        self.0.push(entry);
        if self.0.len() == LEAF_MAX {
            self.flush(kv);
        }
    }

    pub(crate) fn flush(&mut self, kv: &mut Kv) {
        let entries = std::mem::take(&mut self.0);
        if entries.len() == LEAF_MAX
            && entries.iter().all(|it| it.session().is_none())
            && kv.rows.can_append(&entries)
        {
            entries.iter().for_each(|it| kv.sum.add(hash_entry(it)));
            kv.bytes += entries.iter().map(key_size).sum::<u64>();
            kv.rows.append(entries);
        } else {
            entries.into_iter().for_each(|it| drop(kv.insert(it)));
        }
    }
}

/// What the table has of the key of an operation.
struct Stored {
    place: Place,
    entry: Option<KvEntry>,
}

/// The outcome of a single operation.
enum OpOutcome {
    /// The operation was applied, with the resulting entry (`None` after a deletion).
    Applied(Option<KvEntry>),
    /// The operation's condition did not hold.
    ConditionFailed,
}

impl Applier<'_> {
    /// Executes one operation on a key.
    pub(crate) fn kv(&mut self, op: &KvOp) -> ApplyResult {
        if !op.verb.is_write() {
            return Err(Error::invalid("read operation in a write command"));
        }
        if lacks_key(op) {
            return Err(Error::invalid(KeyError::NoKey.to_string()));
        }
        if self.is_lock_delayed(op) {
            return Ok(CommandResponse::Applied(false));
        }
        match self.write_key(op).map_err(|error| Error::invalid(error.to_string()))? {
            OpOutcome::Applied(_) => Ok(CommandResponse::Applied(true)),
            OpOutcome::ConditionFailed => Ok(CommandResponse::Applied(false)),
        }
    }

    /// Executes several operations atomically. Each sees the changes of the previous ones.
    pub(crate) fn txn(&mut self, ops: &[KvOp]) -> TxnOutcome {
        let mut outcome = TxnOutcome::default();
        for (op_index, op) in ops.iter().enumerate() {
            if lacks_key(op) {
                push_error(&mut outcome, op_index, KeyError::NoKey);
            } else if self.is_lock_delayed(op) {
                push_error(&mut outcome, op_index, KeyError::LockDelay(op.key.clone()));
            }
        }
        if !outcome.errors.is_empty() {
            // Like Consul 0.7.1, report only these errors if there are any, and execute nothing.
            return outcome;
        }
        // Keep the old tables for a rollback. Shared tables are copied on write, so transactions that can't fail, like bulk loads, skip this.
        let before = ops.iter().any(|op| can_fail(&op.verb)).then(|| {
            let State { kv, tombstones, indexes, .. } = &*self.state;
            (kv.clone(), tombstones.clone(), *indexes)
        });
        let mark = self.mark();
        outcome.results.reserve_exact(ops.len());
        for (op_index, op) in ops.iter().enumerate() {
            let done = if op.verb.is_write() {
                self.write_in_txn(op).map(|result| outcome.results.extend(result))
            } else {
                read_in_txn(&self.state.kv, op, &self.tree_results)
                    .map(|results| outcome.results.extend(results))
            };
            if let Err(what) = done {
                push_error(&mut outcome, op_index, what);
            }
        }
        if !outcome.errors.is_empty() {
            outcome.results.clear();
            if let Some((kv, tombstones, indexes)) = before {
                self.state.kv = kv;
                self.state.tombstones = tombstones;
                self.state.indexes = indexes;
            }
            self.rollback_to(mark);
        }
        outcome
    }

    fn write_in_txn(&mut self, op: &KvOp) -> Result<Option<TxnResult>, KeyError> {
        match self.write_key(op)? {
            OpOutcome::Applied(None) => Ok(None),
            OpOutcome::Applied(Some(entry)) => Ok(Some(TxnResult { entry, with_value: false })),
            OpOutcome::ConditionFailed => Err(condition_error(op)),
        }
    }

    /// Returns whether the operation locks a key that has a lock-delay.
    fn is_lock_delayed(&self, op: &KvOp) -> bool {
        matches!(op.verb, KvVerb::Lock(_)) && self.state.lock_delays.contains(&op.key)
    }

    fn write_key(&mut self, op: &KvOp) -> Result<OpOutcome, KeyError> {
        let (place, entry) = self.state.kv.rows.find(&op.key);
        let stored = Stored { place, entry: entry.cloned() };
        let existing = stored.entry.as_ref().map(KvEntry::parts);
        let modified = existing.map_or(0, |entry| entry.modify_index);
        let holder = existing.and_then(|entry| entry.session);
        let lock_index = existing.map_or(0, |entry| entry.lock_index);
        // The fields that a write keeps; the others come from the operation.
        let kept = KvParts {
            session: holder,
            create_index: existing.map_or(self.index, |entry| entry.create_index),
            ..KvParts::default()
        };
        match &op.verb {
            // A key that doesn't exist has index 0.
            KvVerb::Cas(index) if *index != modified => Ok(OpOutcome::ConditionFailed),
            // Like Consul 0.7.1, a plain write resets the lock index to 0, even while the key is locked.
            KvVerb::Set | KvVerb::Cas(_) => Ok(self.put(op, kept, stored)),
            KvVerb::Lock(session) => {
                let session = self.session_to_lock_with(session)?;
                let lock_index = match holder {
                    Some(other) if other != session => return Ok(OpOutcome::ConditionFailed),
                    Some(_) => lock_index,
                    None => lock_index.saturating_add(1),
                };
                let locked = KvParts { session: Some(session), lock_index, ..kept };
                Ok(self.put(op, locked, stored))
            }
            KvVerb::Unlock(session) => {
                if session.is_empty() {
                    return Err(KeyError::NoSession);
                }
                if holder.is_none() || holder != model::parse_uuid(session) {
                    return Ok(OpOutcome::ConditionFailed);
                }
                let unlocked = KvParts { session: None, lock_index, ..kept };
                Ok(self.put(op, unlocked, stored))
            }
            KvVerb::DeleteCas(index) if existing.is_some() && *index != modified => {
                Ok(OpOutcome::ConditionFailed)
            }
            KvVerb::Delete | KvVerb::DeleteCas(_) => {
                self.delete_key(&op.key);
                Ok(OpOutcome::Applied(None))
            }
            KvVerb::DeleteTree => {
                self.delete_tree(&op.key);
                Ok(OpOutcome::Applied(None))
            }
            // The callers handle reads separately.
            KvVerb::Get
            | KvVerb::GetTree
            | KvVerb::CheckIndex(_)
            | KvVerb::CheckSession(_)
            | KvVerb::GetOrEmpty
            | KvVerb::CheckNotExists => Ok(OpOutcome::ConditionFailed),
        }
    }

    /// Parses the session id of a lock operation. The session must exist.
    fn session_to_lock_with(&self, typed: &Text) -> Result<Uuid, KeyError> {
        if typed.is_empty() {
            return Err(KeyError::NoSession);
        }
        let Some(id) = model::parse_uuid(typed) else {
            return Err(KeyError::MalformedSession);
        };
        if self.state.sessions.get(id).is_none() {
            return Err(KeyError::UnknownSession(typed.clone()));
        }
        Ok(id)
    }

    /// Writes an entry with the key, value and flags of an operation, and the other fields from `rest`, over `stored`.
    fn put(&mut self, op: &KvOp, rest: KvParts<'_>, stored: Stored) -> OpOutcome {
        let parts = KvParts { key: &op.key, value: &op.value, flags: op.flags, ..rest };
        if self.keeps_unchanged
            && let Some(stored) = stored.entry
            && stored.parts() == (KvParts { modify_index: stored.modify_index(), ..parts })
        {
            return OpOutcome::Applied(Some(stored));
        }
        let entry = KvEntry::new(&KvParts { modify_index: self.index, ..parts });
        self.put_entry_at(stored.place, entry.clone());
        OpOutcome::Applied(Some(entry))
    }

    fn put_entry(&mut self, entry: KvEntry) {
        let (place, _) = self.state.kv.rows.find(entry.key());
        self.put_entry_at(place, entry);
    }

    fn put_entry_at(&mut self, place: Place, entry: KvEntry) {
        let before = self.state.kv.insert_at(place, entry.clone());
        self.recorder.replaced_key(self.state, entry.key(), before, Some(&entry));
        self.touch_table(Table::Kvs);
        self.notify_key(entry);
    }

    /// Deletes a key if it exists, and leaves a tombstone.
    pub(crate) fn delete_key(&mut self, key: &Text) {
        let Some(entry) = self.state.kv.remove(key) else {
            return;
        };
        self.recorder.replaced_key(self.state, key, Some(entry.clone()), None);
        self.state.tombstones.insert(key, self.index);
        self.wrote_deletions();
        self.notify_key(entry);
    }

    fn delete_tree(&mut self, prefix: &Text) {
        self.recorder.will_delete_tree(self.state, prefix);
        let State { kv, tombstones, .. } = &mut *self.state;
        let before = kv.len();
        kv.remove_prefix(prefix, |entry| tombstones.insert(entry.key(), self.index));
        if kv.len() == before {
            return;
        }
        self.wrote_deletions();
        self.notify_prefix(prefix.clone());
    }

    fn wrote_deletions(&mut self) {
        self.touch_table(Table::Kvs);
        self.touch_table(Table::Tombstones);
        self.record_deletion();
    }

    /// Releases the lock of a key whose session was destroyed.
    pub(crate) fn release_key(&mut self, key: &[u8]) {
        let Some(entry) = self.state.kv.get(key).cloned() else {
            return;
        };
        self.put_entry(entry.next_version(&KvParts {
            session: None,
            modify_index: self.index,
            ..entry.parts()
        }));
    }
}

fn push_error(outcome: &mut TxnOutcome, op_index: usize, error: KeyError) {
    outcome.errors.push(TxnError { op_index, what: error.to_string() });
}

/// Returns whether a required key is missing. Only the deletion of a tree may have an empty one, for all keys.
fn lacks_key(op: &KvOp) -> bool {
    op.key.is_empty() && op.verb != KvVerb::DeleteTree
}

/// Returns whether the operation can fail in a transaction.
fn can_fail(verb: &KvVerb) -> bool {
    match verb {
        KvVerb::Set
        | KvVerb::Delete
        | KvVerb::DeleteTree
        | KvVerb::GetTree
        | KvVerb::GetOrEmpty => false,
        KvVerb::Cas(_)
        | KvVerb::Lock(_)
        | KvVerb::Unlock(_)
        | KvVerb::DeleteCas(_)
        | KvVerb::Get
        | KvVerb::CheckIndex(_)
        | KvVerb::CheckSession(_)
        | KvVerb::CheckNotExists => true,
    }
}

/// Returns the error of a write in a transaction whose condition did not hold.
fn condition_error(op: &KvOp) -> KeyError {
    let key = op.key.clone();
    match op.verb {
        KvVerb::Cas(_) => KeyError::Stale { action: "set", key },
        KvVerb::Lock(_) => KeyError::Locked(key),
        KvVerb::Unlock(_) => KeyError::NotHolder(key),
        KvVerb::DeleteCas(_) => KeyError::Stale { action: "delete", key },
        KvVerb::Set
        | KvVerb::Delete
        | KvVerb::DeleteTree
        | KvVerb::Get
        | KvVerb::GetTree
        | KvVerb::CheckIndex(_)
        | KvVerb::CheckSession(_)
        | KvVerb::GetOrEmpty
        | KvVerb::CheckNotExists => KeyError::NotWritten(key),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_that_are_loaded_in_bulk_give_the_same_table(steps in proptest::collection::vec(-1i32..60, 0..200)) {
            let (mut bulk, mut single, mut keys, mut number) = (Kv::default(), Kv::default(), SortedKeys::default(), 9999);
            for (modify_index, step) in (1..).zip(steps) {
                number += if step < 0 { -300 } else { step };
                let (key, session) = (number.to_string(), (step == 7).then(Uuid::max));
                let entry = KvEntry::new(&KvParts { key: key.as_bytes(), session, modify_index, ..KvParts::default() });
                keys.push(&mut bulk, entry.clone());
                single.insert(entry);
            }
            keys.flush(&mut bulk);
            prop_assert!(bulk.iter().eq(single.iter()) && single.iter().all(|it| bulk.get(it.key()) == Some(it)));
            prop_assert_eq!((bulk.len(), bulk.sum, bulk.locked), (single.len(), single.sum, single.locked));
        }
    }
}
