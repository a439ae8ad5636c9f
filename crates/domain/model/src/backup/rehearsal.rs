//! When a rehearsal is due. Only a rehearsal shows that the recovery key still exists, and opens the backup.

use serde::{Deserialize, Serialize};

use super::Rehearsal;

/// For how long a rehearsal counts: 90 days.
const VALID_MS: u64 = 90 * 24 * 3600 * 1000;

/// Why it is time for a rehearsal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RehearsalDue {
    /// None has succeeded.
    Never,
    /// The recipients have changed since the point of the last one.
    KeysChanged,
    /// The last one has succeeded more than 90 days ago.
    Old,
}

impl RehearsalDue {
    /// Returns why another rehearsal should follow the last one.
    pub fn after(last: Option<&Rehearsal>, now_ms: u64) -> Option<Self> {
        match last.and_then(|it| Some((it.succeeded_ms()?, it.keys_changed_ms))) {
            None => Some(Self::Never),
            Some((_, 1..)) => Some(Self::KeysChanged),
            Some((time_ms, 0)) => (now_ms.saturating_sub(time_ms) > VALID_MS).then_some(Self::Old),
        }
    }

    /// Returns its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Never => "never",
            Self::KeysChanged => "keys-changed",
            Self::Old => "old",
        }
    }
}

impl Rehearsal {
    /// Returns when this rehearsal, or else the last one before it, has succeeded.
    pub fn succeeded_ms(&self) -> Option<u64> {
        if self.failure.is_none() {
            Some(self.time_ms)
        } else {
            Some(self.passed_ms).filter(|it| *it > 0)
        }
    }

    /// Returns it with what stays true of the previous rehearsal.
    #[must_use]
    pub fn following(self, previous: Option<&Self>) -> Self {
        let has_failed = self.failure.is_some();
        let passed_ms = previous.and_then(Self::succeeded_ms).filter(|_| has_failed);
        // An earlier point is opened with the earlier key.
        let changed_ms = previous
            .map(|it| it.keys_changed_ms)
            .filter(|it| has_failed || self.point_time_ms < *it);
        Self { passed_ms: passed_ms.unwrap_or(0), keys_changed_ms: changed_ms.unwrap_or(0), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_success_at_a_point_with_the_present_keys_ends_the_request() {
        let passed =
            |point_time_ms, time_ms| Rehearsal { point_time_ms, time_ms, ..Rehearsal::default() };
        let failed =
            |time_ms| Rehearsal { failure: Some("a gap".to_owned()), ..passed(time_ms, time_ms) };
        let due = |last: &Rehearsal, now_ms| RehearsalDue::after(Some(last), now_ms);
        assert_eq!(RehearsalDue::after(None, 1), Some(RehearsalDue::Never));
        assert_eq!(due(&failed(1).following(None), 1), Some(RehearsalDue::Never));

        let last = failed(30).following(Some(&failed(20).following(Some(&passed(5, 10)))));
        assert_eq!([10, 11].map(|it| due(&last, VALID_MS + it)), [None, Some(RehearsalDue::Old)]);

        let changed = Rehearsal { keys_changed_ms: 40, ..last };
        for (next, expected) in
            [(failed(50), true), (passed(39, 50), true), (passed(40, 50), false)]
        {
            assert_eq!(
                due(&next.following(Some(&changed)), 50),
                expected.then_some(RehearsalDue::KeysChanged)
            );
        }
    }
}
