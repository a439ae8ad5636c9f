//! Partial restores of keys.

use model::{KvEntry, KvParts, RestorePart, Section, Text};

use super::Kv;
use crate::apply::Applier;
use crate::changes::ChangeKey;
use crate::restore::deletes_missing;

impl Applier<'_> {
    /// Writes the keys of a snapshot. With [`RestoreMode::Replace`](model::RestoreMode::Replace), deletes the others.
    ///
    /// Each loaded entry is freed once it is written, so the keys are never in memory a third time.
    pub(crate) fn restore_keys(&mut self, loaded: &mut Kv, part: &RestorePart) {
        // A lock belongs to the original name of a key, so it isn't restored under another one.
        let with_locks = part.includes(Section::Sessions) && part.into_prefix().is_none();
        for place in part.target_prefixes() {
            if deletes_missing(part.mode()) {
                let old = self.state.kv.clone();
                let missing =
                    old.with_prefix(&place).filter(|entry| loaded.get(entry.key()).is_none());
                let mut missing = missing.peekable();
                if missing.peek().is_some() {
                    self.state.changes.insert(ChangeKey::keys_restored(), self.index);
                }
                for entry in missing {
                    self.delete_key(&Text::from(entry.key()));
                }
            }
            loaded.remove_prefix(&place, |entry| self.restore_key(entry, with_locks));
        }
    }

    /// Writes a key unless it is unchanged.
    ///
    /// A current lock stays, as with any other write. Otherwise the snapshot's lock is restored if its session was restored
    /// as well and no lock-delay is running. The lock index never decreases, and a restored lock increases it, since clients
    /// may use it to distinguish an old holder from a new one.
    pub(crate) fn restore_key(&mut self, entry: &KvEntry, with_locks: bool) {
        let wanted = entry.parts();
        let before = self.state.kv.get(wanted.key).map(KvEntry::parts);
        let sessions = &self.state.sessions;
        let holder =
            before.and_then(|before| before.session).filter(|id| sessions.get(*id).is_some());
        let taken = wanted.session.filter(|id| {
            with_locks
                && holder.is_none()
                && sessions.get(*id).is_some()
                && !self.state.lock_delays.contains(wanted.key)
        });
        let reached = before.map_or(0, |before| {
            let step = u64::from(taken.is_some());
            before.lock_index.saturating_add(step)
        });
        let wanted = KvParts {
            session: holder.or(taken),
            lock_index: wanted.lock_index.max(reached),
            create_index: before.map_or(self.index, |before| before.create_index),
            modify_index: before.map_or(self.index, |before| before.modify_index),
            ..wanted
        };
        if before == Some(wanted) {
            return;
        }
        self.put_entry(entry.next_version(&KvParts { modify_index: self.index, ..wanted }));
    }
}
