//! The keys that a caller may read. What the rules hide, and the rest of a listed folder, is skipped without a visit.

use std::borrow::Cow;
use std::iter;

use model::{Access, Index, KvEntry, Permissions, Resource, first_beyond};

use super::truncate_at_separator;
use crate::budget::RowBudget;
use crate::tables::packed::PackedKeys;
use crate::tables::rows::{KeyRange, Rows};
use crate::view::View;

/// The cost of searching a key, relative to reading a row.
const SEEK: usize = 2;

/// A sorted table of keys, each with the index of its last change: the entries, or the tombstones.
pub(super) trait KeyTable {
    /// Returns the smallest key that is at least `key`.
    fn first_from(&self, key: &[u8]) -> Option<Cow<'_, [u8]>>;

    /// Returns the newest index in a range; `None` if it has no key.
    fn newest_index(&self, range: &KeyRange, budget: &RowBudget) -> Option<Index>;
}

impl KeyTable for Rows<KvEntry> {
    fn first_from(&self, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        self.from(key).next().map(|entry| entry.key().into())
    }

    fn newest_index(&self, range: &KeyRange, budget: &RowBudget) -> Option<Index> {
        self.newest_in(range, budget)
    }
}

impl KeyTable for PackedKeys {
    fn first_from(&self, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        self.starting_at(key).next().map(|(first, _)| first.to_vec().into())
    }

    fn newest_index(&self, range: &KeyRange, budget: &RowBudget) -> Option<Index> {
        self.highest_in(range, budget)
    }
}

/// Returns the readable entries of a range in order. Of each folder that `separator` makes, it leaves out all but a few.
pub(in crate::reads) fn entries<'a>(
    view: &'a View,
    range: KeyRange,
    (prefix_len, separator): (usize, &'a [u8]),
    permissions: &'a Permissions,
    budget: &'a RowBudget,
) -> impl Iterator<Item = &'a KvEntry> {
    let rows = view.state().kv.rows();
    let entries = parts(rows, range, permissions, budget).flat_map(move |part| {
        let mut rest = Some(rows.from(&part.from).peekable());
        iter::from_fn(move || {
            let entries = rest.as_mut()?;
            let entry = entries.next().filter(|it| part.reaches(it.key()) && budget.spend(1))?;
            let name = truncate_at_separator(entry.key(), prefix_len, separator);
            if name.len() < entry.key().len()
                && entries.peek().is_some_and(|next| next.key().starts_with(name))
            {
                budget.spend(SEEK);
                rest = first_beyond(name).map(|key| rows.from(&key).peekable());
            }
            Some(entry)
        })
    });
    // This reports what unenforced rules would deny.
    let mut may_read = permissions.allows_in_order(Resource::Key, Access::Read);
    entries.filter(move |entry| may_read(entry.key()))
}

/// Returns the newest index of the readable rows of a range.
pub(super) fn newest(
    rows: &impl KeyTable,
    range: KeyRange,
    permissions: &Permissions,
    budget: &RowBudget,
) -> Option<Index> {
    parts(rows, range, permissions, budget)
        .filter_map(|part| rows.newest_index(&part, budget))
        .max()
}

/// Returns whether a range has a readable row.
pub(super) fn exists(rows: &impl KeyTable, range: KeyRange, permissions: &Permissions) -> bool {
    let has_row =
        |part: KeyRange| rows.first_from(&part.from).is_some_and(|key| part.reaches(&key));
    parts(rows, range, permissions, &RowBudget::unlimited()).any(has_row)
}

/// Returns the parts of a range that the rules allow. It takes a step for each rule that decides about some row.
fn parts<'a>(
    rows: &'a impl KeyTable,
    range: KeyRange,
    permissions: &'a Permissions,
    budget: &'a RowBudget,
) -> impl Iterator<Item = KeyRange> {
    let mut rest = Some(range);
    iter::from_fn(move || {
        let Some(policy) = permissions.policy() else { return rest.take() };
        loop {
            let range = rest.take()?;
            let key = &*rows.first_from(&range.from)?;
            if !range.reaches(key) || !budget.spend(SEEK) {
                return None;
            }
            let boundary = policy.next_boundary(Resource::Key, key);
            rest = boundary.as_ref().map(|from| range.within(from, None));
            if policy.access(Resource::Key, key) >= Access::Read {
                return Some(range.within(key, boundary));
            }
        }
    })
}
