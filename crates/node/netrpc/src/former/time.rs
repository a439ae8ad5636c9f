//! Times, in the form of Go's `Time.MarshalBinary`.

use model::TimeDetail;
use wire::msgpack::Encoder;

use super::{DecodeError, Reader, Value};

/// The seconds from the year 1, where Go's times start, to 1970.
const UNIX_EPOCH: i64 = 62_135_596_800;

/// The offset in minutes by which Go marks UTC.
const UTC: i16 = -1;

/// An instant with its zone.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Time {
    /// The milliseconds since 1970; `None` for Go's zero time. Other times before 1970 are 0.
    pub ms: Option<u64>,
    /// The zone, and the nanoseconds after the millisecond.
    pub detail: TimeDetail,
}

impl From<Option<u64>> for Time {
    fn from(ms: Option<u64>) -> Self {
        Self { ms, detail: TimeDetail::default() }
    }
}

impl Value for Time {
    fn encode(&self, out: &mut Encoder<'_>) {
        let seconds = self.ms.map_or(0, |ms| UNIX_EPOCH.saturating_add_unsigned(ms / 1000));
        let nanos = self.ms.map_or(0, |ms| ms % 1000 * 1_000_000 + u64::from(self.detail.nanos));
        let zone = if self.detail.offset_minutes == 0 { UTC } else { self.detail.offset_minutes };
        let mut bytes = [1; 15];
        bytes[1..9].copy_from_slice(&seconds.to_be_bytes());
        bytes[9..13].copy_from_slice(&nanos.to_be_bytes()[4..]);
        bytes[13..].copy_from_slice(&zone.to_be_bytes());
        out.raw(&bytes);
    }

    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        match input.decoder.bytes()? {
            [] => Ok(Self::default()),
            // Version 2 adds the seconds of the zone's offset.
            [1 | 2, rest @ ..] => parse(rest).ok_or(DecodeError::Invalid("time")),
            _ => Err(DecodeError::Invalid("time")),
        }
    }
}

fn parse(bytes: &[u8]) -> Option<Time> {
    let (seconds, rest) = bytes.split_first_chunk()?;
    let (nanos, rest) = rest.split_first_chunk()?;
    let (seconds, nanos) = (i64::from_be_bytes(*seconds), u32::from_be_bytes(*nanos));
    let zone = i16::from_be_bytes(*rest.first_chunk()?);
    if (seconds, nanos) == (0, 0) {
        return Some(Time::default());
    }
    let since_1970 = u64::try_from(seconds.saturating_sub(UNIX_EPOCH)).unwrap_or(0);
    let ms = since_1970.checked_mul(1000)?.checked_add(u64::from(nanos / 1_000_000))?;
    let offset_minutes = if zone == UTC { 0 } else { zone };
    Some(Time { ms: Some(ms), detail: TimeDetail { offset_minutes, nanos: nanos % 1_000_000 } })
}
