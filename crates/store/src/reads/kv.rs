//! Reads of keys.

use std::borrow::Cow;

use model::{Access, Index, KvEntry, KvGet, KvKeys, KvList, Resource, Text};

use crate::state::State;
use crate::tables::Table;
use crate::view::{IndexedResponse, Read, ReadContext, View};
use crate::watch::WatchSet;

impl Read for KvGet {
    /// Without read permission, the response is the same as for a key that doesn't exist, including the index.
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        read_key(&self.key, view, cx.watch, |key| {
            cx.permissions.allows(Resource::Key, key, Access::Read)
        })
    }
}

/// Reads the key that a path refers to, if it exists and the caller may read it.
fn read_key(
    path: &Text,
    view: &View,
    watch: &mut WatchSet,
    may_see: impl FnOnce(&Text) -> bool,
) -> IndexedResponse<Option<KvEntry>> {
    let State { kv, tombstones, .. } = view.state();
    let named = view.resolve_key(path);
    let key: &Text = &named;
    watch.key(key);
    let mut replaced = 0;
    if let Cow::Owned(_) = named {
        // A key that equals the path takes precedence over the cleaned one until it is deleted, so watch both.
        watch.key(path);
        replaced = tombstones.get(path).unwrap_or(0);
    }
    match kv.get(key).filter(|_| may_see(key)) {
        Some(entry) if entry.modify_index() >= replaced => {
            IndexedResponse::for_entry(view, Some(entry.clone()), entry.modify_index())
        }
        Some(entry) => IndexedResponse::new(view, Some(entry.clone()), replaced, replaced),
        None => {
            let deleted = tombstones.get(key).unwrap_or(0).max(replaced);
            IndexedResponse::new_with_reaped(view, None, table_index(view), deleted)
        }
    }
}

impl Read for KvList {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let prefix = view.resolve_prefix(&self.prefix);
        let entries: Vec<KvEntry> =
            cx.budget.take(view.state().kv.with_prefix(&prefix)).cloned().collect();
        let newest = entries.iter().map(KvEntry::modify_index).max();
        response_for_prefix(view, cx, (&self.prefix, &*prefix), newest, entries)
    }
}

impl Read for KvKeys {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let prefix = view.resolve_prefix(&self.prefix);
        let mut newest = None;
        let mut keys: Vec<Text> = Vec::new();
        for entry in cx.budget.take(view.state().kv.with_prefix(&prefix)) {
            newest = newest.max(Some(entry.modify_index()));
            let key = truncate_at_separator(entry.key(), prefix.len(), &self.separator);
            if keys.last().is_none_or(|last| **last != *key) {
                keys.push(Text::from(key));
            }
        }
        response_for_prefix(view, cx, (&self.prefix, &*prefix), newest, keys)
    }
}

/// Truncates a key after the first separator that follows the prefix.
pub(super) fn truncate_at_separator<'a>(
    key: &'a [u8],
    prefix_len: usize,
    separator: &[u8],
) -> &'a [u8] {
    if separator.is_empty() {
        return key;
    }
    let found = key[prefix_len..].windows(separator.len()).position(|window| window == separator);
    match found {
        Some(at) => &key[..prefix_len + at + separator.len()],
        None => key,
    }
}

/// Creates the response for all keys with a prefix. `newest` is the index of the last change of the existing ones.
pub(super) fn response_for_prefix<A>(
    view: &View,
    cx: ReadContext<'_>,
    (path, prefix): (&Text, &Text),
    newest: Option<Index>,
    response: A,
) -> IndexedResponse<A> {
    cx.watch.prefix(prefix);
    if path != prefix {
        cx.watch.prefix(path);
    }
    if prefix.is_empty() {
        let index = table_index(view);
        return IndexedResponse::new(view, response, index, index);
    }
    let tombstones = &view.state().tombstones;
    let mut deleted = tombstones.newest_with_prefix(prefix, cx.budget);
    if path != prefix {
        deleted = deleted.max(tombstones.newest_with_prefix(path, cx.budget));
    }
    let changed = deleted.max(newest.unwrap_or(0));
    let header = match changed {
        0 => table_index(view),
        changed => changed,
    };
    IndexedResponse::new_with_reaped(view, response, header, changed)
}

/// Returns the index of the table, but at least 1, since clients don't block on 0.
fn table_index(view: &View) -> Index {
    let tables = [Table::Kvs, Table::Tombstones];
    view.state().indexes.max(&tables).max(1)
}
