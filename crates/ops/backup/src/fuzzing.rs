//! The entry point of the fuzz target for what a store holds beside snapshots and changes.

use crate::history::ChangeName;
use crate::{Name, Note, OwnerRecord, RecordName};

/// Reads bytes as an owner record, the note of a snapshot, and the name of an object; for fuzzing.
///
/// Returns whether they are one of these.
#[doc(hidden)]
pub fn read_store_document(bytes: &[u8]) -> bool {
    let record = OwnerRecord::decode(bytes).map(|record| {
        // A record that can't be read again would leave its store without an owner.
        OwnerRecord::decode(&record.encode()).expect("an encoded record decodes");
        (record.heads(), record.ends().count())
    });
    let note = Note::decode(bytes).map(|note| note.encode());
    let is_name = str::from_utf8(bytes).is_ok_and(|text| {
        text.parse::<Name>().is_ok()
            || text.parse::<ChangeName>().is_ok()
            || RecordName::parse(text).is_some()
    });
    record.is_ok() || note.is_ok() || is_name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_of_the_fuzz_target_are_valid() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../fuzz/corpus/store_documents");
        for seed in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            assert!(read_store_document(&std::fs::read(&seed).unwrap()), "{}", seed.display());
        }
    }
}
