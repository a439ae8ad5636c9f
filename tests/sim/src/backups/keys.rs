//! Tells the checkers what the key of an object names.

use backup::Name;
use backup::history::ChangeName;

/// The objects of other programs in each store. Their keys resemble those of a backup.
pub(super) const FOREIGN_KEYS: [&str; 4] =
    ["changes/readme.txt", "checksums/all.txt", "consul-20240101.snap", "owner.json"];

/// What a key names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Snapshot(Name),
    /// The note of this snapshot.
    Note(Name),
    Changes(ChangeName),
    /// An object of another program.
    Foreign,
    /// An owner record, a list of checksums, or anything else that holds no state.
    Other,
}

impl Key {
    pub(crate) fn parse(key: &str) -> Self {
        if FOREIGN_KEYS.contains(&key) {
            return Self::Foreign;
        }
        if let Ok(name) = key.parse() {
            return Self::Snapshot(name);
        }
        if let Some(Ok(name)) = key.strip_suffix(".json").map(str::parse) {
            return Self::Note(name);
        }
        key.parse().map_or(Self::Other, Self::Changes)
    }
}

pub(crate) fn note_key(name: Name) -> String {
    format!("{name}.json")
}
