//! Names of snapshots in a store: `consul-<id>.snap`, and `consul-<id>.snap.age` for encrypted ones.
//! The note beside a snapshot has the same name followed by `.json`.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

/// The name of a snapshot in a store. Rotation ignores objects with other names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    /// The start time in nanoseconds since 1970. Snapshots are ordered by it.
    pub id: u64,
    /// Whether the snapshot is encrypted.
    pub encrypted: bool,
}

const PREFIX: &str = "consul-";
const SUFFIX: &str = ".snap";
const ENCRYPTED_SUFFIX: &str = ".age";
/// The suffix that turns the name of a snapshot into that of its note.
pub(crate) const NOTE_SUFFIX: &str = ".json";

/// The years 2016 to 2099, in nanoseconds since 1970. HashiCorp's snapshot agent has named its files so since 2016.
const PLAUSIBLE_IDS: Range<u64> = 1_451_606_400_000_000_000..4_102_444_800_000_000_000;

impl Name {
    /// Returns whether the id is a plausible time. Other numbers, such as a date or a count, are in the names of other programs.
    pub(crate) fn is_plausible(self) -> bool {
        PLAUSIBLE_IDS.contains(&self.id)
    }

    /// Returns the name of the snapshot's note.
    pub(crate) fn note_name(self) -> String {
        format!("{self}{NOTE_SUFFIX}")
    }

    /// Returns the name of the snapshot that a note with this name belongs to.
    pub(crate) fn from_note_name(text: &str) -> Option<Self> {
        text.strip_suffix(NOTE_SUFFIX)?.parse().ok()
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}{SUFFIX}", self.id)?;
        f.write_str(if self.encrypted { ENCRYPTED_SUFFIX } else { "" })
    }
}

/// The text isn't the name of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a snapshot name: expected consul-<number>.snap or consul-<number>.snap.age")]
pub struct ParseNameError;

impl FromStr for Name {
    type Err = ParseNameError;

    fn from_str(text: &str) -> Result<Self, ParseNameError> {
        let (rest, encrypted) = match text.strip_suffix(ENCRYPTED_SUFFIX) {
            Some(rest) => (rest, true),
            None => (text, false),
        };
        let digits = rest
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.strip_suffix(SUFFIX))
            .ok_or(ParseNameError)?;
        let id = digits.parse().map_err(|_| ParseNameError)?;
        let name = Self { id, encrypted };
        // Rejects signs and leading zeros, so that each snapshot has exactly one name.
        if name.to_string() == text { Ok(name) } else { Err(ParseNameError) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_snapshot_has_one_name() {
        for (text, expected) in [
            ("consul-1479503772206993731.snap", Some((1_479_503_772_206_993_731, false))),
            ("consul-7.snap.age", Some((7, true))),
            ("consul-0.snap", Some((0, false))),
            ("consul-07.snap", None),
            ("consul-+7.snap", None),
            ("consul-.snap", None),
            ("consul-99999999999999999999.snap", None),
            ("consul-7.snap.part", None),
            ("consul-7.snap.age.age", None),
            ("consul-7.snap.json", None),
            ("Consul-7.snap", None),
            ("x/consul-7.snap", None),
            ("", None),
        ] {
            let parsed = text.parse::<Name>().ok();
            assert_eq!(parsed.map(|name| (name.id, name.encrypted)), expected, "{text}");
            if let Some(name) = parsed {
                assert_eq!(name.to_string(), text);
                assert_eq!(Name::from_note_name(&name.note_name()), Some(name));
                assert_eq!(Name::from_note_name(text), None);
            }
        }
        assert_eq!(Name::from_note_name("consul-07.snap.json"), None);
        assert_eq!(Name::from_note_name("consul-7.json"), None);
    }
}
