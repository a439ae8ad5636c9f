//! The bodies of a purge and of the settings.

use bodies::history::HistoryConfig;
use model::Text;
use model::history::{Configure, Kind, Purge};

use super::parameters::expected_kinds;
use crate::json::{DecodeError, Reader, deserialize};

/// Decodes `{"Kind":"kv","Name":"db/password"}`, or `Prefix` in place of `Name`.
pub(super) fn read_purge(reader: &mut Reader<'_>) -> Result<Purge, DecodeError> {
    let body: bodies::history::Purge = deserialize(reader)?;
    let kind = match body.kind {
        None => Kind::Kv,
        Some(name) => {
            Kind::from_name(&name).ok_or_else(|| invalid(expected_kinds()).in_field("Kind"))?
        }
    };
    let (name, is_prefix) = match (body.name, body.prefix) {
        (Some(name), None) => (name, false),
        (None, Some(prefix)) => (prefix, true),
        _ => return Err(invalid("expected either Name or Prefix")),
    };
    Ok(Purge { index: 0, kind, name: name.into(), is_prefix })
}

/// Decodes a change of the settings, which must name one.
pub(super) fn read_config(reader: &mut Reader<'_>) -> Result<Configure, DecodeError> {
    let body: HistoryConfig = deserialize(reader)?;
    if body == HistoryConfig::default() {
        return Err(invalid("expected Enabled, ExcludePrefixes or NewTimeline"));
    }
    let texts = |prefixes: Vec<String>| prefixes.into_iter().map(Text::from).collect();
    Ok(Configure {
        enabled: body.enabled,
        exclude_prefixes: body.exclude_prefixes.map(texts),
        new_timeline: body.new_timeline,
        ..Configure::default()
    })
}

fn invalid(text: impl Into<String>) -> DecodeError {
    DecodeError::Value(text.into())
}
