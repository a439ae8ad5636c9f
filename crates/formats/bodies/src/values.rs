//! The forms of times, durations, limits and names that all bodies share.

use std::time::Duration;

use gocompat::GoDuration;
use jiff::Timestamp;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// A field whose value has the right type of JSON, and no meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("field {field:?}: expected {expected}")]
pub struct InvalidField {
    /// The name of the field.
    pub field: &'static str,
    /// What it must be.
    pub expected: &'static str,
}

/// A duration in a request: a string such as `15s`, or a number of nanoseconds. It is never negative.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(inline, with = "String", extend("examples" = ["10s"])))]
pub struct Period(pub Duration);

impl Serialize for Period {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&duration(self.0))
    }
}

impl<'de> Deserialize<'de> for Period {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let nanoseconds = match Value::deserialize(deserializer)? {
            Value::Null => 0,
            Value::String(text) => GoDuration::parse(&text).map_err(D::Error::custom)?.0,
            Value::Number(number) => whole(&number).map_err(D::Error::custom)?,
            _ => return Err(D::Error::custom("expected a duration such as 15s")),
        };
        if nanoseconds < 0 {
            return Err(D::Error::custom("expected a duration that isn't negative"));
        }
        Ok(Self(GoDuration(nanoseconds).to_std()))
    }
}

/// A number in a request for which 0 has a meaning of its own. A fraction is truncated, unless that would make it 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(inline))]
pub struct Limit(pub u64);

impl<'de> Deserialize<'de> for Limit {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Value::Number(number) = Value::deserialize(deserializer)? else {
            return Err(D::Error::custom("expected a number"));
        };
        if number.as_f64().is_some_and(|value| value != 0.0 && value.abs() < 1.0) {
            return Err(D::Error::custom("expected 0, or at least 1"));
        }
        whole(&number).map(Self).map_err(D::Error::custom)
    }
}

/// Truncates a number to an integer.
fn whole<T: TryFrom<i128>>(number: &serde_json::Number) -> Result<T, String> {
    #[expect(clippy::cast_possible_truncation, reason = "the cast saturates far beyond 64 bits")]
    let truncated = number.as_f64().map(|value| value as i128);
    let integer = number.as_i128().or(truncated);
    let in_range = integer.and_then(|integer| T::try_from(integer).ok());
    in_range.ok_or_else(|| format!("number {number} is out of range"))
}

/// Returns whether a field has its default, which some bodies leave out.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads a field in which `null` differs from no field.
pub(crate) fn present<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    T::deserialize(deserializer).map(Some)
}

/// Converts each row of a list.
pub(crate) fn list<'a, Row, Body: From<&'a Row>>(rows: &'a [Row]) -> Vec<Body> {
    rows.iter().map(Body::from).collect()
}

/// Converts a name of any bytes. As in the responses of Consul, each invalid byte becomes U+FFFD.
pub(crate) fn text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(std::iter::repeat_n(char::REPLACEMENT_CHARACTER, chunk.invalid().len()));
    }
    text
}

/// Like [`text`], for a list.
pub(crate) fn texts(names: &[model::Text]) -> Vec<String> {
    names.iter().map(|name| text(name)).collect()
}

/// Formats a duration as Go does.
pub(crate) fn duration(duration: Duration) -> String {
    GoDuration::from(duration).to_string()
}

fn timestamp(ms: u64) -> Timestamp {
    let ms = i64::try_from(ms).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)
}

/// Formats milliseconds since 1970 in RFC 3339, without trailing zeros in the fraction.
pub(crate) fn time(ms: u64) -> String {
    timestamp(ms).to_string()
}

/// Like [`time`], with three digits of the fraction, so that times sort as texts.
pub(crate) fn sortable_time(ms: u64) -> String {
    format!("{:.3}", timestamp(ms))
}

/// Like [`sortable_time`], but empty for 0.
pub(crate) fn known_time(ms: u64) -> String {
    if ms == 0 { String::new() } else { sortable_time(ms) }
}

/// Parses the time in a field as milliseconds since 1970, and an empty text as 0.
pub(crate) fn parse_time(field: &'static str, text: &str) -> Result<u64, InvalidField> {
    if text.is_empty() {
        return Ok(0);
    }
    let invalid = InvalidField { field, expected: "a time in RFC 3339" };
    let time: Timestamp = text.parse().map_err(|_| invalid)?;
    u64::try_from(time.as_millisecond()).map_err(|_| invalid)
}

/// Parses the UUID in a field.
pub(crate) fn parse_id(field: &'static str, text: &str) -> Result<model::Uuid, InvalidField> {
    text.parse().map_err(|_| InvalidField { field, expected: "a UUID" })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_period_is_a_string_or_nanoseconds() {
        for (value, expected) in [
            (json!("1m30s"), Ok(90_000)),
            (json!(2e9), Ok(2_000)),
            (json!(null), Ok(0)),
            (json!("-1s"), Err("expected a duration that isn't negative")),
            (json!(u64::MAX), Err("number 18446744073709551615 is out of range")),
            (json!(true), Err("expected a duration such as 15s")),
        ] {
            let read = Period::deserialize(&value).map_err(|error| error.to_string());
            let expected = expected.map(Duration::from_millis).map(Period);
            assert_eq!(read, expected.map_err(str::to_owned), "{value}");
        }
    }

    #[test]
    fn no_fraction_becomes_a_limit_of_zero() {
        for (value, expected) in [
            (json!(0), Ok(0)),
            (json!(2.9), Ok(2)),
            (json!(u64::MAX), Ok(u64::MAX)),
            (json!(0.5), Err("expected 0, or at least 1")),
            (json!(-1), Err("number -1 is out of range")),
            (json!("1"), Err("expected a number")),
        ] {
            let read = Limit::deserialize(&value).map_err(|error| error.to_string());
            assert_eq!(read, expected.map(Limit).map_err(str::to_owned), "{value}");
        }
    }
}
