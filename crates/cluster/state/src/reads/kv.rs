//! Reads of keys.
//!
//! Keys that the caller may not read have no part in a response, neither in its folders nor in its indexes.

mod missing;
mod page;
pub(super) mod readable;
mod usage;

use std::borrow::Cow;

use model::{
    Access, Index, KvEntry, KvGet, KvKeys, KvList, Permissions, Resource, Text,
    truncate_at_separator,
};

use crate::state::State;
use crate::tables::Table;
use crate::tables::rows::KeyRange;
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
        let range = KeyRange::of_prefix(&prefix);
        let entries: Vec<KvEntry> =
            readable::entries(view, range, (0, b""), &permissions, cx.budget).cloned().collect();
        let newest = entries.iter().map(KvEntry::modify_index).max();
        response_for_span(view, cx, (&self.prefix, &*prefix), Span::ALL, newest, entries)
    }
}

impl Read for KvKeys {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let prefix = view.resolve_prefix(&self.prefix, cx.permissions);
        let mut keys: Vec<Text> = Vec::new();
        for entry in listed_entries(view, &prefix, &self.separator, &cx) {
            let key = truncate_at_separator(entry.key(), prefix.len(), &self.separator);
            if keys.last().is_none_or(|last| **last != *key) {
                keys.push(Text::from(key));
            }
        }
        response_for_prefix(view, cx, (&self.prefix, &*prefix), keys)
    }
}

/// Returns the readable entries with a prefix, sorted by key, but of each folder possibly only the first.
pub(super) fn listed_entries<'a>(
    view: &'a View,
    prefix: &'a Text,
    separator: &'a [u8],
    cx: &ReadContext<'a>,
) -> impl Iterator<Item = &'a KvEntry> {
    // An unenforced policy has to report each key that it would hide.
    let separator = if cx.permissions.as_partly_enforced().is_some() { &[] } else { separator };
    let range = KeyRange::of_prefix(prefix);
    readable::entries(view, range, (prefix.len(), separator), cx.permissions, cx.budget)
}

/// Creates a response that depends on all readable keys with a prefix.
pub(super) fn response_for_prefix<A>(
    view: &View,
    cx: ReadContext<'_>,
    (path, prefix): (&Text, &Text),
    response: A,
) -> IndexedResponse<A> {
    let newest = if reads_whole_table(prefix, cx.permissions) {
        None
    } else {
        let range = KeyRange::of_prefix(prefix);
        readable::newest(view.state().kv.rows(), range, cx.permissions, cx.budget)
    };
    response_for_span(view, cx, (path, prefix), Span::ALL, newest, response)
}

fn reads_whole_table(prefix: &Text, permissions: &Permissions) -> bool {
    prefix.is_empty() && permissions.unobserved().allows_prefix(Resource::Key, b"", Access::Read)
}

/// The range of keys on which a response depends, with both ends.
#[derive(Clone, Copy)]
struct Span<'a> {
    from: &'a [u8],
    upto: Option<&'a [u8]>,
}

impl Span<'_> {
    const ALL: Self = Self { from: &[], upto: None };
}

/// Like [`response_for_prefix`], for the keys within a span. `newest` is the index of the last change of the readable ones.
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
    if reads_whole_table(prefix, cx.permissions) {
        let index = table_index(view);
        return IndexedResponse::new(view, response, index, index);
    }
    let reads_all = cx.permissions.unobserved().allows_prefix(Resource::Key, prefix, Access::Read);
    let deleted = |prefix: &Text| {
        let until = span.upto.map(|upto| [upto, &[0]].concat());
        let range = KeyRange::of_prefix(prefix).within(span.from, until);
        readable::newest(view.state().tombstones.rows(), range, cx.permissions, cx.budget)
    };
    let replaced = if path == prefix { None } else { deleted(path) };
    let changed = deleted(prefix).max(replaced).max(newest).unwrap_or(0);
    let is_missing = |prefix: &Text| missing::is_missing(view, prefix, cx.permissions);
    if changed == 0 && is_missing(prefix) && (path == prefix || is_missing(path)) {
        return missing::response(view, cx, prefix, response);
    }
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
