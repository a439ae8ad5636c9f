//! Reads of keys.
//!
//! Keys that the caller may not read have no part in a response, neither in its folders nor in its indexes.

mod page;

use std::borrow::Cow;

use model::{Access, Index, KvEntry, KvGet, KvKeys, KvList, Permissions, Resource, Text};

use crate::budget::RowBudget;
use crate::state::State;
use crate::tables::Table;
use crate::view::{IndexedResponse, Read, ReadContext, View};

impl Read for KvGet {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let State { kv, tombstones, .. } = view.state();
        let may_read = |key: &Text| cx.permissions.allows(Resource::Key, key, Access::Read);
        let deleted = |key: &Text| tombstones.get(key).filter(|_| may_read(key)).unwrap_or(0);
        let path = &self.key;
        let named = view.resolve_key(path, cx.permissions);
        let key: &Text = &named;
        cx.watch.key(key);
        let mut replaced = 0;
        if let Cow::Owned(_) = named {
            // A key that equals the path takes precedence over the cleaned one until it is deleted, so watch both.
            cx.watch.key(path);
            replaced = deleted(path);
        }
        match kv.get(key).filter(|_| may_read(key)) {
            Some(entry) if entry.modify_index() >= replaced => {
                IndexedResponse::for_entry(view, Some(entry.clone()), entry.modify_index())
            }
            Some(entry) => IndexedResponse::new(view, Some(entry.clone()), replaced, replaced),
            None => {
                let changed = deleted(key).max(replaced);
                IndexedResponse::new_with_reaped(view, None, table_index(view), changed)
            }
        }
    }
}

impl Read for KvList {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let prefix = view.resolve_prefix(&self.prefix, cx.permissions);
        // The filter of the response reports what unenforced rules would deny.
        let permissions = cx.permissions.unobserved();
        let entries: Vec<KvEntry> =
            readable_entries(view, &prefix, &permissions, cx.budget).cloned().collect();
        let newest = entries.iter().map(KvEntry::modify_index).max();
        response_for_prefix(view, cx, (&self.prefix, &*prefix), newest, entries)
    }
}

impl Read for KvKeys {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let prefix = view.resolve_prefix(&self.prefix, cx.permissions);
        let mut newest = None;
        let mut keys: Vec<Text> = Vec::new();
        for entry in readable_entries(view, &prefix, cx.permissions, cx.budget) {
            newest = newest.max(Some(entry.modify_index()));
            let key = truncate_at_separator(entry.key(), prefix.len(), &self.separator);
            if keys.last().is_none_or(|last| **last != *key) {
                keys.push(Text::from(key));
            }
        }
        response_for_prefix(view, cx, (&self.prefix, &*prefix), newest, keys)
    }
}

/// Returns the entries with a prefix that the caller may read, sorted by key.
pub(super) fn readable_entries<'a>(
    view: &'a View,
    prefix: &'a Text,
    permissions: &'a Permissions,
    budget: &'a RowBudget,
) -> impl Iterator<Item = &'a KvEntry> {
    readable(view.state().kv.with_prefix(prefix), |entry| entry.key(), prefix, permissions, budget)
}

/// Skips the rows below a prefix that the caller may not read. If the rules hide all of them, it visits none.
fn readable<T>(
    rows: impl Iterator<Item = T>,
    key: fn(&T) -> &[u8],
    prefix: &Text,
    permissions: &Permissions,
    budget: &RowBudget,
) -> impl Iterator<Item = T> {
    let may_read_some = permissions.allows_some(Resource::Key, prefix, Access::Read);
    let mut may_read = permissions.allows_in_order(Resource::Key, Access::Read);
    budget.take(rows.take_while(move |_| may_read_some)).filter(move |row| may_read(key(row)))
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

/// Creates the response for all keys with a prefix. `newest` is the index of the last change of the readable ones.
pub(super) fn response_for_prefix<A>(
    view: &View,
    cx: ReadContext<'_>,
    names: (&Text, &Text),
    newest: Option<Index>,
    response: A,
) -> IndexedResponse<A> {
    response_for_span(view, cx, names, Span { from: &[], upto: None }, newest, response)
}

/// The range of keys on which a response depends, with both ends.
#[derive(Clone, Copy)]
struct Span<'a> {
    from: &'a [u8],
    upto: Option<&'a [u8]>,
}

/// Like [`response_for_prefix`], for the keys with the prefix that are within a span.
fn response_for_span<A>(
    view: &View,
    cx: ReadContext<'_>,
    (path, prefix): (&Text, &Text),
    span: Span<'_>,
    newest: Option<Index>,
    response: A,
) -> IndexedResponse<A> {
    cx.watch.prefix(prefix);
    if path != prefix {
        cx.watch.prefix(path);
    }
    let permissions = cx.permissions.unobserved();
    let reads_all = permissions.allows_prefix(Resource::Key, prefix, Access::Read);
    if prefix.is_empty() && reads_all {
        let index = table_index(view);
        return IndexedResponse::new(view, response, index, index);
    }
    let deleted = |prefix: &Text| {
        let rows = view.state().tombstones.starting_at(span.from.max(&prefix[..]));
        let rows = rows.take_while(|(key, _)| {
            key.starts_with(prefix) && span.upto.is_none_or(|upto| &key[..] <= upto)
        });
        let rows = readable(rows, |(key, _)| key, prefix, &permissions, cx.budget);
        rows.map(|(_, index)| index).max()
    };
    let replaced = if path == prefix { None } else { deleted(path) };
    let changed = deleted(prefix).max(replaced).max(newest).unwrap_or(0);
    let header = match changed {
        0 => table_index(view),
        _ if reads_all => changed,
        // A change of the rules may have hidden the newest key, and the index must not go back.
        _ => changed.max(view.state().indexes.get(Table::Acls)),
    };
    IndexedResponse::new_with_reaped(view, response, header, changed)
}

/// Returns the index of the table, but at least 1, since clients don't block on 0.
fn table_index(view: &View) -> Index {
    let tables = [Table::Kvs, Table::Tombstones];
    view.state().indexes.max(&tables).max(1)
}
