//! What a store can restore, as its writer has last listed it.

use serde::{Deserialize, Serialize};

use crate::Uuid;
use crate::history::RecordId;

/// The snapshots and spans of a store. It is only shown, so the leader keeps it in memory, and no verdict depends on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The names of the snapshots, oldest first.
    pub snapshots: Vec<String>,
    /// The spans, in the order of their timelines and indexes. Between two of one timeline lies a gap.
    pub spans: Vec<Span>,
    /// Whether older snapshots or spans may be left out.
    pub is_partial: bool,
    /// Says which snapshots are held because they precede a loss, and what to do; empty if none is.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub loss: String,
    /// What its writer has found when it read the objects again; `None` before the first day's share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reread: Option<Reread>,
}

/// The state of a store's objects, each as of its last reading.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reread {
    /// When the last share was read, in milliseconds since 1970.
    pub time_ms: u64,
    /// The number of objects that the store kept then.
    pub objects: u64,
    /// Those that have no checksum, or that the store has not given.
    pub unverified: u64,
    /// Those that differ from their checksum, and were not repaired.
    pub damaged: u64,
}

/// A part of a timeline in which each point can be restored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The timeline.
    pub timeline: Uuid,
    /// Its first point.
    pub first: RecordId,
    /// Its last point. The time may be that of the upload.
    pub last: RecordId,
    /// Whether the timeline is one of several that compete for the latest point.
    pub is_contested: bool,
}

impl Coverage {
    /// The most snapshots, and the most spans.
    pub const ENTRIES_MAX: usize = 100;

    /// More bytes than the name of any snapshot has.
    const NAME_MAX: usize = 64;

    /// The most bytes of the text about a loss.
    const LOSS_MAX: usize = 4096;

    /// Returns it with only the newest entries.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        let excess = |length: usize| length.saturating_sub(Self::ENTRIES_MAX);
        self.snapshots.retain(|name| name.len() <= Self::NAME_MAX);
        self.loss.truncate(self.loss.floor_char_boundary(Self::LOSS_MAX));
        self.is_partial |= excess(self.snapshots.len().max(self.spans.len())) > 0;
        self.snapshots.drain(..excess(self.snapshots.len()));
        self.spans.drain(..excess(self.spans.len()));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_is_not_shown_as_absent() {
        for (count, first, is_partial) in [(100, "0", false), (102, "2", true)] {
            let snapshots = (0..count).map(|it| it.to_string()).collect();
            let bounded = Coverage { snapshots, ..Coverage::default() }.bounded();
            assert_eq!((&*bounded.snapshots[0], bounded.is_partial), (first, is_partial));
        }
    }
}
