//! Reads the keys of a state one by one, and keeps its other records.

use model::{KvEntry, RestorePart};
use state::archive::{Record, RecordFilter, RecordKind, RecordValidator};
use wire::msgpack::RecordReader;

use crate::items::{SnapshotError, rejection};
use crate::pipe::PipeReader;

/// A key of an archive.
pub(super) struct Key {
    /// Its name in the cluster, which differs from the entry's if a part moves it.
    pub(super) name: Vec<u8>,
    pub(super) entry: KvEntry,
}

/// A position among the keys of a state, or among those of a part.
pub(super) struct KeyReader<'a> {
    records: RecordReader<&'a mut PipeReader>,
    filter: RecordFilter,
    rules: RecordValidator,
    part: Option<&'a RestorePart>,
    current: Option<Key>,
    is_sorted: bool,
    /// The header and the records that will be loaded, in their order.
    kept: Vec<u8>,
}

impl<'a> KeyReader<'a> {
    /// Reads up to the first key.
    pub(super) fn open(
        state: &'a mut PipeReader,
        part: Option<&'a RestorePart>,
    ) -> Result<Self, SnapshotError> {
        let records = RecordReader::open(state).map_err(SnapshotError::state)?;
        let kept = records.header().to_vec();
        let (filter, rules) = (RecordFilter::default(), RecordValidator::default());
        let mut reader =
            Self { records, filter, rules, part, current: None, is_sorted: true, kept };
        reader.advance()?;
        Ok(reader)
    }

    /// Returns the key at its position; `None` after the last.
    pub(super) fn current(&self) -> Option<&Key> {
        self.current.as_ref()
    }

    /// Returns whether each name so far is greater than the one before it, and none is empty.
    pub(super) fn is_sorted(&self) -> bool {
        self.is_sorted
    }

    /// Adds the current key to the records that will be loaded.
    pub(super) fn keep_current(&mut self) {
        if let Some(key) = &self.current {
            Record::Kv(key.entry.parts()).encode(&mut self.kept);
        }
    }

    /// Moves to the next key.
    pub(super) fn advance(&mut self) -> Result<(), SnapshotError> {
        let previous = self.current.take().map(|key| key.name).unwrap_or_default();
        while let Some(entry) = self.next_entry()? {
            if let Some(name) = restored_name(entry.key(), self.part) {
                self.is_sorted &= previous < name;
                self.current = Some(Key { name, entry });
                break;
            }
        }
        Ok(())
    }

    fn next_entry(&mut self) -> Result<Option<KvEntry>, SnapshotError> {
        while let Some(record) = self.records.next_record().map_err(SnapshotError::state)? {
            match RecordKind::from_byte(record.kind) {
                Some(RecordKind::Kvs) => {
                    let is_restored = self.filter.keeps(&record).map_err(SnapshotError::state)?;
                    let decoded = self.rules.validate(record.kind, record.bytes);
                    let decoded = decoded.map_err(|refusal| rejection(&record, refusal))?;
                    if is_restored && let Record::Kv(parts) = decoded {
                        return Ok(Some(KvEntry::new(&parts)));
                    }
                }
                // They can be as many as the keys, and no difference shows them.
                Some(RecordKind::Tombstone | RecordKind::ReplicatedKey) => {}
                _ => {
                    self.kept.push(record.kind);
                    self.kept.extend_from_slice(record.bytes);
                }
            }
        }
        Ok(None)
    }

    /// Returns the state without the keys that were passed over.
    pub(super) fn into_kept(self) -> Vec<u8> {
        self.kept
    }
}

/// Returns the name that a restore gives a key; `None` if the part leaves it out.
fn restored_name(key: &[u8], part: Option<&RestorePart>) -> Option<Vec<u8>> {
    let Some(part) = part else { return Some(key.to_vec()) };
    if !part.includes_key(key) {
        return None;
    }
    match (part.into_prefix(), part.prefixes()) {
        (Some(into), [prefix]) => Some([&into[..], &key[prefix.len()..]].concat()),
        _ => Some(key.to_vec()),
    }
}
