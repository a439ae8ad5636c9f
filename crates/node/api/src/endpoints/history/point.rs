//! The text of a point in history. All routes and commands read it here.

use std::fmt::{self, Display};

use gocompat::GoDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::Offset;
use jiff::{Span, SpanRelativeTo};
use model::history::Point;

use crate::call::options::parse_u64;
use crate::endpoints::acl::time;

/// Why a text is no [`Point`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointError {
    /// It has none of the forms.
    Invalid,
    /// A time of day, or a word such as `yesterday`, has no date.
    NoDate,
    /// A date has no time of day.
    NoTimeOfDay,
    /// A time has no zone.
    NoZone,
    /// The zone is neither UTC nor an offset.
    UnknownZone,
}

impl Display for PointError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Invalid => {
                "expected an index, a time such as 2027-01-12T09:14:00Z, or an age such as 10m"
            }
            Self::NoDate => {
                "the date depends on the time zone; write it out, as in 2027-01-12 09:14 UTC, or use an age such as 1d"
            }
            Self::NoTimeOfDay => {
                "the date has no time of day and no time zone; add both, as in 2027-01-12 09:14 UTC"
            }
            Self::NoZone => "the time has no time zone; add Z or UTC, or an offset such as +01:00",
            Self::UnknownZone => {
                "the time zone is unknown or ambiguous; write Z or UTC, or an offset such as +01:00, after a time in 24 hours"
            }
        })
    }
}

impl std::error::Error for PointError {}

/// Parses an index, a time with its zone, an age, or `now` and `latest`, which are the age 0.
///
/// History has no future, so an age needs no minus.
/// An index may have the form in which commands print it: `index 5120 (2027-01-12T11:02:57.120Z)`.
///
/// # Errors
/// If the text is none of these, or could mean several points.
pub fn parse_point(text: &str) -> Result<Point, PointError> {
    let text = text.trim();
    if let Some(index) = index(text) {
        return Ok(Point::Index(index));
    }
    if ["now", "latest"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
        return Ok(Point::Age(0));
    }
    if let Some(duration) = text.strip_prefix('-').or_else(|| text.strip_suffix(" ago")) {
        return age_ms(duration).map(Point::Age).ok_or(PointError::Invalid);
    }
    if let Some(age) = age_ms(text) {
        return Ok(Point::Age(age));
    }
    if let Some(seconds) = text.strip_prefix('@') {
        let ms = parse_u64(seconds.as_bytes()).and_then(|it| it.checked_mul(1000));
        return ms.map(Point::Time).ok_or(PointError::Invalid);
    }
    time::parse(text).map_or_else(|| typed_time_ms(text), |(ms, _)| Ok(ms)).map(Point::Time)
}

fn index(text: &str) -> Option<u64> {
    let text = text.strip_prefix("index ").unwrap_or(text);
    let with_time = text.split_once(" (").filter(|(_, time)| time.ends_with(')'));
    parse_u64(with_time.map_or(text, |(index, _)| index).as_bytes())
}

/// Parses a duration without a sign: one of Go, or one such as `1d12h` and `2 weeks`. A day has 24 hours.
fn age_ms(text: &str) -> Option<u64> {
    if let Ok(age) = GoDuration::parse(&format!("-{text}")) {
        return Some(age.0.unsigned_abs() / 1_000_000);
    }
    // `09:14:00` is a time of day.
    if !text.starts_with(|it: char| it.is_ascii_digit()) || text.contains(':') {
        return None;
    }
    let age = text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    u64::try_from(age.as_millis()).ok()
}

/// Parses a time that is not in RFC 3339. One before 1970 becomes 0.
fn typed_time_ms(text: &str) -> Result<u64, PointError> {
    let (local, zone) = output_of_date(text).map_or_else(|| date_and_time(text), Ok)?;
    let time = offset(zone)?.to_timestamp(local).map_err(|_| PointError::Invalid)?;
    Ok(u64::try_from(time.as_millisecond()).unwrap_or(0))
}

/// Splits `Tue Jan 12 09:14:00 UTC 2027` into the local time and its zone.
fn output_of_date(text: &str) -> Option<(DateTime, &str)> {
    let words = Vec::from_iter(text.split_whitespace().take(7));
    let [weekday, month, day, time, zone, year] = words[..] else { return None };
    let local = format!("{weekday} {month} {day} {time} {year}");
    Some((DateTime::strptime("%a %b %d %H:%M:%S %Y", local).ok()?, zone))
}

/// Splits `2027-01-12 9:14 UTC` into the local time and its zone.
fn date_and_time(text: &str) -> Result<(DateTime, &str), PointError> {
    let Some((date, rest)) = date(text) else {
        let lower = text.to_ascii_lowercase();
        let is_relative = ["today", "yesterday"].iter().any(|word| lower.starts_with(word));
        if is_relative || time_of_day(text).is_some() {
            return Err(PointError::NoDate);
        }
        return Err(PointError::Invalid);
    };
    let rest = rest.trim_start_matches(['T', 't', ',', ' ']);
    if !rest.starts_with(|first: char| first.is_ascii_digit()) {
        return Err(PointError::NoTimeOfDay);
    }
    let (time, zone) = time_of_day(rest).ok_or(PointError::Invalid)?;
    Ok((date.to_datetime(time), zone.trim_start()))
}

/// Parses the beginning of a text in the first format that fits, and returns the rest too.
fn parse_start<'a>(formats: &[&str], text: &'a str) -> Option<(BrokenDownTime, &'a str)> {
    let (parts, length) =
        formats.iter().find_map(|format| BrokenDownTime::parse_prefix(format, text).ok())?;
    Some((parts, text.get(length..)?))
}

/// Parses the date with which a text begins. The agent's log has slashes in its dates.
fn date(text: &str) -> Option<(Date, &str)> {
    let (parts, rest) = parse_start(&["%Y-%m-%d", "%Y/%m/%d"], text)?;
    let date = parts.to_date().ok()?;
    // `%Y` takes fewer digits too, but 12/01/27 is not in the year 12.
    (date.year() >= 1000).then_some((date, rest))
}

/// Parses the time of day with which a text begins.
fn time_of_day(text: &str) -> Option<(Time, &str)> {
    let (parts, rest) = parse_start(&["%H:%M:%S,%f", "%H:%M:%S%.f", "%H:%M"], text)?;
    Some((parts.to_time().ok()?, rest))
}

/// Parses `Z`, `UTC`, `+01:00`, `+0100`, `UTC+1`, and Go's `+0100 CET`. Abbreviations alone name several zones.
fn offset(zone: &str) -> Result<Offset, PointError> {
    let zone = zone.to_ascii_uppercase();
    if zone.is_empty() {
        return Err(PointError::NoZone);
    }
    if ["Z", "UTC", "GMT"].contains(&zone.as_str()) {
        return Ok(Offset::UTC);
    }
    let (number, name) = zone.split_once(' ').unwrap_or((&zone, ""));
    if ["AM", "PM"].contains(&name) || !name.bytes().all(|byte| byte.is_ascii_uppercase()) {
        return Err(PointError::UnknownZone);
    }
    let number =
        number.strip_prefix("UTC").or_else(|| number.strip_prefix("GMT")).unwrap_or(number);
    match numeric_offset(number) {
        // jiff takes offsets of up to 26 hours.
        Some(offset) if offset.seconds().abs() < 24 * 3600 => Ok(offset),
        _ => Err(PointError::UnknownZone),
    }
}

fn numeric_offset(text: &str) -> Option<Offset> {
    if let Some((parts, "")) = parse_start(&["%z", "%:::z"], text) {
        return parts.offset();
    }
    // jiff requires two digits for the hours.
    let (sign, digits) = text.split_at_checked(1)?;
    BrokenDownTime::parse("%:::z", format!("{sign}0{digits}")).ok()?.offset()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_is_an_index_a_time_or_an_age() {
        const NEW_YEAR: Point = Point::Time(1_893_456_000_000);
        const DAY_MS: u64 = 86_400_000;
        for (text, expected) in [
            ("0", Point::Index(0)),
            ("4711", Point::Index(4711)),
            ("4711 (2030-01-01T00:00:00.120Z)", Point::Index(4711)),
            ("index 4711 (2030-01-01T00:00:00Z)", Point::Index(4711)),
            ("2030-01-01T00:00:00Z", NEW_YEAR),
            ("2030-01-01T02:00:00.1209+02:00", Point::Time(1_893_456_000_120)),
            ("2030-01-01 00:00Z", NEW_YEAR),
            (" 2030-01-01 0:00 utc\n", NEW_YEAR),
            ("2030/01/01 01:00:00 +0100", NEW_YEAR),
            ("2030-01-01 01:00:00.000 +0100 CET", NEW_YEAR),
            ("2029-12-31 20:30 -03:30", NEW_YEAR),
            ("2030-01-01 02:00 UTC+2", NEW_YEAR),
            ("2030-01-01 05:30 GMT+5:30", NEW_YEAR),
            ("2030-01-01, 02:00 +02", NEW_YEAR),
            ("2030-01-01 00:00:00,120 UTC", Point::Time(1_893_456_000_120)),
            ("Tue Jan  1 00:00:00 UTC 2030", NEW_YEAR),
            ("@1893456000", NEW_YEAR),
            ("now", Point::Age(0)),
            ("latest", Point::Age(0)),
            ("10m", Point::Age(600_000)),
            ("7d", Point::Age(7 * DAY_MS)),
            ("-10m", Point::Age(600_000)),
            ("-1h0.5s", Point::Age(3_600_500)),
            ("-1d", Point::Age(DAY_MS)),
            ("-1d12h", Point::Age(DAY_MS * 3 / 2)),
            ("-2w", Point::Age(14 * DAY_MS)),
            ("10 minutes ago", Point::Age(600_000)),
        ] {
            assert_eq!(parse_point(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn the_error_names_what_is_ambiguous() {
        let too_large = "9".repeat(20);
        let invalid = ["", "-", "-5", "+5", "--5m", "-1mo", "-1d ago", "2030-02-30 00:00Z", "é"];
        for (texts, expected) in [
            (&invalid[..], PointError::Invalid),
            (
                &[too_large.as_str(), "2030-01-01 25:00Z", "12/01/27 09:14Z", "@x"],
                PointError::Invalid,
            ),
            (&["09:14", "9:14:00 UTC", "yesterday", "Today 09:14"], PointError::NoDate),
            (&["2030-01-01", "2030-01-01 UTC"], PointError::NoTimeOfDay),
            (&["2030-01-01T00:00:00", "2030/01/01 00:00"], PointError::NoZone),
            (&["2030-01-01 00:00 CST", "2030-01-01 9:14 PM UTC"], PointError::UnknownZone),
            (&["2030-01-01 00:00 +100", "2030-01-01 9:14 +01 PM"], PointError::UnknownZone),
            (&["2030-01-01 00:00 +25", "Tue Jan 1 00:00:00 IST 2030"], PointError::UnknownZone),
        ] {
            for text in texts {
                assert_eq!(parse_point(text), Err(expected), "{text}");
            }
        }
    }
}
