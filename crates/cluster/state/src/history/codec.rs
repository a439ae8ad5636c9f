//! The encoding of records in exports and backups: a length of four bytes, little-endian, and the record in format 2.
//!
//! A field that this release lacks is an error, since a state that is built without it would be wrong.

use model::KvEntry;
use model::history::{Image, Record, RowChange};
use protocol::Format;
use serde::Serialize;
use wire::compact;

/// The estimated size of a change without its name and images, in bytes.
const CHANGE_OVERHEAD: usize = 48;

/// The estimated size of a key's image without key and value, in bytes.
const ENTRY_OVERHEAD: usize = 64;

/// Why bytes are no records.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end within a record.
    #[error("truncated record")]
    Truncated,
    /// The bytes are damaged, or a newer release wrote them.
    #[error("invalid record: {0}")]
    Invalid(#[from] compact::DecodeError),
    /// The record's numbers or kinds contradict each other.
    #[error("inconsistent record at index {0}")]
    Inconsistent(model::Index),
}

fn append(value: &impl Serialize, out: &mut Vec<u8>) {
    Format::Two.append(out, value).expect("checkpoints can encode every row");
}

/// Appends a record, or a part of one.
///
/// # Panics
/// If it exceeds 4 GiB; [`parts`] splits a large one.
pub fn encode(record: &Record, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    append(record, out);
    let len = u32::try_from(out.len() - start - 4).expect("large records are encoded in parts");
    out[start..start + 4].copy_from_slice(&len.to_le_bytes());
}

/// Decodes the records that [`encode`] has appended. It ends after the first error.
pub fn decode(mut bytes: &[u8]) -> impl Iterator<Item = Result<Record, DecodeError>> {
    std::iter::from_fn(move || {
        let all = std::mem::take(&mut bytes);
        (!all.is_empty()).then(|| {
            let (len, rest) = all.split_first_chunk().ok_or(DecodeError::Truncated)?;
            let len = u32::from_le_bytes(*len) as usize;
            let (encoded, rest) = rest.split_at_checked(len).ok_or(DecodeError::Truncated)?;
            let record: Record = compact::from_slice(encoded)?;
            if !is_consistent(&record) {
                return Err(DecodeError::Inconsistent(record.index));
            }
            bytes = rest;
            Ok(record)
        })
    })
}

fn is_consistent(record: &Record) -> bool {
    let has_own_kind = |change: &RowChange| images(change).all(|it| it.kind() == change.kind);
    record.previous.index < record.index
        && !record.changes.is_empty()
        && record.end() <= record.total
        && record.changes.iter().all(has_own_kind)
}

fn images(change: &RowChange) -> impl Iterator<Item = &Image> {
    change.before.image().into_iter().chain(change.after.image())
}

/// Appends an image, without a length.
pub fn encode_image(image: &Image, out: &mut Vec<u8>) {
    append(image, out);
}

/// Decodes exactly one image.
///
/// # Errors
/// If the bytes are no image.
pub fn decode_image(bytes: &[u8]) -> Result<Image, DecodeError> {
    Ok(compact::from_slice(bytes)?)
}

/// Returns about the size of an encoded change, in bytes. It takes constant time for keys.
pub fn weight(change: &RowChange) -> usize {
    let of_image = |image: &Image| {
        if let Image::Kv(entry) = image {
            return entry_weight(entry);
        }
        let mut encoded = Vec::with_capacity(512);
        encode_image(image, &mut encoded);
        encoded.len()
    };
    CHANGE_OVERHEAD + change.name.len() + images(change).map(of_image).sum::<usize>()
}

/// Returns the [`weight`] of the change between two versions of a key.
pub(super) fn key_weight(before: Option<&KvEntry>, after: Option<&KvEntry>) -> usize {
    let name_len = before.or(after).map_or(0, |entry| entry.key().len());
    CHANGE_OVERHEAD + name_len + before.map_or(0, entry_weight) + after.map_or(0, entry_weight)
}

fn entry_weight(entry: &KvEntry) -> usize {
    ENTRY_OVERHEAD + entry.key().len() + entry.value().len()
}

/// Splits a record into parts of about `max_bytes`. Each has at least one change.
pub fn parts(record: &Record, max_bytes: usize) -> impl Iterator<Item = Record> {
    let (mut rest, mut offset) = (&record.changes[..], record.offset);
    std::iter::from_fn(move || {
        let mut size = 0;
        let fitting = rest.iter().take_while(|change| {
            size += weight(change);
            size <= max_bytes
        });
        let (changes, later) = rest.split_at_checked(fitting.count().max(1))?;
        let part = record.part(offset, changes.to_vec());
        (rest, offset) = (later, part.end());
        Some(part)
    })
}
