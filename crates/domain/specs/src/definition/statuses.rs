//! The statuses with which an HTTP check passes.

use std::ops::RangeInclusive;

use super::InvalidCheck;

/// The largest number of entries.
pub(super) const STATUSES_MAX: usize = 64;

/// Status codes such as `401` and ranges such as `200-399`, as they are written.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Statuses(pub Vec<String>);

impl Statuses {
    /// Whether an entry covers this code. An invalid one covers none.
    pub fn contains(&self, code: u16) -> bool {
        self.0.iter().filter_map(|entry| range(entry)).any(|range| range.contains(&code))
    }

    pub(super) fn validate(&self) -> Result<(), InvalidCheck> {
        if self.0.len() > STATUSES_MAX {
            return Err(InvalidCheck::TooManyStatuses);
        }
        match self.0.iter().find(|entry| range(entry).is_none()) {
            Some(entry) => Err(InvalidCheck::Status(entry.chars().take(32).collect())),
            None => Ok(()),
        }
    }
}

fn range(entry: &str) -> Option<RangeInclusive<u16>> {
    let code = |text: &str| text.parse::<u16>().ok().filter(|it| text.len() == 3 && *it >= 100);
    let (first, last) = entry.split_once('-').unwrap_or((entry, entry));
    Some(code(first)?..=code(last)?).filter(|range| !range.is_empty())
}
