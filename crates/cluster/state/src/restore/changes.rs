//! Counts what a restore has added, changed and removed.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use model::history::{Action, Image, Kind, KindChanges};
use model::{KvEntry, SERF_HEALTH, Text};

use crate::history::{RowKey, UndoPreview, keyed};
use crate::state::State;
use crate::tables::kv::Kv;

/// The differences between two states, apart from indexes.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    counts: BTreeMap<Kind, KindChanges>,
    /// The bytes of the earlier keys that were changed or removed.
    pub(crate) replaced_bytes: u64,
    /// The objects that differ, for a dry run.
    pub(crate) preview: Option<UndoPreview>,
}

impl Tally {
    /// Returns one that also collects a preview.
    pub(crate) fn with_preview() -> Self {
        Self { preview: Some(UndoPreview::default()), ..Self::default() }
    }

    /// Compares the keys.
    pub(crate) fn add_keys(&mut self, before: &Kv, after: &Kv) {
        if before.sum == after.sum {
            return;
        }
        // The keys in shared leaves are unchanged, so they are only counted.
        let mut shared = before.len() as u64;
        let earlier = before.entries_beyond(after).inspect(|_| shared -= 1);
        let later = after.entries_beyond(before);
        for (one, other) in pairs(earlier, later, |one, other| one.key().cmp(other.key())) {
            let Some(entry) = one.or(other) else { continue };
            let is_same = one.zip(other).is_some_and(|(one, other)| {
                one.session() == other.session() && has_same_value(one, other)
            });
            let Some(action) = self.count(Kind::Kv, (one.is_some(), other.is_some(), is_same))
            else {
                continue;
            };
            self.replaced_bytes += one.map_or(0, key_bytes);
            if let Some(preview) = &mut self.preview {
                let name = Text::from(entry.key());
                preview.list(action, Kind::Kv, &name);
                preview.cover(Kind::Kv, &name, &[one.map(KvEntry::modify_index)]);
            }
        }
        self.counts_of(Kind::Kv).before += shared;
    }

    /// Compares the other rows.
    pub(crate) fn add_images(&mut self, before: &State, after: &State) {
        let earlier = before.images().map(keyed);
        let later = after.images().map(keyed);
        for (one, other) in pairs(earlier, later, |one, other| one.0.cmp(&other.0)) {
            let (one, other) = (one.as_ref(), other.as_ref());
            let Some((key, image)) = one.or(other) else { continue };
            let is_same = one.zip(other).is_some_and(|(one, other)| is_alike(&one.1, &other.1));
            let kind = image.kind();
            let Some(action) = self.count(kind, (one.is_some(), other.is_some(), is_same)) else {
                continue;
            };
            let Some(preview) = &mut self.preview else { continue };
            let name = RowKey::clone(key).into_name(image);
            preview.list(action, kind, &name);
            let has_agent = has_agent(key, before) || has_agent(key, after);
            match kind {
                // Agents and applications rewrite these all the time, and write them again after an undo.
                Kind::Session => {}
                Kind::Check if action == Action::Update => {}
                _ if has_agent => {}
                Kind::Check => preview.cover(kind, &name, &[]),
                _ => preview.cover(kind, &name, &[one.map(|(_, image)| image.modify_index())]),
            }
        }
    }

    /// Counts an object. Returns what happens to it; `None` if nothing does.
    fn count(
        &mut self,
        kind: Kind,
        (existed, exists, is_same): (bool, bool, bool),
    ) -> Option<Action> {
        let counts = self.counts_of(kind);
        counts.before += u64::from(existed);
        let (action, count) = match (existed, exists) {
            _ if is_same => return None,
            (false, _) => (Action::Create, &mut counts.added),
            (true, true) => (Action::Update, &mut counts.changed),
            (true, false) => (Action::Delete, &mut counts.removed),
        };
        *count += 1;
        Some(action)
    }

    fn counts_of(&mut self, kind: Kind) -> &mut KindChanges {
        let none = KindChanges { kind, added: 0, changed: 0, removed: 0, before: 0 };
        self.counts.entry(kind).or_insert(none)
    }

    /// Returns the kinds that have changed.
    pub(crate) fn changes(&self) -> Vec<KindChanges> {
        self.counts.values().filter(|it| it.added + it.changed + it.removed > 0).copied().collect()
    }
}

/// Returns whether a row is in the catalog, on a node that has an agent.
fn has_agent(key: &RowKey, state: &State) -> bool {
    let (RowKey::Node(node) | RowKey::Service(node, _) | RowKey::Check(node, _)) = key else {
        return false;
    };
    state.catalog.check(node, &Text::from(SERF_HEALTH).to_lowercase()).is_some()
}

/// Estimates the bytes of a key in a checkpoint.
pub(super) fn key_bytes(entry: &KvEntry) -> u64 {
    row_bytes(entry.key().len() + entry.value().len())
}

/// Estimates the bytes of a row with this much content.
pub(super) fn row_bytes(content: usize) -> u64 {
    const OVERHEAD: u64 = 64;
    content as u64 + OVERHEAD
}

/// Returns whether two versions of a key have the same value and flags.
pub(super) fn has_same_value(one: &KvEntry, other: &KvEntry) -> bool {
    one.flags() == other.flags()
        && (std::ptr::eq(one.value(), other.value()) || one.value() == other.value())
}

fn is_alike(one: &Image, other: &Image) -> bool {
    one == other || one.without_indexes() == other.without_indexes()
}

/// Joins two sequences that are sorted by `compare`.
pub(crate) fn pairs<A, B>(
    one: impl Iterator<Item = A>,
    other: impl Iterator<Item = B>,
    compare: impl Fn(&A, &B) -> Ordering,
) -> impl Iterator<Item = (Option<A>, Option<B>)> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    std::iter::from_fn(move || {
        let order = match (one.peek(), other.peek()) {
            (Some(one), Some(other)) => compare(one, other),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return None,
        };
        Some((one.next_if(|_| order.is_le()), other.next_if(|_| order.is_ge())))
    })
}
