//! The changes of very many keys, which are made on demand from the table's versions before and after a log entry.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use model::KvEntry;
use model::history::{Image, Kind, RowChange, Timeline};

use super::codec;
use crate::tables::kv::Kv;
use crate::tables::rows::OwnLeaves;

/// The distance between the changes at which a read can begin.
const STRIDE: usize = 256;

/// The versions of one key before and after an entry.
type Versions<'a> = (Option<&'a KvEntry>, Option<&'a KvEntry>);

/// The recorded keys that differ between two versions. Beside the entries, it takes about a byte for each.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct KeyChanges {
    before: OwnLeaves<KvEntry>,
    after: OwnLeaves<KvEntry>,
    timeline: Arc<Timeline>,
    /// A version of the key of every [`STRIDE`]th change.
    starts: Vec<KvEntry>,
    pub(super) count: usize,
    /// The sum of their [weights](codec::weight).
    pub(super) weight: usize,
}

impl KeyChanges {
    pub(super) fn between(before: &Kv, after: &Kv, timeline: Arc<Timeline>) -> Self {
        let (before, after) = before.rows().compare(after.rows());
        let uncounted = Self { before, after, timeline, starts: Vec::new(), count: 0, weight: 0 };
        let mut starts = Vec::new();
        let mut count: usize = 0;
        let mut weight = 0;
        for (before, after) in uncounted.starting_at(&[]) {
            if count.is_multiple_of(STRIDE) {
                starts.extend(before.or(after).cloned());
            }
            count += 1;
            weight += codec::key_weight(before, after);
        }
        Self { starts, count, weight, ..uncounted }
    }

    /// Returns the changes at these positions.
    pub(super) fn get(&self, positions: Range<usize>) -> impl Iterator<Item = RowChange> {
        let start = self.starts.get(positions.start / STRIDE);
        let later = start.into_iter().flat_map(|entry| self.starting_at(entry.key()));
        later.skip(positions.start % STRIDE).take(positions.len()).filter_map(|(before, after)| {
            let name = before.or(after)?.key().into();
            let [before, after] = [before, after].map(|entry| entry.cloned().map(Image::Kv).into());
            Some(RowChange { kind: Kind::Kv, name, before, after })
        })
    }

    fn starting_at<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = Versions<'a>> {
        let mut old = self.before.starting_at(key).peekable();
        let mut new = self.after.starting_at(key).peekable();
        let joined = std::iter::from_fn(move || {
            let order = match (old.peek(), new.peek()) {
                (Some(before), Some(after)) => before.key().cmp(after.key()),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return None,
            };
            Some((old.next_if(|_| order.is_le()), new.next_if(|_| order.is_ge())))
        });
        joined.filter(|&(before, after): &Versions<'_>| {
            !is_unchanged(before, after)
                && before.or(after).is_some_and(|entry| !self.timeline.excludes(entry.key()))
        })
    }
}

/// Like [`Image::is_same_version`], but it doesn't read the value of an entry that both versions share.
fn is_unchanged(before: Option<&KvEntry>, after: Option<&KvEntry>) -> bool {
    let Some((before, after)) = before.zip(after) else { return false };
    std::ptr::eq(before.key(), after.key())
        || (before.modify_index() == after.modify_index() && before == after)
}
