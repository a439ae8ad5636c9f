//! Damage that is found in a segment while the server runs.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::segment::{self, Header, Outcome};
use super::{Callback, Log, Operation};

/// The newest damaged segment that is still part of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DamagedSegment {
    pub(crate) file: String,
    pub(crate) reason: String,
    /// The index after its last entry.
    pub(crate) end: u64,
    /// Whether entries are still appended to it.
    pub(crate) is_current: bool,
}

impl Log {
    /// Records that a segment can't be read, and wakes the task that repairs it.
    pub(super) fn report_damage(&self, sequence: u64, error: &io::Error) {
        let mut state = self.state();
        // Dropping the newest damaged segment drops the others, too.
        if state.damage.as_ref().is_none_or(|(known, _)| *known < sequence) {
            state.damage = Some((sequence, error.to_string()));
        }
        self.shared.damaged.notify_one();
    }

    /// Returns when damage has been reported since the last call.
    pub(crate) async fn damage_reported(&self) {
        self.shared.damaged.notified().await;
    }

    /// Returns the damage that isn't repaired yet.
    pub(crate) fn damage(&self) -> Option<DamagedSegment> {
        let state = self.state();
        let (sequence, reason) = state.damage.as_ref()?;
        let place = state.segments.iter().position(|it| it.header.sequence == *sequence)?;
        let log_end = state.last.map_or(0, |last| last.index + 1);
        Some(DamagedSegment {
            file: segment::file_name(*sequence),
            reason: reason.clone(),
            end: state.segments[place].next_index().min(log_end),
            is_current: place + 1 == state.segments.len(),
        })
    }

    /// Returns whether damage may keep this entry from being read, and it hasn't been dropped yet.
    pub(crate) fn may_be_unreadable(&self, index: u64) -> bool {
        self.damage().is_some_and(|damage| index < damage.end)
            && self.bounds().0.is_none_or(|dropped| dropped.index < index)
    }

    /// Continues the log in a new segment, so that the current one can be dropped.
    pub(crate) fn close_segment(&self, done: Callback) {
        let state = self.state();
        let keep = state.last;
        self.queue(state, Operation::TruncateAfter { keep, done });
    }

    /// Returns the numbers of the segments.
    pub(crate) fn sequences(&self) -> Vec<u64> {
        self.state().segments.iter().map(|segment| segment.header.sequence).collect()
    }

    /// Reads a segment as a start would, and reports damage. Blocks.
    pub(crate) fn verify(&self, sequence: u64) {
        let found = {
            let state = self.state();
            let segment = state.segments.iter().find(|it| it.header.sequence == sequence);
            segment.map(|segment| (segment.header, Arc::clone(&segment.file), segment.end))
        };
        let Some((header, file, end)) = found else { return };
        let verify = || {
            let mut bytes = vec![0; usize::try_from(end).map_err(io::Error::other)?];
            file.read_at(0, &mut bytes)?;
            Header::decode(&bytes).map_err(io::Error::other)?;
            let scan = segment::scan(&Bytes::from(bytes), &header, Some(end));
            let reason = match scan.outcome {
                Outcome::Clean => return Ok(()),
                Outcome::Torn => "a record is incomplete",
                Outcome::Lost(reason) | Outcome::Damaged(reason) => reason,
            };
            Err(io::Error::other(format!("{reason} at offset {}", scan.end)))
        };
        if let Err(error) = verify() {
            self.report_damage(sequence, &error);
        }
    }
}
