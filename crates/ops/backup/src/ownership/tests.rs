//! Who owns a store after each order of writes.

use std::time::{Duration, UNIX_EPOCH};

use jiff::Timestamp;
use model::history::RecordId;

use super::*;
use crate::history::ChangeName;
use crate::stores::StoredSnapshot;
use crate::{HistoryPlace, Note, NoteState, Summary};

/// Plays words such as `a1`: a snapshot of generation `a` in timeline 1. The generation `-` is unnamed, and timeline 0 is none.
/// After the word, `c` makes it a change object, `!` lets its writer append a record, and `=` makes an operator choose it.
///
/// Returns the running branches as a reader finds them, and `twins` for two timelines side by side.
fn play(text: &str) -> String {
    let (mut snapshots, mut changes) = (Vec::new(), Vec::new());
    let mut record = OwnerRecord::default();
    for (id, word) in (1..).zip(text.split(' ')) {
        let digit = |at| word.chars().nth(at).and_then(|it| it.to_digit(16));
        let (generation, timeline) = (digit(0).map(Branch::Generation), digit(1).unwrap());
        let timeline = (timeline > 0).then(|| Uuid::from_u128(timeline.into()));
        let (name, modified_at) =
            (Name { id, encrypted: false }, UNIX_EPOCH + Duration::from_secs(id));
        let action = &word[2..];
        if action == "c" {
            let name = ChangeName::new(timeline.unwrap(), 0, id);
            changes.push(StoredChanges { name, size: 1, modified_at });
        } else if action != "=" {
            let stored = StoredSnapshot { name, size: 1, modified_at, has_note: true };
            let (origin, record) = (Origin::Restore, RecordId { index: id, time_ms: id });
            let note = Note {
                summary: Some(Summary { index: id, ..Summary::default() }),
                history: timeline.map(|timeline| HistoryPlace { timeline, origin, record }),
                generation,
                ..Note::unverified(&stored, Timestamp::UNIX_EPOCH)
            };
            snapshots.push(Listed { stored, note: NoteState::Present(Box::new(note)) });
        }
        let stored = Stored { snapshots: &snapshots, changes: &changes };
        let writer = (action == "!").then_some(Writer::Saved(name));
        let mut ownership = Ownership::new(record.clone(), stored, writer);
        if action == "=" {
            ownership.choose(generation.unwrap(), None, stored);
        }
        if ["!", "="].contains(&action) {
            record = ownership.next_record(None, stored).unwrap();
        }
    }
    let read = Ownership::new(record, Stored { snapshots: &snapshots, changes: &changes }, None);
    let names = read.running().map(|branch| branch.to_string().trim_start_matches('0').to_owned());
    Vec::from_iter(names.chain(read.twins.map(|_| "twins".to_owned()))).join(" ")
}

#[test]
fn who_owns_a_store() {
    for (writes, expected) in [
        // A restore into the same cluster, whose previous timeline is finished late.
        ("a1! a2! a1c", "a"),
        // Rebuilds, also by writers that can only upload.
        ("a1! a1c b2! b2c c3!", "c"),
        ("a1 a1c b2 b2c c3", "c"),
        // A copy shows when the predecessor writes again, with or without history and records.
        ("a1! b2! a1c", "a b"),
        ("a0! b0! a0", "a b"),
        ("a1 b2 a1c", "a b"),
        ("a1 b2 a1c b2!", "a b"),
        // The rivalry outlasts either of them, and the owner's rebuild takes its place.
        ("a1! b2! a1c b2! b2! b2!", "a b"),
        ("a1! b2! a1! c3!", "c b"),
        // An operator ends it, until the other writes again.
        ("a1! b2! a1! b2=", "b"),
        ("a1! b2! a1! a1= a1c", "a"),
        ("a1! b2! a1! a1= b2c", "a b"),
        // Stores of earlier releases are adopted, also while their agents still write.
        ("-1 -2 a2! -2 -2c", "a"),
        ("-0 a0! -0", "a"),
        ("-1! a1!", "a"),
        ("-1 b2! -1c", "unnamed b"),
        // Gossip still showed the lost servers.
        ("a1! a2! b2! b2c", "b"),
        // A copy of the servers' disks has their generation.
        ("a1! a2! a1!", "a twins"),
        ("a1! a2! a1! a1= a1!", "a"),
    ] {
        assert_eq!(play(writes), expected, "{writes}");
    }
}
