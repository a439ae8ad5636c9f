//! The changes of keys, which other datacenters read to replicate them.

use model::{Index, KvChanges, KvEntry, KvHistory, KvPage, Text};

use crate::budget::RowBudget;
use crate::changes::ChangeKey;
use crate::kv_replication::{ENTRY_BYTES_MAX, KEY_BYTES_MAX, is_before, take_page};
use crate::state::State;
use crate::tables::Table;
use crate::tables::kv_replication::join;
use crate::view::{IndexedResponse, Read, ReadContext, View};

impl Read for KvChanges {
    /// The store doesn't know the Raft configuration, so the server fills in [`KvHistory::servers`].
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<KvPage> {
        let state = view.state();
        cx.watch.prefix(&self.source.prefix);
        let partial_restore = state.changes.get(&ChangeKey::keys_restored()).unwrap_or(0);
        let restore_index = state.restore_index.max(partial_restore);
        let mut page = KvPage {
            history: KvHistory { servers: Vec::new(), restore_index },
            index: view.index(),
            reaped_index: state.reaped_index,
            ..KvPage::default()
        };
        if is_requested(self, state.indexes.get(Table::Kvs)) {
            fill(&mut page, self, state, cx.budget);
        }
        let is_empty = page.entries.is_empty() && page.deleted.is_empty();
        let changed = if is_empty { restore_index } else { view.index() };
        IndexedResponse::new_with_reaped(view, page, view.index(), changed)
    }
}

/// Returns whether a change at this index is requested. Restored entries may have index 0.
fn is_requested(request: &KvChanges, index: Index) -> bool {
    request.since == 0 || index > request.since
}

/// Adds the entries and deletions of one range of keys.
///
/// This visits unchanged keys too: an index by modify index would slow down the writes of every cluster.
fn fill(page: &mut KvPage, request: &KvChanges, state: &State, budget: &RowBudget) {
    let KvChanges { source, since, from, limit } = request;
    let start = join(&source.prefix, from);

    let written = (budget.take(state.kv.starting_at(&start)))
        .take_while(|entry| entry.key().starts_with(&source.prefix))
        .filter(|entry| {
            is_requested(request, entry.modify_index()) && !source.excludes(entry.key())
        });
    let size = |entry: &&KvEntry| entry.key().len() + entry.value().len();
    let (entries, next_entry) = take_page(written, *limit, ENTRY_BYTES_MAX, size);
    let end = next_entry.map(KvEntry::key);

    let after = page.history.restore_index.max(*since);
    let deleted = (budget.take(state.tombstones.rows().starting_at(&start)))
        .take_while(|(key, _)| key.starts_with(&source.prefix) && is_before(key, end))
        .filter(|(key, index)| *index > after && !source.excludes(key))
        .map(|(key, _)| key)
        // A tombstone stays when its key is written again.
        .filter(|key| state.kv.get(key).is_none());
    let (deleted, next_deleted) = take_page(deleted, *limit, KEY_BYTES_MAX, |key| key.len());
    let end = next_deleted.as_ref().map(Text::as_bytes).or(end);

    page.entries = entries.into_iter().filter(|it| is_before(it.key(), end)).cloned().collect();
    page.deleted = deleted;
    page.next = end.map(|key| Text::from(&key[source.prefix.len()..]));
}
