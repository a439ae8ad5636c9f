//! Replaces the many small change objects between two snapshots by one.
//!
//! An hour can leave 1,800 objects, and each costs a restore a request. The uploader has no key to decrypt them, so it exports
//! their records from the servers again. The small objects are removed only after the merged one was stored and read back.

use backup::history::{ChangeName, StoredTimeline};
use backup::stores::{StoreError, StoredChanges};
use model::Index;
use model::history::{Cursor, RecordId};

use super::NewBase;
use super::object::{Contents, CopyError, copy, step_timeout};
use super::upkeep::Upkeep;
use crate::metrics;
use crate::take::within;

/// Which objects become one.
struct Merge {
    /// The index after which the merged object begins.
    after: Index,
    replaced: Vec<ChangeName>,
}

impl Merge {
    /// Plans the merge of the records above the index `from`, up to `upto`; `None` if that gains nothing.
    ///
    /// An object that reaches across a snapshot is replaced with the interval in which it ends.
    fn plan(objects: &[StoredChanges], from: Index, upto: Index) -> Option<Self> {
        let names = objects.iter().map(|object| object.name);
        let replaced: Vec<_> = names.filter(|name| from < name.last && name.last <= upto).collect();
        let after = replaced.iter().map(|name| name.after).fold(from, Index::min);
        // An object with the merged one's name may be the only copy of some changes, and a failed upload must not damage it.
        let is_name_taken = replaced.iter().any(|name| name.after == after && name.last == upto);
        if replaced.len() < 2 || is_name_taken {
            return None;
        }
        Some(Self { after, replaced })
    }

    /// Returns the mark at which the merged object begins. That is `from`, or the start of an object that reaches across it.
    fn start(&self, from: RecordId) -> Option<RecordId> {
        if from.index == self.after {
            return Some(from);
        }
        self.replaced.iter().filter_map(ChangeName::start).find(|mark| mark.index == self.after)
    }
}

/// Returns the mark of the newest snapshot of a timeline before `base`.
fn base_before(timeline: &StoredTimeline, base: NewBase) -> Option<RecordId> {
    let older = timeline.all_bases().filter(|other| other.name.id < base.id);
    older.map(|other| other.record).max_by_key(|mark| mark.index)
}

impl Upkeep<'_> {
    /// Merges the objects between the previous base and a new one. `previous` is its mark, if this process remembers it.
    ///
    /// # Errors
    /// If a replaced object can't be removed. A merged object that can't be stored only leaves the small ones in place.
    /// They are complete, so that merge isn't tried again.
    pub(super) async fn merge(
        &self,
        timeline: &StoredTimeline,
        base: NewBase,
        previous: Option<RecordId>,
    ) -> Result<(), StoreError> {
        let Some(from) = previous.or_else(|| base_before(timeline, base)) else { return Ok(()) };
        let end = base.place.cursor();
        let Some(merge) = Merge::plan(&timeline.objects, from.index, end.record.index) else {
            return Ok(());
        };
        let Some(start) = merge.start(from) else { return Ok(()) };

        let count = merge.replaced.len();
        if let Err(error) = self.store_merged(start, end).await {
            let store = self.place.store.describe();
            tracing::warn!(
                "Keeping {count} change objects instead of merging them: {store}: {error}"
            );
            return Ok(());
        }
        metrics::MERGED.increment(count as u64);
        self.remove(&merge.replaced, "merged").await
    }

    /// Uploads the records between two marks as one object, and reads it back.
    async fn store_merged(&self, start: RecordId, end: Cursor) -> Result<(), CopyError> {
        let name = self.backup.name(self.position, start, end);
        // No page was read yet, so `copy` exports all records. The object is invisible until it is complete.
        let contents = Contents { name, pages: &[], end, is_replacement: true };
        let written = Box::pin(copy(self.backup, self.position, contents)).await?;
        let timeout = step_timeout(usize::try_from(written.size).unwrap_or(usize::MAX));
        if let Err(error) = within(timeout, written.read_back(&self.place.store)).await {
            // Its name would promise changes that it may not have.
            if let Err(error) = self.remove(&[name], "unreadable").await {
                tracing::warn!("Cannot remove the merged object {name} again: {error}");
            }
            return Err(CopyError::Store(error));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use uuid::Uuid;

    use super::*;

    #[test]
    fn what_is_merged_between_the_indexes_10_and_20() {
        let cases: [(&[(Index, Index)], _); 7] = [
            (&[], None),
            (&[(5, 10), (10, 15), (15, 25)], None),
            (&[(5, 10), (10, 15), (15, 20), (20, 25)], Some((10, 2))),
            (&[(1, 10), (8, 12), (12, 18), (18, 22)], Some((8, 2))),
            // Overlaps of a standby, and missing objects.
            (&[(10, 14), (10, 16), (14, 20)], Some((10, 3))),
            (&[(12, 14), (16, 18)], Some((10, 2))),
            (&[(10, 20), (16, 20)], None),
        ];
        for (ranges, expected) in cases {
            let object = |&(after, last): &(Index, Index)| StoredChanges {
                name: ChangeName::new(Uuid::nil(), after, last),
                size: 1,
                modified_at: UNIX_EPOCH,
            };
            let planned = Merge::plan(&Vec::from_iter(ranges.iter().map(object)), 10, 20);
            assert_eq!(
                planned.map(|merge| (merge.after, merge.replaced.len())),
                expected,
                "{ranges:?}"
            );
        }
    }
}
