//! Collects the rows that a log entry writes, and makes its record.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::history::{HistoryOp, Image, Kind, Record, RevertCause, RowChange, Slot, Stamp};
use model::{AclOp, Command, KvEntry, KvVerb, Text};

use super::key_changes::KeyChanges;
use super::removed_rows::{self, CompactChange};
use super::{RowKey, WholeRecord};
use crate::apply::Applier;
use crate::state::State;
use crate::tables::kv::Kv;

/// The most writes of keys that are noted one by one. Keeping the old table instead makes each write copy a path in it.
const LISTED_KEYS_MAX: usize = 1024;

/// The same for the other rows.
const LISTED_ROWS_MAX: usize = 1024;

/// The rows that an entry has touched, each with its version before that write.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    /// The writes of keys, in their order.
    keys: Vec<RowChange>,
    /// Whether a transaction has taken writes back, so that the state may lack the new versions in `keys`.
    has_rolled_back: bool,
    /// The recorded keys as they were before the entry. It replaces `keys` once those are too many.
    old_keys: Option<Box<Kv>>,
    touched: Vec<(RowKey, Option<Image>)>,
    /// The state at the moment when `touched` became too long.
    old_state: Option<Box<State>>,
    /// Its rows that were touched since. Each counts as removed until the entry ends.
    old_rows: Vec<CompactChange>,
    /// The start of a timeline, a purge, or an export.
    event: Option<Image>,
    noted: Option<RowChange>,
}

impl Recorder {
    /// Notes the versions of a key that has just been written or deleted, unless the key is not recorded.
    pub(crate) fn replaced_key(
        &mut self,
        state: &State,
        key: &[u8],
        before: Option<KvEntry>,
        after: Option<&KvEntry>,
    ) {
        let Some(history) = &state.history else { return };
        if self.old_keys.is_none() && !history.timeline.excludes(key) {
            self.list_key(key, before, after.cloned());
            if self.keys.len() > LISTED_KEYS_MAX {
                self.keep_old_keys(&state.kv);
            }
        }
    }

    /// Notes the keys of a tree that is about to be deleted.
    pub(crate) fn will_delete_tree(&mut self, state: &State, prefix: &[u8]) {
        let Some(history) = &state.history else { return };
        for (position, entry) in state.kv.with_prefix(prefix).enumerate() {
            if self.old_keys.is_some() {
                return;
            }
            if position.max(self.keys.len()) >= LISTED_KEYS_MAX {
                self.keep_old_keys(&state.kv);
            } else if !history.timeline.excludes(entry.key()) {
                self.list_key(entry.key(), Some(entry.clone()), None);
            }
        }
    }

    /// Notes that a transaction has failed, and that the state is as it was before.
    pub(crate) fn rolled_back(&mut self) {
        self.has_rolled_back = true;
    }

    fn list_key(&mut self, key: &[u8], before: Option<KvEntry>, after: Option<KvEntry>) {
        let before = Slot::from(before.map(Image::Kv));
        let after = Slot::from(after.map(Image::Kv));
        self.keys.push(RowChange { kind: Kind::Kv, name: key.into(), before, after });
    }

    /// Takes the listed writes back in a copy of the table, which shares all else.
    fn keep_old_keys(&mut self, current: &Kv) {
        let mut old = current.clone();
        for RowChange { name, before, .. } in std::mem::take(&mut self.keys).into_iter().rev() {
            if let Slot::Present(Image::Kv(entry)) = before {
                old.insert(entry);
            } else {
                old.remove(&name);
            }
        }
        self.old_keys = Some(Box::new(old));
    }

    /// Notes the version of a row that is about to be written or removed.
    fn will_write(&mut self, state: &State, key: RowKey) {
        if self.old_state.is_none() && self.touched.len() >= LISTED_ROWS_MAX {
            self.old_state = Some(Box::new(state.clone()));
        }
        match self.old_state.as_ref().map(|old| old.row(&key)) {
            None => {
                let before = state.row(&key);
                self.touched.push((key, before));
            }
            Some(None) => self.touched.push((key, None)),
            Some(Some(image)) => self.old_rows.push(CompactChange::Removed(image)),
        }
    }

    /// Returns the old rows that are gone. The others, and those with an earlier version, are left to `touched`.
    fn take_removed(&mut self, state: &State) -> Vec<CompactChange> {
        let mut removed = std::mem::take(&mut self.old_rows);
        if removed.is_empty() {
            return removed;
        }
        let listed: BTreeSet<RowKey> =
            self.touched[..LISTED_ROWS_MAX].iter().map(|(key, _)| key.clone()).collect();
        removed.retain(|change| {
            let CompactChange::Removed(image) = change else { return true };
            let key = RowKey::of(image);
            if listed.contains(&key) {
                return false;
            }
            let is_gone = state.row(&key).is_none();
            if !is_gone {
                self.touched.push((key, Some(image.clone())));
            }
            is_gone
        });
        removed
    }

    /// Makes an event of history the entry's change.
    pub(crate) fn event(&mut self, event: Image) {
        self.event = Some(event);
    }

    /// Adds a change that no row shows.
    pub(crate) fn note(&mut self, change: RowChange) {
        self.noted = Some(change);
    }

    /// Returns the changes between the first noted version of each row and the state.
    fn changes(mut self, state: &State) -> Vec<RowChange> {
        // The sort is stable, so the first version of each row stays.
        self.touched.sort_by(|(one, _), (other, _)| one.cmp(other));
        self.touched.dedup_by(|(later, _), (first, _)| later == first);
        if self.has_rolled_back {
            for change in &mut self.keys {
                change.after = present_version(state, &change.name);
            }
        }
        let mut changes = net_changes(self.keys);
        debug_assert!(changes.iter().all(|key| key.after == present_version(state, &key.name)));
        let key_count = changes.len();
        changes.reserve_exact(self.touched.len());
        let rows = self.touched.into_iter().map(|(key, before)| {
            let after = state.row(&key);
            (key, before, after)
        });
        let event = self.event.map(|event| (RowKey::of(&event), None, Some(event)));
        changes.extend(rows.chain(event).filter_map(change).chain(self.noted));
        // Keys are the first kind.
        changes[key_count..]
            .sort_by(|one, other| (one.kind, &one.name).cmp(&(other.kind, &other.name)));
        // The journal's queue keeps it.
        changes.shrink_to_fit();
        changes
    }

    /// Returns the record of the entry that was just applied, and makes it the state's newest.
    pub(crate) fn finish(
        mut self,
        state: &mut State,
        operation: &'static str,
        stamp: Option<Stamp>,
    ) -> Option<WholeRecord> {
        let timeline = &state.history.as_ref()?.timeline;
        let compare = |old: Box<Kv>| KeyChanges::between(&old, &state.kv, Arc::clone(timeline));
        let keys = self.old_keys.take().map(compare).filter(|keys| keys.count > 0);
        let removed = self.take_removed(state);
        let mut changes = self.changes(state);
        let mut rows = Vec::new();
        if !removed.is_empty() {
            rows = removed_rows::merge(removed, std::mem::take(&mut changes));
        }
        let has_changes = keys.is_some() || !rows.is_empty() || !changes.is_empty();
        let (index, at_ms) = (state.user_index(state.log_index), state.clock_ms);
        let history = state.history.as_mut().filter(|_| has_changes)?;
        let previous = history.last;
        let record = Record {
            index,
            timeline: history.timeline.id,
            previous,
            at_ms,
            // The leader may have accepted the entry before it applied the one that enabled history.
            stamp: stamp.unwrap_or_else(|| Stamp { time_ms: previous.time_ms, ..Stamp::default() }),
            operation: Text::from(operation),
            offset: 0,
            total: u32::try_from(changes.len()).unwrap_or(u32::MAX),
            changes,
        };
        history.last = record.id();
        let record = WholeRecord::new(keys, rows, record);
        // Any part with keys stands for the whole.
        if let Some(first) = record.parts().next() {
            state.restores.count(&first);
        }
        Some(record)
    }
}

fn present_version(state: &State, key: &[u8]) -> Slot {
    Slot::from(state.kv.get(key).cloned().map(Image::Kv))
}

/// Returns one change for each key, from its first version to its last, if the two differ. They are sorted by key.
fn net_changes(mut keys: Vec<RowChange>) -> Vec<RowChange> {
    // A stable sort allocates even for a sorted list.
    if !keys.is_sorted_by(|one, other| one.name < other.name) {
        keys.sort_by(|one, other| one.name.cmp(&other.name));
        keys.dedup_by(|later, first| {
            let is_same_key = later.name == first.name;
            if is_same_key {
                std::mem::swap(&mut first.after, &mut later.after);
            }
            is_same_key
        });
    }
    keys.retain(|RowChange { before, after, .. }| match (before.image(), after.image()) {
        (Some(before), Some(after)) => !before.is_same_version(after),
        (before, after) => before.or(after).is_some(),
    });
    keys
}

fn change((key, before, after): (RowKey, Option<Image>, Option<Image>)) -> Option<RowChange> {
    if let (Some(before), Some(after)) = (&before, &after)
        && before.is_same_version(after)
    {
        return None;
    }
    let image = after.as_ref().or(before.as_ref())?;
    let (kind, name) = (image.kind(), key.into_name(image));
    Some(RowChange { kind, name, before: Slot::from(before), after: Slot::from(after) })
}

impl Applier<'_> {
    /// Notes the current version of a row that is about to be written or removed.
    pub(crate) fn will_write(&mut self, key: RowKey) {
        if self.state.history.is_some() {
            self.recorder.will_write(self.state, key);
        }
    }
}

/// Returns the name of the cause in a command's record. The names are part of the API.
pub(crate) fn operation(command: &Command) -> &'static str {
    match command {
        Command::KeepUnchanged(command) => operation(command),
        Command::Register(_) => "catalog.register",
        Command::Deregister(_) => "catalog.deregister",
        Command::Kv(op) => match op.verb {
            KvVerb::Cas(_) => "kv.cas",
            KvVerb::Lock(_) => "kv.lock",
            KvVerb::Unlock(_) => "kv.unlock",
            KvVerb::Delete => "kv.delete",
            KvVerb::DeleteCas(_) => "kv.delete-cas",
            KvVerb::DeleteTree => "kv.delete-tree",
            // The other verbs write nothing.
            _ => "kv.set",
        },
        Command::Txn(_) | Command::CatalogTxn(_) => "txn",
        Command::KvReplication(_) => "kv.replicate",
        Command::SessionCreate(_) => "session.create",
        Command::SessionDestroy(_) => "session.destroy",
        Command::SessionExpire { .. } => "session.expire",
        Command::AclSet(_) => "token.set",
        Command::AclDelete(_) => "token.delete",
        Command::AclReplicate(_) => "acl.replicate",
        Command::Trust(_) => "authority",
        Command::Acl(op) => acl_operation(op),
        Command::QuerySet(set) if set.create => "query.create",
        Command::QuerySet(_) => "query.update",
        Command::QueryDelete(_) => "query.delete",
        Command::AutopilotSet(_) => "operator.autopilot",
        Command::LimitsSet(_) => "operator.limits",
        Command::FinishUpgrade(_) => "operator.upgrade",
        Command::RestoreBegin(_) | Command::RestoreChunk(_) | Command::RestoreCommit(_) => {
            "restore"
        }
        Command::History(op) => match &**op {
            HistoryOp::Configure(_) | HistoryOp::Recover(_) => "history.configure",
            HistoryOp::Purge(_) => "history.purge",
            HistoryOp::SetBackup(_) => "operator.backup",
            HistoryOp::Exported(_) => "snapshot.save",
            HistoryOp::UndoRestore(_) => "restore",
            HistoryOp::ForgetRestores(_)
            | HistoryOp::ForgetRestore(_)
            | HistoryOp::Acknowledge(_) => "",
            HistoryOp::Revert(revert) => match revert.cause {
                RevertCause::Undo => "undo",
                RevertCause::Revert => "revert",
            },
        },
        // These change nothing that is recorded.
        Command::Coordinates(_)
        | Command::LockDelaysBegin(_)
        | Command::TombstoneReap(_)
        | Command::Takeover(_)
        | Command::BackupSet(_)
        | Command::BackupRows(_) => "",
    }
}

fn acl_operation(op: &AclOp) -> &'static str {
    match op {
        AclOp::Bootstrap { .. } => "acl.bootstrap",
        AclOp::TokenCreate { .. } => "token.create",
        AclOp::TokenUpdate(_) => "token.update",
        AclOp::TokenClone { .. } => "token.clone",
        AclOp::TokenDelete(_) => "token.delete",
        AclOp::TokensExpire { .. } => "token.expire",
        AclOp::PolicyCreate(_) => "policy.create",
        AclOp::PolicyUpdate(_) => "policy.update",
        AclOp::PolicyDelete(_) => "policy.delete",
        AclOp::RoleCreate(_) => "role.create",
        AclOp::RoleUpdate(_) => "role.update",
        AclOp::RoleDelete(_) => "role.delete",
        AclOp::AuthMethodSet { .. } => "auth-method.set",
        AclOp::AuthMethodDelete(_) => "auth-method.delete",
        AclOp::BindingRuleCreate(_) => "binding-rule.create",
        AclOp::BindingRuleUpdate(_) => "binding-rule.update",
        AclOp::BindingRuleDelete(_) => "binding-rule.delete",
        AclOp::Login { .. } => "acl.login",
    }
}
