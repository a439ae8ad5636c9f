//! The keys of a whole restore into a cluster that has had keys: watchers see each change, and no lock gets two holders.

use model::{Index, KvEntry, KvParts};

use super::changes::pairs;
use crate::state::State;
use crate::tables::Table;
use crate::tables::kv::{Edits, Kv, is_shared};
use crate::tables::kv_replication::ReplicatedKey;
use crate::tables::lock_delay::Delay;
use crate::tables::session::lock_delay_ms;

impl State {
    /// Fits the keys of a restored state, which has its index, to those of the state that it replaces.
    ///
    /// Each loaded entry is freed once its successor is made, so the keys are never in memory a third time.
    pub(super) fn succeed_keys(&mut self, live: &Self) {
        self.lock_delays = live.lock_delays.clone();
        let copies = self.kv_replicas.keys();
        let is_copy = |copy| modify_index(&self.kv, &copy) == Some(copy.index);
        let are_copies = Vec::from_iter(copies.map(is_copy));
        let loaded = std::mem::take(&mut self.kv).into_entries();
        let mut edits = Edits::of(&live.kv);
        for (before, wanted) in
            pairs(live.kv.heads(), loaded, |one, other| one.key().cmp(other.key()))
        {
            let entry = wanted.map(|wanted| self.successor(before, &wanted));
            if let Some(before) = before
                && let Some(holder) = before.session()
                && entry.as_ref().and_then(KvEntry::session) != Some(holder)
                && let Some(duration_ms) =
                    live.sessions.get(holder).and_then(|it| lock_delay_ms(it))
            {
                let delay = Delay::Pending { log_index: self.log_index, duration_ms };
                self.lock_delays.insert(&before.key().into(), delay);
            }
            edits.push(before, entry);
        }
        self.kv = edits.finish();
        self.follow_copies(&are_copies);
        self.indexes.raise(Table::Kvs, self.restore_index);
    }

    /// Returns the entry that takes the place of `before`. An unchanged one is shared with the replaced state.
    ///
    /// The snapshot's holder gets the lock only if no other session has it, or may still think so. The lock index never
    /// decreases, since clients may tell an old holder from a new one by it.
    fn successor(&self, before: Option<&KvEntry>, wanted: &KvEntry) -> KvEntry {
        // The loader has compared their values already.
        if wanted.session().is_none() && before.is_some_and(|before| is_shared(before, wanted)) {
            return wanted.clone();
        }
        let (wanted, present) = (wanted.parts(), before.map(KvEntry::parts));
        let holder = present.and_then(|it| it.session);
        let session = wanted.session.filter(|id| {
            self.sessions.get(*id).is_some()
                && holder.map_or_else(|| !self.lock_delays.contains(wanted.key), |it| it == *id)
        });
        let reached = present.map_or(0, |it| it.lock_index);
        let follows_another = session.is_some() && holder.is_none() && reached > wanted.lock_index;
        let lock_index = wanted.lock_index.max(reached).saturating_add(follows_another.into());
        let wanted = KvParts { session, lock_index, ..wanted };
        match before.zip(present) {
            Some((before, it @ KvParts { create_index, modify_index, .. }))
                if it == (KvParts { create_index, modify_index, ..wanted }) =>
            {
                before.clone()
            }
            _ => KvEntry::new(&KvParts { modify_index: self.restore_index, ..wanted }),
        }
    }

    /// Gives the copies from other datacenters their new indexes. With another one, a key counts as a client's.
    ///
    /// `are_copies` says for each record whether the loaded key had its index.
    fn follow_copies(&mut self, are_copies: &[bool]) {
        for (mut copy, is_copy) in self.kv_replicas.clone().keys().zip(are_copies) {
            if *is_copy && let Some(index) = modify_index(&self.kv, &copy) {
                copy.index = index;
                self.kv_replicas.insert_key(copy);
            }
        }
    }
}

/// Returns the index of the key that a record of a copy names.
fn modify_index(kv: &Kv, copy: &ReplicatedKey) -> Option<Index> {
    let key = [&*copy.target_prefix, &*copy.suffix].concat();
    Some(kv.get(&key)?.modify_index())
}
