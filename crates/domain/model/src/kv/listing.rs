//! Folders and searches of keys, for the present and for the past.

use crate::{KeyMetadata, KeySummaries, KeySummary, KvEntry, LastChange, Summary};

/// The bytes that a search compares in the time of visiting one row.
const SEARCHED_BYTES_PER_ROW: usize = 128;

/// The bytes that [`fold_case`] converts in the time of visiting one row.
const FOLDED_BYTES_PER_ROW: usize = 8;

impl KeySummaries {
    /// Returns whether `contains` has a word.
    pub fn is_search(&self) -> bool {
        self.contains.iter().any(|byte| *byte != b' ')
    }

    /// Searches, folds and counts sorted entries that have the prefix. It applies neither `locked_only` nor permissions.
    ///
    /// `spend` gets the cost of each comparison in rows, and may refuse it.
    pub fn summarize(
        &self,
        entries: &mut dyn Iterator<Item = &KvEntry>,
        spend: &dyn Fn(usize) -> bool,
    ) -> Summary<KeySummary> {
        let Self { prefix, separator, contains, limit, locked_only: _ } = self;
        let contains = fold_case(contains);
        let words: Vec<_> =
            contains.split(|byte| *byte == b' ').filter(|it| !it.is_empty()).collect();
        let mut summary = Summary { rows: Vec::new(), total: 0, is_filtered: false };
        let mut previous = None;
        for entry in entries {
            let name = &entry.key()[prefix.len()..];
            let is_match = spend(name.len() * words.len() / SEARCHED_BYTES_PER_ROW)
                && if words.is_empty() || name.is_ascii() {
                    contains_words(name, &words)
                } else {
                    spend(name.len() / FOLDED_BYTES_PER_ROW)
                        && contains_words(&fold_case(name), &words)
                };
            let key = truncate_at_separator(entry.key(), prefix.len(), separator);
            if !is_match || previous.replace(key) == Some(key) {
                continue;
            }
            summary.total += 1;
            if summary.rows.len() < *limit {
                let is_folder = !separator.is_empty() && key[prefix.len()..].ends_with(separator);
                let metadata = (!is_folder).then(|| metadata(entry));
                summary.rows.push(KeySummary { key: key.into(), metadata });
            }
        }
        summary
    }
}

/// Truncates a key after the first separator that follows the prefix.
#[inline]
pub fn truncate_at_separator<'a>(key: &'a [u8], prefix_len: usize, separator: &[u8]) -> &'a [u8] {
    if separator.is_empty() {
        return key;
    }
    let found = key[prefix_len..].windows(separator.len()).position(|window| window == separator);
    match found {
        Some(at) => &key[..prefix_len + at + separator.len()],
        None => key,
    }
}

fn contains_words(name: &[u8], words: &[&[u8]]) -> bool {
    words.iter().all(|word| name.windows(word.len()).any(|it| it.eq_ignore_ascii_case(word)))
}

/// Returns the same bytes for texts that differ only in case, as the console's `matcher` does. Invalid UTF-8 stays.
///
/// Lower case alone would leave the two forms of sigma apart, and upper case alone those of the sharp s.
fn fold_case(text: &[u8]) -> Vec<u8> {
    let mut folded = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        folded.extend_from_slice(chunk.valid().to_lowercase().to_uppercase().as_bytes());
        folded.extend_from_slice(chunk.invalid());
    }
    folded
}

fn metadata(entry: &KvEntry) -> KeyMetadata {
    KeyMetadata {
        size: entry.value().len(),
        flags: entry.flags(),
        session: entry.session(),
        modified: LastChange::at(entry.modify_index()),
    }
}

/// Returns the folder that contains what a prefix names, as `config/` for `config/web/`; `None` at the top level.
pub fn parent_folder(prefix: &[u8]) -> Option<&[u8]> {
    let name = prefix.strip_suffix(b"/").unwrap_or(prefix);
    let slash = name.iter().rposition(|byte| *byte == b'/')?;
    Some(&prefix[..=slash])
}
