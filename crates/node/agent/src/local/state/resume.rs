//! Resumes the checks that have no saved result after a restart within one boot, as after a crash.
//!
//! Their applications may have run all along. So these checks run at once, and until their first results they have the
//! status that the catalog has. One that the catalog lacks stays critical.

use std::sync::Arc;
use std::time::Duration;

use model::{Check, Text};

use super::State;

/// The average time between the first runs of two resumed checks, so that thousands of scripts don't start together.
const SPACING: Duration = Duration::from_millis(10);

impl State {
    /// Resumes the checks that the agent runs, and that have no result.
    pub(in crate::local) fn resume_checks(&mut self) {
        let resumed = self
            .checks
            .iter()
            .filter(|(_, it)| it.kind.is_some() && it.ttl().is_none() && !it.has_result);
        self.resumed = resumed.map(|(key, _)| key.clone()).collect();
    }

    /// Returns the longest delay of a check's first run, if its interval is not shorter.
    pub(in crate::local) fn first_run_within(&self, key: &Text) -> Duration {
        if !self.resumed.contains(key) {
            return Duration::MAX;
        }
        SPACING * u32::try_from(self.resumed.len()).unwrap_or(u32::MAX)
    }

    /// Whether the status of a check is unknown, because it has neither a result nor the catalog's status yet.
    pub(in crate::local) fn is_status_unknown(&self, key: &Text) -> bool {
        self.resumed.contains(key) && self.checks.get(key).is_some_and(|it| !it.has_result)
    }

    /// Whether a push could replace a status in the catalog by an unknown one.
    pub(in crate::local) fn has_unknown_statuses(&self) -> bool {
        self.resumed.iter().any(|key| self.is_status_unknown(key))
    }

    /// Gives the resumed checks the statuses of these entries of the catalog.
    pub(in crate::local) fn adopt_statuses(&mut self, catalog: &[Arc<Check>]) {
        let resumed = std::mem::take(&mut self.resumed);
        for stored in catalog.iter().filter(|_| !resumed.is_empty()) {
            let key = stored.check_id.to_lowercase();
            if let Some(local_check) = self.checks.get_mut(&key)
                && resumed.contains(&key)
                && !local_check.has_result
                && local_check.check.service_id == stored.service_id
            {
                let check = Arc::make_mut(&mut local_check.check);
                (check.status, check.output) = (stored.status.clone(), stored.output.clone());
            }
        }
    }
}
