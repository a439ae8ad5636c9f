//! The keys that a caller may read. What the rules hide, and the rest of a listed folder, is skipped without a visit.

use std::iter;

use model::{Access, Index, KvEntry, Permissions, Resource, first_beyond};

use super::truncate_at_separator;
use crate::budget::RowBudget;
use crate::tables::rows::{KeyRange, Keyed, Rows};
use crate::view::View;

/// The cost of searching a key, relative to reading a row.
const SEEK: usize = 2;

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
pub(super) fn newest<E: Keyed>(
    rows: &Rows<E>,
    range: KeyRange,
    permissions: &Permissions,
    budget: &RowBudget,
) -> Option<Index> {
    parts(rows, range, permissions, budget).filter_map(|part| rows.newest_in(&part, budget)).max()
}

/// Returns whether a range has a readable row.
pub(super) fn exists<E: Keyed>(rows: &Rows<E>, range: KeyRange, permissions: &Permissions) -> bool {
    let has_row =
        |part: KeyRange| rows.from(&part.from).next().is_some_and(|row| part.reaches(row.key()));
    parts(rows, range, permissions, &RowBudget::unlimited()).any(has_row)
}

/// Returns the parts of a range that the rules allow. It takes a step for each rule that decides about some row.
fn parts<'a, E: Keyed>(
    rows: &'a Rows<E>,
    range: KeyRange,
    permissions: &'a Permissions,
    budget: &'a RowBudget,
) -> impl Iterator<Item = KeyRange> {
    let mut rest = Some(range);
    iter::from_fn(move || {
        let Some(policy) = permissions.policy() else { return rest.take() };
        loop {
            let range = rest.take()?;
            let key = rows.from(&range.from).next()?.key();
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
