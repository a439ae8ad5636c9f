//! The sizes of the folders below a prefix.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use model::{KeysSize, KvSizes, KvUsage, Text, truncate_at_separator};

use super::{listed_entries, response_for_prefix};
use crate::key_size;
use crate::view::{IndexedResponse, Read, ReadContext, View};

impl Read for KvUsage {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let prefix = view.resolve_prefix(&self.prefix, cx.permissions);
        let mut ranking = Ranking::new(self.limit);
        // The keys are sorted, so those of one folder follow each other.
        let mut current: Option<(&[u8], KeysSize)> = None;
        for entry in listed_entries(view, &prefix, b"", &cx) {
            let name = truncate_at_separator(entry.key(), prefix.len(), b"/");
            let size = KeysSize { bytes: key_size(entry), keys: 1 };
            if let Some((folder, sum)) = &mut current
                && *folder == name
            {
                *sum += size;
            } else if let Some((finished, sum)) = current.replace((name, size)) {
                ranking.add(finished, sum);
            }
        }
        if let Some((last, sum)) = current {
            ranking.add(last, sum);
        }
        let sizes = ranking.finish();
        response_for_prefix(view, cx, (&self.prefix, &*prefix), sizes)
    }
}

/// The largest names so far, and the sum of the others. Its memory doesn't depend on the number of names.
struct Ranking<'a> {
    limit: usize,
    /// The top is the smallest, and of equal ones the last name.
    largest: BinaryHeap<(Reverse<KeysSize>, &'a [u8])>,
    sizes: KvSizes,
}

impl<'a> Ranking<'a> {
    fn new(limit: usize) -> Self {
        let limit = limit.min(KvUsage::LIMIT_MAX);
        Self { limit, largest: BinaryHeap::new(), sizes: KvSizes::default() }
    }

    fn add(&mut self, name: &'a [u8], size: KeysSize) {
        let mut row = (Reverse(size), name);
        if self.largest.len() < self.limit {
            self.largest.push(row);
            return;
        }
        if let Some(mut smallest) = self.largest.peek_mut()
            && row < *smallest
        {
            row = std::mem::replace(&mut *smallest, row);
        }
        let (Reverse(dropped), _) = row;
        self.sizes.rest += dropped;
        self.sizes.rest_names += 1;
    }

    fn finish(self) -> KvSizes {
        let mut sizes = self.sizes;
        let mut name_bytes = 0;
        for (Reverse(size), name) in self.largest.into_sorted_vec() {
            if name_bytes < KvUsage::NAME_BYTES_MAX {
                name_bytes += name.len();
                sizes.largest.push((Text::from(name), size));
            } else {
                sizes.rest += size;
                sizes.rest_names += 1;
            }
        }
        sizes
    }
}
