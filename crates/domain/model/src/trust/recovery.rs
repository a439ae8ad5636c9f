//! The records of a datacenter's recoveries.
//!
//! They are in the row `cluster`, which snapshots and history carry, and which an ordinary restore leaves alone.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::ClusterSettings;

/// The most records in the row. History has the others.
const RECORDS_MAX: usize = 32;

/// A recovery from the loss of all servers, or of their majority.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RecoveryRecord {
    /// The id of the attempt that has succeeded.
    pub attempt: Uuid,
    /// When it happened, in milliseconds since 1970.
    pub time_ms: u64,
    /// The server that has carried it out.
    pub node: String,
    /// The surviving server or the store from which the data came.
    pub source: String,
    /// Whether an operator has taken note of it.
    pub is_acknowledged: bool,
}

/// What one server knows of past recoveries, and of its own next one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RecoveryStatus {
    /// The index of the last log entry that it has applied.
    pub applied_index: u64,
    /// The recoveries that nobody has acknowledged, oldest first.
    pub unacknowledged: Vec<RecoveryRecord>,
    /// Why it waits, or why its `recovery` would fail.
    pub problems: Vec<String>,
}

impl ClusterSettings {
    /// Adds a recovery, unless its attempt is recorded already.
    ///
    /// An acknowledged record makes room for it. If there is none, the second one does, so that the first stays in sight.
    pub fn add_recovery(&mut self, record: RecoveryRecord) {
        if self.recoveries.iter().any(|known| known.attempt == record.attempt) {
            return;
        }
        if self.recoveries.len() >= RECORDS_MAX {
            let acknowledged = self.recoveries.iter().position(|known| known.is_acknowledged);
            self.recoveries.remove(acknowledged.unwrap_or(1));
        }
        self.recoveries.push(record);
    }

    /// Acknowledges all recoveries, and returns those that were not acknowledged before.
    pub fn acknowledge_recoveries(&mut self) -> Vec<RecoveryRecord> {
        let mut acknowledged = Vec::new();
        for record in &mut self.recoveries {
            if !record.is_acknowledged {
                record.is_acknowledged = true;
                acknowledged.push(record.clone());
            }
        }
        acknowledged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_row_keeps_the_first_unacknowledged_recovery_and_the_newest() {
        // The numbers of the acknowledged attempts, and the one that makes room for attempt 32.
        for (acknowledged, dropped) in [(vec![], 1), (vec![7, 9], 7), (vec![32], 1), (vec![0], 0)] {
            let mut cluster = ClusterSettings::default();
            for number in 0..=32 {
                cluster.add_recovery(RecoveryRecord {
                    attempt: Uuid::from_u128(number),
                    is_acknowledged: acknowledged.contains(&number),
                    ..RecoveryRecord::default()
                });
            }
            let kept = cluster.recoveries.iter().map(|record| record.attempt.as_u128());
            let expected = (0..=32_u128).filter(|number| *number != dropped);
            assert_eq!(Vec::from_iter(kept), Vec::from_iter(expected), "{acknowledged:?}");
        }
    }
}
