//! Tells the checkers what the key of an object names.

use backup::Name;
use backup::history::ChangeName;

/// What a key names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    Snapshot(Name),
    /// The note of this snapshot.
    Note(Name),
    Changes(ChangeName),
    /// An owner record, a list of checksums, or anything else that holds no state.
    Other,
}

impl Key {
    pub(crate) fn parse(key: &str) -> Self {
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
