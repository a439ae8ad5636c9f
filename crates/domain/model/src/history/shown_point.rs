//! How points and timelines are shown. Commands take each of these forms back.

use std::fmt;

use jiff::Timestamp;
use uuid::Uuid;

use super::RecordId;

/// Shows milliseconds since 1970 in UTC. The fraction stays, since the whole second would select an earlier point.
#[derive(Debug, Clone, Copy)]
pub struct ShownTime(pub u64);

impl fmt::Display for ShownTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time_ms = i64::try_from(self.0).unwrap_or(i64::MAX);
        let time = Timestamp::from_millisecond(time_ms).unwrap_or(Timestamp::MAX);
        let digits = if self.0.is_multiple_of(1000) { 0 } else { 3 };
        write!(f, "{time:.digits$}")
    }
}

/// Shows an index with its time: `5120 (2027-01-12T11:02:57.120Z)`. `-at` takes the whole, and either part.
#[derive(Debug, Clone, Copy)]
pub struct ShownPoint(pub RecordId);

impl fmt::Display for ShownPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.0.index, ShownTime(self.0.time_ms))
    }
}

/// Shows the first eight digits of a timeline's id.
#[derive(Debug, Clone, Copy)]
pub struct ShownTimeline(pub Uuid);

impl fmt::Display for ShownTimeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0.as_fields().0)
    }
}
