//! Times, in the form of Go's `Time.MarshalBinary`: a version, signed seconds, nanoseconds, and a zone that doesn't
//! affect the instant. Version 2 adds the seconds of the zone's offset.

use model::TimeDetail;

use crate::{Decode, DecodeError, Encode, Form, Reader, Writer};

/// The seconds from the year 1, where Go's times start, to 1970.
const UNIX_EPOCH: i64 = 62_135_596_800;

/// The last second of the year 9999, counted from 1970.
const SECONDS_MAX: u64 = 253_402_300_799;

/// The offset in minutes by which Go marks UTC.
const UTC: i16 = -1;

/// An instant with its zone.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Time {
    /// The milliseconds since 1970; `None` for Go's zero time, which is nil in a snapshot. Other times before 1970 are 0.
    pub ms: Option<u64>,
    /// The zone, and the nanoseconds after the millisecond.
    pub detail: TimeDetail,
}

impl From<Option<u64>> for Time {
    fn from(ms: Option<u64>) -> Self {
        Self { ms, detail: TimeDetail::default() }
    }
}

impl Encode for Time {
    fn encode(&self, out: &mut Writer<'_>) {
        if self.ms.is_none() && out.form == Form::Snapshot {
            out.encoder.nil();
            return;
        }
        let seconds = self.ms.map_or(0, |ms| UNIX_EPOCH.saturating_add_unsigned(ms / 1000));
        let nanos = self.ms.map_or(0, |ms| ms % 1000 * 1_000_000 + u64::from(self.detail.nanos));
        let zone = if self.detail.offset_minutes == 0 { UTC } else { self.detail.offset_minutes };
        let mut bytes = [1; 15];
        bytes[1..9].copy_from_slice(&seconds.to_be_bytes());
        bytes[9..13].copy_from_slice(&nanos.to_be_bytes()[4..]);
        bytes[13..].copy_from_slice(&zone.to_be_bytes());
        out.encoder.raw(&bytes);
    }
}

impl Decode for Time {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let bytes = input.string()?;
        let time = match (input.form, bytes, bytes.len()) {
            (_, [], _) => Some(Self::default()),
            (Form::Rpc, [1 | 2, ..], _)
            | (Form::Snapshot, [1, 0..0x80, ..], 15)
            | (Form::Snapshot, [2, 0..0x80, ..], 16) => parse(&bytes[1..], input.form),
            _ => None,
        };
        time.ok_or(DecodeError::Invalid("time"))
    }
}

/// Parses what follows the version. A snapshot's time ends with the year 9999.
fn parse(bytes: &[u8], form: Form) -> Option<Time> {
    let (seconds, rest) = bytes.split_first_chunk()?;
    let (nanos, rest) = rest.split_first_chunk()?;
    let (seconds, nanos) = (i64::from_be_bytes(*seconds), u32::from_be_bytes(*nanos));
    let zone = i16::from_be_bytes(*rest.first_chunk()?);
    if (seconds, nanos) == (0, 0) {
        return Some(Time::default());
    }
    let since_1970 = u64::try_from(seconds.saturating_sub(UNIX_EPOCH)).unwrap_or(0);
    let millis = u64::from(nanos / 1_000_000);
    let ms = match form {
        Form::Rpc => since_1970.checked_mul(1000)?.checked_add(millis)?,
        Form::Snapshot => since_1970.min(SECONDS_MAX) * 1000 + millis.min(999),
    };
    let offset_minutes = if zone == UTC { 0 } else { zone };
    Some(Time { ms: Some(ms), detail: TimeDetail { offset_minutes, nanos: nanos % 1_000_000 } })
}
