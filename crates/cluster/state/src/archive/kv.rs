//! Records of keys (type 2), and of tombstones (type 5), which have the same format.
//!
//! They have no table in `hashicorp`: most records are keys, and this decoder borrows key and value.

use model::{Index, KvParts, Uuid};
use wire::msgpack::{Decoder, Encoder};

use super::invalid_record::{InvalidRecord, RowError, reference_uuid};

/// The fields, in the order of Consul 0.7.1's declaration.
const FIELDS: [&str; 7] =
    ["LockIndex", "Key", "Flags", "Value", "Session", "CreateIndex", "ModifyIndex"];

/// The length of a session's id as text.
const UUID_LEN: usize = 36;

pub(super) fn encode(out: &mut Vec<u8>, entry: &KvParts<'_>) {
    let mut out = Encoder::new(out);
    out.map_len(7);
    out.raw(b"CreateIndex").uint(entry.create_index);
    out.raw(b"Flags").uint(entry.flags);
    out.raw(b"Key").raw(entry.key);
    out.raw(b"LockIndex").uint(entry.lock_index);
    out.raw(b"ModifyIndex").uint(entry.modify_index);
    out.raw(b"Session");
    match entry.session {
        None => out.raw(b""),
        Some(id) => out.raw(id.hyphenated().encode_lower(&mut Uuid::encode_buffer()).as_bytes()),
    };
    out.raw(b"Value");
    if entry.value.is_empty() {
        out.nil();
    } else {
        out.raw(entry.value);
    }
}

/// Returns the number of bytes that [`encode`] writes.
pub(super) fn size(entry: &KvParts<'_>) -> usize {
    let uint = |value: u64| match value {
        0..=0x7f => 1,
        0x80..=0xff => 2,
        0x100..=0xffff => 3,
        0x1_0000..=0xffff_ffff => 5,
        _ => 9,
    };
    let raw = |len: usize| match len {
        0..=31 => 1 + len,
        32..=0xffff => 3 + len,
        _ => 5 + len,
    };
    let numbers = [entry.create_index, entry.flags, entry.lock_index, entry.modify_index].map(uint);
    let session = entry.session.map_or(0, |_| UUID_LEN);
    let texts = [entry.key.len(), session, entry.value.len()].map(raw);
    1 + FIELDS.map(|it| raw(it.len())).iter().chain(&numbers).chain(&texts).sum::<usize>()
}

pub(super) fn encode_tombstone(out: &mut Vec<u8>, key: &[u8], index: Index) {
    encode(out, &KvParts { key, modify_index: index, ..KvParts::default() });
}

/// Returns whether a record has as many fields as [`encode`] writes.
pub(super) fn has_no_further_field(bytes: &[u8]) -> bool {
    matches!(Decoder::new(bytes).map(), Ok(Some(fields)) if fields as usize == FIELDS.len())
}

pub(super) fn decode(bytes: &[u8]) -> Result<KvParts<'_>, InvalidRecord> {
    decode_as(bytes, "failed inserting kvs entry")
}

/// Decodes the deleted key and the index of its deletion.
pub(super) fn decode_tombstone(bytes: &[u8]) -> Result<(&[u8], Index), InvalidRecord> {
    let entry = decode_as(bytes, "failed restoring tombstone")?;
    Ok((entry.key, entry.modify_index))
}

fn decode_as<'a>(bytes: &'a [u8], step: &'static str) -> Result<KvParts<'a>, InvalidRecord> {
    let (mut entry, session) = match fields_in_order(bytes) {
        Some(fields) => fields,
        None => any_fields(bytes)?,
    };
    let refuse = |fault| InvalidRecord::Row { step, fault };
    if entry.key.is_empty() {
        return Err(refuse(RowError::NoKey));
    }
    entry.session = reference_uuid("session", session).map_err(refuse)?;
    Ok(entry)
}

/// Like [`any_fields`], for a valid record in the order of [`encode`], which needs no search for names.
fn fields_in_order(bytes: &[u8]) -> Option<(KvParts<'_>, &[u8])> {
    #[inline]
    fn field<'d, 'a>(decoder: &'d mut Decoder<'a>, name: &str) -> Option<&'d mut Decoder<'a>> {
        if decoder.accept_short_string(name) { Some(decoder) } else { None }
    }

    let mut decoder = Decoder::new(bytes);
    if decoder.map().ok()?? as usize != FIELDS.len() {
        return None;
    }
    let create_index = field(&mut decoder, "CreateIndex")?.uint().ok()?;
    let flags = field(&mut decoder, "Flags")?.uint().ok()?;
    let key = field(&mut decoder, "Key")?.raw().ok()?;
    let lock_index = field(&mut decoder, "LockIndex")?.uint().ok()?;
    let modify_index = field(&mut decoder, "ModifyIndex")?.uint().ok()?;
    let session = field(&mut decoder, "Session")?.raw().ok()?;
    let value = field(&mut decoder, "Value")?.bytes().ok()?;
    decoder.finish().ok()?;
    let entry =
        KvParts { key, value, flags, lock_index, session: None, create_index, modify_index };
    Some((entry, session))
}

/// Returns the entry without its session, and the text of the session's id.
fn any_fields(bytes: &[u8]) -> Result<(KvParts<'_>, &[u8]), InvalidRecord> {
    let mut entry = KvParts::default();
    let mut session: &[u8] = b"";
    let mut decoder = Decoder::new(bytes);
    decoder.fields(&FIELDS, |value, field| {
        match field {
            0 => entry.lock_index = value.uint()?,
            1 => entry.key = value.raw()?,
            2 => entry.flags = value.uint()?,
            3 => entry.value = value.bytes()?,
            4 => session = value.raw()?,
            5 => entry.create_index = value.uint()?,
            _ => entry.modify_index = value.uint()?,
        }
        Ok::<_, InvalidRecord>(())
    })?;
    decoder.finish()?;
    Ok((entry, session))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_decoder_for_our_order_agrees_with_the_general_one() {
        let entry = KvParts {
            key: b"key",
            value: b"value",
            flags: 1,
            lock_index: 2,
            session: Some(Uuid::max()),
            create_index: 300,
            modify_index: 70_000,
        };
        let mut record = Vec::new();
        encode(&mut record, &entry);
        assert!(fields_in_order(&record).is_some());
        assert_eq!(decode(&record).ok(), Some(entry));
        for at in 0..record.len() {
            for byte in 0..=u8::MAX {
                let mut changed = record.clone();
                changed[at] = byte;
                if let Some(fields) = fields_in_order(&changed) {
                    assert_eq!(any_fields(&changed).ok(), Some(fields), "{byte} at {at}");
                }
            }
        }
    }

    #[test]
    fn the_size_is_that_of_the_encoding() {
        let bytes = vec![b'k'; 0x1_0001];
        let numbers = (0..64).flat_map(|bit| [(1_u64 << bit) - 1, 1 << bit]);
        for (number, len) in numbers.zip([0, 1, 31, 32, 0xffff, 0x1_0000, 7].into_iter().cycle()) {
            let (key, value) = (&bytes[..=len], &bytes[..len]);
            let session = (len < 32).then(Uuid::max);
            let entry = KvParts { key, value, session, flags: number, ..KvParts::default() };
            let mut out = Vec::new();
            encode(&mut out, &entry);
            assert_eq!(size(&entry), out.len());
        }
    }
}
