//! The times of tokens in RFC 3339, as Go reads and writes them.
//!
//! Civil times do the arithmetic, since a `jiff::Timestamp` ends before the last day of the year 9999.

use std::fmt::Write as _;

use jiff::SignedDuration;
use jiff::civil::{DateTime, datetime};
use jiff::fmt::temporal::Pieces;
use model::TimeDetail;

/// Go's zero time, which stands for an unknown one.
pub(super) const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

/// The first offset in minutes that RFC 3339 can't express.
const OFFSET_END: u16 = 24 * 60;

/// Parses a time as its milliseconds since 1970 and the rest. An earlier time becomes 0.
pub(crate) fn parse(text: &str) -> Option<(u64, TimeDetail)> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = pieces.to_numeric_offset()?.seconds();
    let local = pieces.date().to_datetime(pieces.time()?).duration_since(EPOCH);
    let since_1970 =
        (local - SignedDuration::from_secs(offset.into())).max(SignedDuration::ZERO).unsigned_abs();
    let detail = TimeDetail {
        offset_minutes: i16::try_from(offset / 60).ok()?,
        nanos: since_1970.subsec_nanos() % 1_000_000,
    };
    Some((u64::try_from(since_1970.as_millis()).ok()?, detail))
}

/// Formats a time in its zone, without trailing zeros in the fraction.
pub(crate) fn format(ms: Option<u64>, detail: TimeDetail) -> String {
    let Some(ms) = ms else { return ZERO_TIME.to_owned() };
    let offset =
        Some(detail.offset_minutes).filter(|it| it.unsigned_abs() < OFFSET_END).unwrap_or(0);
    let since_1970 = SignedDuration::from_millis(i64::try_from(ms).unwrap_or(i64::MAX))
        + SignedDuration::from_nanos(detail.nanos.into())
        + SignedDuration::from_mins(offset.into());
    let mut text = EPOCH.saturating_add(since_1970).to_string();
    let (hours, minutes) = (offset.abs() / 60, offset.abs() % 60);
    let _ = match offset {
        0 => write!(text, "Z"),
        ..0 => write!(text, "-{hours:02}:{minutes:02}"),
        1.. => write!(text, "+{hours:02}:{minutes:02}"),
    };
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_reads_back_as_it_was_written() {
        for (text, ms) in [
            ("2030-01-01T00:00:00Z", 1_893_456_000_000),
            ("2030-01-01T02:00:00+02:00", 1_893_456_000_000),
            ("2029-12-31T20:30:00.25-03:30", 1_893_456_000_250),
            ("2030-01-01T05:45:00.123456789+05:45", 1_893_456_000_123),
            ("2029-12-31T23:45:00.000000001-00:15", 1_893_456_000_000),
            ("9999-12-31T23:59:59Z", 253_402_300_799_000),
        ] {
            let (parsed, detail) = parse(text).unwrap();
            assert_eq!((parsed, format(Some(parsed), detail).as_str()), (ms, text));
        }
        assert_eq!(parse("1969-12-31T23:59:59Z").map(|(ms, _)| ms), Some(0));
        for text in ["2030-01-01", "2030-01-01T00:00:00", "2030-02-30T00:00:00Z", "tomorrow"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
