//! The bodies of a purge and of the settings. An unknown field is an error, because a misspelled one would do something
//! else than the client asks for.

use model::history::{Configure, Kind, Purge};

use super::parameters::expected_kinds;
use crate::json::{DecodeError, Reader};

/// Decodes `{"Kind":"kv","Name":"db/password"}`, or `Prefix` in place of `Name`.
pub(super) fn read_purge(reader: &mut Reader<'_>) -> Result<Purge, DecodeError> {
    let (mut kind, mut name, mut prefix) = (Kind::Kv, None, None);
    reader.object(|reader, field| {
        match field {
            b"kind" => kind = read_kind(reader)?.unwrap_or(kind),
            b"name" => name = reader.text()?,
            b"prefix" => prefix = reader.text()?,
            _ => return Err(invalid("expected Kind, Name or Prefix")),
        }
        Ok(())
    })?;
    let (name, is_prefix) = match (name, prefix) {
        (Some(name), None) => (name, false),
        (None, Some(prefix)) => (prefix, true),
        _ => return Err(invalid("expected either Name or Prefix")),
    };
    Ok(Purge { index: 0, kind, name, is_prefix })
}

fn read_kind(reader: &mut Reader<'_>) -> Result<Option<Kind>, DecodeError> {
    match reader.string()?.map(|name| Kind::from_name(&name)) {
        Some(None) => Err(invalid(expected_kinds())),
        kind => Ok(kind.flatten()),
    }
}

/// Decodes `Enabled`, `ExcludePrefixes` and `NewTimeline`. What is missing or `null` stays as it is.
pub(super) fn read_config(reader: &mut Reader<'_>) -> Result<Configure, DecodeError> {
    const EXPECTED: &str = "expected Enabled, ExcludePrefixes or NewTimeline";
    let mut change = Configure::default();
    reader.object(|reader, field| {
        match field {
            b"enabled" => change.enabled = reader.bool()?,
            b"excludeprefixes" => change.exclude_prefixes = reader.texts()?,
            b"newtimeline" => change.new_timeline = reader.bool()?.unwrap_or(false),
            _ => return Err(invalid(EXPECTED)),
        }
        Ok(())
    })?;
    if change == Configure::default() { Err(invalid(EXPECTED)) } else { Ok(change) }
}

fn invalid(text: impl Into<String>) -> DecodeError {
    DecodeError::Value(text.into())
}
