//! Names of change objects: `changes/<timeline>/<after>-<last>[_<time>-<time>].chg`, followed by `.age` for encrypted ones.
//!
//! The index and the time of a record are its *mark*. The time only identifies it: two histories that share a timeline and
//! indexes, as after a copy of a disk, still have different names.

use std::fmt;
use std::str::FromStr;

use model::Index;
use model::history::RecordId;
use uuid::Uuid;

/// The folder of change objects.
const FOLDER: &str = "changes";

/// The name of the object that has all records of a timeline above `after`, up to `last`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChangeName {
    /// The timeline of the records.
    pub timeline: Uuid,
    /// The index above which it begins.
    pub after: Index,
    /// The index of its last record; above `after`.
    pub last: Index,
    /// The times of the records `after` and `last`; `None` in a name without marks.
    pub times: Option<(u64, u64)>,
    /// Whether it is encrypted.
    pub encrypted: bool,
}

impl ChangeName {
    /// Returns a name without marks or encryption.
    pub fn new(timeline: Uuid, after: Index, last: Index) -> Self {
        Self { timeline, after, last, times: None, encrypted: false }
    }

    /// Returns the mark of the record before its first.
    pub fn start(&self) -> Option<RecordId> {
        Some(RecordId { index: self.after, time_ms: self.times?.0 })
    }

    /// Returns the mark of its last record.
    pub fn end(&self) -> Option<RecordId> {
        Some(RecordId { index: self.last, time_ms: self.times?.1 })
    }

    /// Returns whether it continues a history that is complete up to this index.
    pub fn continues(&self, index: Index) -> bool {
        self.after <= index && index < self.last
    }
}

impl fmt::Display for ChangeName {
    /// Writes the path within the store. Numbers have a fixed width, so that names sort like them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { timeline, after, last, times, encrypted } = self;
        write!(f, "{FOLDER}/{timeline}/{after:020}-{last:020}")?;
        if let Some((start, end)) = times {
            write!(f, "_{start:020}-{end:020}")?;
        }
        f.write_str(if *encrypted { ".chg.age" } else { ".chg" })
    }
}

/// The text isn't the name of a change object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not the name of a change object: expected changes/<timeline>/<after>-<last>.chg")]
pub struct ParseChangeNameError;

impl FromStr for ChangeName {
    type Err = ParseChangeNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (timeline, file) = text.strip_prefix(FOLDER)?.strip_prefix('/')?.split_once('/')?;
            let (ends, suffix) = file.split_once(".chg")?;
            let mut pairs = ends.split('_').map(|pair| {
                let (first, second) = pair.split_once('-')?;
                Some((first.parse().ok()?, second.parse().ok()?))
            });
            let ((after, last), times) = (pairs.next()??, pairs.next().flatten());
            let (timeline, encrypted) = (Uuid::try_parse(timeline).ok()?, !suffix.is_empty());
            Some(Self { timeline, after, last, times, encrypted })
        };
        // Each object has exactly one name.
        let name = parse().filter(|name| name.after < name.last && name.to_string() == text);
        name.ok_or(ParseChangeNameError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_object_has_one_name() {
        let name = ChangeName { encrypted: true, ..ChangeName::new(Uuid::from_u128(0xab), 7, 12) };
        let text = name.to_string();
        assert_eq!(
            text,
            "changes/00000000-0000-0000-0000-0000000000ab/00000000000000000007-00000000000000000012.chg.age"
        );
        assert_eq!(text.parse(), Ok(name));
        assert_eq!(text.replace(".age", "").parse(), Ok(ChangeName { encrypted: false, ..name }));
        let marked = ChangeName { times: Some((5, 3)), encrypted: false, ..name };
        assert_eq!(marked.to_string().parse(), Ok(marked));
        assert!(name < marked && text < marked.to_string());
        for (from, to) in [
            (".chg", "_5-3.chg"),
            ("ab/", "AB/"),
            ("07-", "7-"),
            ("07-", "12-"),
            (".age", ".age.part"),
            (".chg", ""),
            ("changes/", ""),
            ("changes/", "x/changes/"),
        ] {
            let other = text.replace(from, to);
            assert_eq!(other.parse::<ChangeName>(), Err(ParseChangeNameError), "{other}");
        }
    }
}
