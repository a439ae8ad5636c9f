//! The bodies of the requests about backups.

use std::time::Duration;

use jiff::Timestamp;
use model::backup::{
    Change, Contents, Coverage, DestinationReport, Newest, Rehearsal, Report, Request, Reread,
    Role, Span, earlier,
};

use crate::json::{DecodeError, Reader};

/// The longest list. The servers' own limits are lower.
const LIST_MAX: usize = 256;

fn invalid(expected: &str) -> DecodeError {
    DecodeError::Value(format!("expected {expected}"))
}

fn string(reader: &mut Reader<'_>) -> Result<String, DecodeError> {
    Ok(reader.string()?.unwrap_or_default().into_owned())
}

fn list<T>(
    reader: &mut Reader<'_>,
    element: fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Option<Vec<T>>, DecodeError> {
    let mut all = Vec::new();
    let is_list = reader.list(|reader| {
        all.push(element(reader)?);
        if all.len() > LIST_MAX { Err(invalid("a shorter list")) } else { Ok(()) }
    })?;
    Ok(is_list.then_some(all))
}

fn duration(reader: &mut Reader<'_>) -> Result<Option<Duration>, DecodeError> {
    match reader.duration()? {
        Some(time) if time.0 < 0 => Err(invalid("a duration that isn't negative")),
        time => Ok(time.map(gocompat::GoDuration::to_std)),
    }
}

fn time_ms(reader: &mut Reader<'_>) -> Result<u64, DecodeError> {
    let time = string(reader)?.parse::<Timestamp>().ok();
    let time_ms = time.and_then(|it| u64::try_from(it.as_millisecond()).ok());
    time_ms.ok_or_else(|| invalid("a time in RFC 3339"))
}

/// An unknown field is an error, because a misspelled rule would silently keep its default.
pub(super) fn change(reader: &mut Reader<'_>) -> Result<Request, DecodeError> {
    let mut change = Change::default();
    reader.object(|reader, name| {
        let rules = &mut change.rules;
        match name {
            b"add" => change.add = list(reader, string)?.unwrap_or_default(),
            b"remove" => change.remove = list(reader, string)?.unwrap_or_default(),
            b"recipients" => change.recipients = list(reader, string)?,
            b"interval" => rules.interval = duration(reader)?,
            b"retain" => rules.retain = reader.limit()?,
            b"retainhourly" => rules.retain_hourly = reader.limit()?,
            b"retaindaily" => rules.retain_daily = reader.limit()?,
            b"retainweekly" => rules.retain_weekly = reader.limit()?,
            b"retainmonthly" => rules.retain_monthly = reader.limit()?,
            b"continuousretain" => rules.continuous_retain = duration(reader)?,
            _ => return Err(invalid("Add, Remove, Recipients, Interval, or a rule of retention")),
        }
        Ok(())
    })?;
    Ok(Request::Configure(change))
}

pub(super) fn report(reader: &mut Reader<'_>) -> Result<Request, DecodeError> {
    let mut report = Report::default();
    reader.object(|reader, name| {
        match name {
            b"instance" => report.instance = string(reader)?,
            b"role" => {
                report.role = match &*string(reader)? {
                    "standby" => Role::Standby,
                    "starting" => Role::Starting,
                    "saving" => Role::Saving,
                    _ => return Err(invalid("standby, starting or saving")),
                };
            }
            b"interval" => report.interval = duration(reader)?.unwrap_or_default(),
            b"flushinterval" => report.flush_interval = duration(reader)?.unwrap_or_default(),
            b"retired" => report.retired = list(reader, string)?.unwrap_or_default(),
            b"destinations" => report.destinations = list(reader, destination)?.unwrap_or_default(),
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    Ok(Request::Report(report))
}

fn destination(reader: &mut Reader<'_>) -> Result<DestinationReport, DecodeError> {
    let (mut part, mut snapshot, mut age) = (DestinationReport::default(), None, None);
    let (mut sentences, mut values) = (Vec::new(), Vec::new());
    reader.object(|reader, name| {
        match name {
            b"name" => part.name = earlier::location(&string(reader)?),
            b"store" => part.store = string(reader)?,
            b"snapshot" => snapshot = reader.string()?,
            b"snapshotage" => age = duration(reader)?,
            b"needsbase" => part.needs_base = reader.bool()?.unwrap_or_default(),
            b"auditedsync" => part.audit.sync = reader.u64()?.unwrap_or_default(),
            b"savedsync" => part.audit.snapshot = reader.u64()?.unwrap_or_default(),
            b"contested" => part.audit.is_contested = reader.bool()?.unwrap_or_default(),
            b"contents" => part.contents = Some(contents(reader)?),
            b"coverage" => part.coverage = Some(coverage(reader)?),
            b"alarms" => sentences = list(reader, string)?.unwrap_or_default(),
            // Those of a later release are shown by their sentences.
            b"alarmvalues" => values = serde_json::from_slice(reader.raw()?).unwrap_or_default(),
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    part.alarms = earlier::problems(values, sentences);
    part.newest = match snapshot.as_deref() {
        None => Newest::Unknown,
        Some("") => Newest::Absent,
        Some(id) => Newest::Snapshot {
            id: id.parse().map_err(|_| invalid("the id of a snapshot"))?,
            age: age.ok_or_else(|| invalid("SnapshotAge with Snapshot"))?,
        },
    };
    Ok(part)
}

fn contents(reader: &mut Reader<'_>) -> Result<Contents, DecodeError> {
    let mut contents = Contents::default();
    reader.object(|reader, name| {
        match name {
            b"size" => contents.size = reader.u64()?.unwrap_or_default(),
            b"index" => contents.index = reader.u64()?.unwrap_or_default(),
            b"counts" => {
                reader.object(|reader, kind| {
                    contents.counts.insert(
                        String::from_utf8_lossy(kind).into_owned(),
                        reader.u64()?.unwrap_or_default(),
                    );
                    if contents.counts.len() > LIST_MAX {
                        Err(invalid("fewer counts"))
                    } else {
                        Ok(())
                    }
                })?;
            }
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    Ok(contents)
}

fn coverage(reader: &mut Reader<'_>) -> Result<Coverage, DecodeError> {
    let mut coverage = Coverage::default();
    reader.object(|reader, name| {
        match name {
            b"snapshots" => coverage.snapshots = list(reader, string)?.unwrap_or_default(),
            b"spans" => coverage.spans = list(reader, span)?.unwrap_or_default(),
            b"loss" => coverage.loss = string(reader)?,
            b"reread" => coverage.reread = Some(reread(reader)?),
            b"partial" => coverage.is_partial = reader.bool()?.unwrap_or_default(),
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    Ok(coverage)
}

fn reread(reader: &mut Reader<'_>) -> Result<Reread, DecodeError> {
    let mut reread = Reread::default();
    reader.object(|reader, name| {
        match name {
            b"time" => reread.time_ms = time_ms(reader)?,
            b"objects" => reread.objects = reader.u64()?.unwrap_or_default(),
            b"unverified" => reread.unverified = reader.u64()?.unwrap_or_default(),
            b"damaged" => reread.damaged = reader.u64()?.unwrap_or_default(),
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    Ok(reread)
}

fn span(reader: &mut Reader<'_>) -> Result<Span, DecodeError> {
    let mut span = Span::default();
    reader.object(|reader, name| {
        match name {
            b"timeline" => {
                span.timeline = string(reader)?.parse().map_err(|_| invalid("a UUID"))?
            }
            b"firstindex" => span.first.index = reader.u64()?.unwrap_or_default(),
            b"firsttime" => span.first.time_ms = time_ms(reader)?,
            b"index" => span.last.index = reader.u64()?.unwrap_or_default(),
            b"time" => span.last.time_ms = time_ms(reader)?,
            b"contested" => span.is_contested = reader.bool()?.unwrap_or_default(),
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    Ok(span)
}

pub(super) fn rehearsal(reader: &mut Reader<'_>) -> Result<Request, DecodeError> {
    let mut rehearsal = Rehearsal::default();
    reader.object(|reader, name| {
        match name {
            b"store" => rehearsal.store = earlier::location(&string(reader)?),
            b"pointindex" => rehearsal.point_index = reader.u64()?.unwrap_or_default(),
            b"pointtime" => rehearsal.point_time_ms = time_ms(reader)?,
            b"failure" => rehearsal.failure = reader.string()?.map(String::from),
            b"wrongkey" => rehearsal.has_wrong_key = reader.bool()?.unwrap_or_default(),
            b"duration" => rehearsal.duration = duration(reader)?.unwrap_or_default(),
            _ => reader.skip()?,
        }
        Ok(())
    })?;
    if rehearsal.store == model::backup::StoreLocation::default() {
        return Err(invalid("a Store"));
    }
    Ok(Request::Rehearsal(rehearsal))
}
