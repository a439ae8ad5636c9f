//! The newest index in a range of keys, without a visit to each of them.
//!
//! As in a skip list, the hash of a key decides whether a span begins at it, so spans need no balancing. The first read
//! that covers a span computes its newest index. Versions of the state share the result until a key of the span changes.

use std::ops::Bound;
use std::sync::OnceLock;

use imbl::OrdMap;
use model::Index;

use super::separator::Separator;
use super::{KeyRange, Keyed, Rows};
use crate::budget::RowBudget;

/// The average number of keys in a span.
const SPAN_KEYS: u64 = 128;

/// The number of spans that cost as much to read as one row. They are small and adjacent.
const SPANS_PER_ROW: usize = 8;

/// The newest index of each span, by its first key. The keys before the first span belong to none.
#[derive(Debug, Clone, Default)]
pub(super) struct Spans(OrdMap<Separator, OnceLock<Index>>);

fn begins_span(key: &[u8]) -> bool {
    rapidhash::v3::rapidhash_v3(key).is_multiple_of(SPAN_KEYS)
}

impl Spans {
    pub(super) fn note_write(&mut self, key: &[u8]) {
        if begins_span(key) {
            self.forget(key);
            self.0.insert(Separator::from(key), OnceLock::new());
        } else if self.0.get_max().is_some_and(|(last, _)| key < last.as_bytes()) {
            // No read uses the index of the last span, and the key that begins the next span forgets it.
            self.forget(key);
        }
    }

    /// Notes keys that follow all others. A read computes a span only once another has begun after it.
    pub(super) fn note_append<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        for key in keys.filter(|key| begins_span(key)) {
            self.note_write(key);
        }
    }

    pub(super) fn note_removal(&mut self, key: &[u8]) {
        if begins_span(key) {
            self.0.remove(key);
        }
        self.forget(key);
    }

    pub(super) fn note_removal_of_prefix(&mut self, prefix: &[u8]) {
        let starts = self.starting_at(prefix).map(|(key, _)| key);
        for key in
            Vec::from_iter(starts.take_while(|key| key.as_bytes().starts_with(prefix)).cloned())
        {
            self.0.remove(&key);
        }
        self.forget(prefix);
    }

    /// Forgets the index of the span with this key. It copies even an empty cell, which an older version may fill later.
    fn forget(&mut self, key: &[u8]) {
        if let Some((_, newest)) = self.0.get_prev_mut(key) {
            *newest = OnceLock::new();
        }
    }

    fn starting_at(&self, key: &[u8]) -> impl Iterator<Item = (&Separator, &OnceLock<Index>)> {
        self.0.range::<_, [u8]>((Bound::Included(key), Bound::Unbounded))
    }
}

impl<E: Keyed> Rows<E> {
    /// Returns the newest index of the entries in a range; `None` if it has none.
    pub(crate) fn newest_in(&self, range: &KeyRange, budget: &RowBudget) -> Option<Index> {
        let visit = |from: &[u8], until: Option<&[u8]>| {
            let entries = self.from(from).take_while(|it| until.is_none_or(|end| it.key() < end));
            budget.take(entries).map(E::index).max()
        };
        let mut spans = self
            .spans
            .starting_at(&range.from)
            .take_while(|(key, _)| range.reaches(key.as_bytes()));
        let Some((mut start, mut known)) = spans.next() else {
            return visit(&range.from, range.until.as_deref());
        };
        let mut newest = visit(&range.from, Some(start.as_bytes()));
        for (number, (end, next)) in spans.enumerate() {
            let of_span =
                known.get().copied().or_else(|| visit(start.as_bytes(), Some(end.as_bytes())));
            if !budget.spend(usize::from(number.is_multiple_of(SPANS_PER_ROW))) {
                return newest;
            }
            newest = newest.max(of_span.map(|index| *known.get_or_init(|| index)));
            (start, known) = (end, next);
        }
        newest.max(visit(start.as_bytes(), range.until.as_deref()))
    }
}

#[cfg(test)]
mod tests {
    use model::Text;
    use proptest::prelude::*;

    use super::*;

    impl Keyed for (Text, Index) {
        fn key(&self) -> &[u8] {
            &self.0
        }

        fn index(&self) -> Index {
            self.1
        }
    }

    fn key(number: u16) -> Text {
        format!("{number:04}").into()
    }

    #[test]
    fn a_span_that_is_written_while_it_is_the_last_gets_its_own_index_in_each_version() {
        let all = KeyRange::of_prefix(b"");
        let mut rows = Rows::default();
        for number in 0..600 {
            rows.insert((key(number), 1));
        }
        let older = rows.clone();
        rows.insert((key(599), 3));
        let mut versions = [(older, 1), (rows, 3)];
        for (rows, newest) in &mut versions {
            let spans = rows.spans.0.len();
            for number in 600..2000 {
                rows.insert((key(number), 1));
            }
            assert!(rows.spans.0.len() > spans);
            assert_eq!(rows.newest_in(&all, &RowBudget::unlimited()), Some(*newest));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]
        #[test]
        fn each_version_has_the_newest_index_of_its_own_entries(
            steps in proptest::collection::vec((0u8..8, 0u16..2000, 1u64..1000), 1..60),
        ) {
            let mut rows = Rows::default();
            for first in (0..2000).step_by(16) {
                rows.append((first..first + 16).map(|number| (key(number), 1)).collect());
            }
            let starts = Vec::from_iter(rows.spans.0.keys().map(|it| Text::from(it.as_bytes())));
            let mut versions = Vec::new();
            for (kind, number, index) in steps {
                versions.push(rows.clone());
                let key = if kind < 4 { key(number) } else { starts[usize::from(number) % starts.len()].clone() };
                match kind % 4 {
                    0 | 1 => drop(rows.insert((key.clone(), index))),
                    2 => drop(rows.remove(&key)),
                    _ => rows.remove_prefix(&key[..2], |_| {}),
                }
                // An older version fills its cells after the write.
                for rows in [&versions[usize::from(number) % versions.len()], &rows] {
                    for prefix in [&key[..0], &key[..1], &key[..2]] {
                        let entries = rows.iter().filter(|it| it.0.starts_with(prefix));
                        let range = KeyRange::of_prefix(prefix);
                        rows.newest_in(&range, &RowBudget::new(100));
                        prop_assert_eq!(rows.newest_in(&range, &RowBudget::unlimited()), entries.map(|it| it.1).max());
                    }
                }
            }
        }
    }
}
