//! Listings of a missing folder: a prefix without a readable key or tombstone.
//!
//! Spring Cloud Consul waits for several folders in turn, most of which don't exist. It notices a change in time only if a
//! write to one folder ends the wait for the others, as the radix tree of HashiCorp's Consul does.
//!
//! A folder at the top level has no parent here, since its queries would wake for every write of the cluster.

use model::{Access, Index, Permissions, Resource, Text, parent_folder};

use super::{readable, table_index};
use crate::state::State;
use crate::tables::rows::KeyRange;
use crate::view::{IndexedResponse, ReadContext, View};

/// The most parts of a parent folder that a query watches. With more, it watches the whole folder.
const PARTS_MAX: usize = 64;

/// Returns whether a folder is missing. It spends no budget, because the result decides what a query watches.
pub(super) fn is_missing(view: &View, prefix: &[u8], permissions: &Permissions) -> bool {
    let State { kv, tombstones, .. } = view.state();
    !readable::exists(kv.rows(), KeyRange::of_prefix(prefix), permissions)
        && !readable::exists(tombstones.rows(), KeyRange::of_prefix(prefix), permissions)
}

/// Creates the response for a missing folder. It has the table's index, and depends on the readable keys of the parent.
pub(super) fn response<A>(
    view: &View,
    mut cx: ReadContext<'_>,
    prefix: &[u8],
    response: A,
) -> IndexedResponse<A> {
    let mut changed = 0;
    if let Some(parent) = parent_folder(prefix) {
        watch_readable(&mut cx, parent);
        changed = last_change(view, &cx, parent);
    }
    let mut found = IndexedResponse::new_with_reaped(view, response, table_index(view), changed);
    found.is_missing_folder = true;
    found
}

/// Watches the parts of a folder that the rules allow, so that writes to the others cost nothing.
fn watch_readable(cx: &mut ReadContext<'_>, folder: &[u8]) {
    let policy = cx.permissions.policy();
    match policy.map(|policy| policy.allowed_under(Resource::Key, folder, Access::Read)) {
        Some(parts) if parts.len() <= PARTS_MAX => {
            for part in parts {
                cx.watch.prefix(&Text::from(part));
            }
        }
        Some(_) | None => cx.watch.prefix(&Text::from(folder)),
    }
}

/// Returns the index of the last write or deletion of a readable key in a folder; 0 if none is known.
fn last_change(view: &View, cx: &ReadContext<'_>, folder: &[u8]) -> Index {
    let State { kv, tombstones, .. } = view.state();
    let range = KeyRange::of_prefix(folder);
    let written = readable::newest(kv.rows(), range.clone(), cx.permissions, cx.budget);
    let deleted = readable::newest(tombstones.rows(), range, cx.permissions, cx.budget);
    written.max(deleted).unwrap_or(0)
}
