//! Field types that several records share: strings, lists, maps and ids.

use std::collections::BTreeMap;

use model::{Text, TextMap, Uuid};
use wire::msgpack::{Decoder, Encoder};

use super::invalid_record::InvalidRecord;

const ITEMS_MAX: u32 = 65_536;

pub(super) fn text(value: &mut Decoder<'_>) -> Result<Text, InvalidRecord> {
    Ok(Text::from(value.raw()?))
}

/// Decodes a list, which may be nil. `what` is its name in errors.
pub(super) fn list<T>(
    value: &mut Decoder<'_>,
    what: &'static str,
    mut item: impl FnMut(&mut Decoder<'_>) -> Result<T, InvalidRecord>,
) -> Result<Option<Vec<T>>, InvalidRecord> {
    let Some(len) = value.array()? else {
        return Ok(None);
    };
    if len > ITEMS_MAX {
        return Err(InvalidRecord::TooMany(what));
    }
    // Don't preallocate: the length is unverified input.
    let mut items = Vec::new();
    for _ in 0..len {
        items.push(item(value)?);
    }
    Ok(Some(items))
}

pub(super) fn texts(
    value: &mut Decoder<'_>,
    what: &'static str,
) -> Result<Option<Vec<Text>>, InvalidRecord> {
    list(value, what, text)
}

pub(super) fn pairs(
    value: &mut Decoder<'_>,
    what: &'static str,
) -> Result<Option<TextMap>, InvalidRecord> {
    map(value, what, text)
}

/// Decodes a map with string keys, which may be nil.
pub(super) fn map<T>(
    value: &mut Decoder<'_>,
    what: &'static str,
    mut item: impl FnMut(&mut Decoder<'_>) -> Result<T, InvalidRecord>,
) -> Result<Option<BTreeMap<Text, T>>, InvalidRecord> {
    let Some(len) = value.map()? else {
        return Ok(None);
    };
    if len > ITEMS_MAX {
        return Err(InvalidRecord::TooMany(what));
    }
    let mut pairs = BTreeMap::new();
    for _ in 0..len {
        let name = text(value)?;
        pairs.insert(name, item(value)?);
    }
    Ok(Some(pairs))
}

pub(super) fn put_texts(out: &mut Encoder<'_>, texts: Option<&[Text]>) {
    let Some(texts) = texts else {
        out.nil();
        return;
    };
    out.array_len(texts.len());
    for text in texts {
        out.raw(text);
    }
}

/// Encodes a map, sorted by name. The original's order is random.
pub(super) fn put_pairs(out: &mut Encoder<'_>, pairs: Option<&TextMap>) {
    let Some(pairs) = pairs else {
        out.nil();
        return;
    };
    out.map_len(pairs.len());
    for (name, value) in pairs {
        out.raw(name).raw(value);
    }
}

/// Encodes a UUID as 36 characters, or as an empty string if there is none.
pub(super) fn put_uuid(out: &mut Encoder<'_>, id: Option<Uuid>) {
    match id {
        None => out.raw(b""),
        Some(id) => out.raw(id.hyphenated().encode_lower(&mut Uuid::encode_buffer()).as_bytes()),
    };
}
