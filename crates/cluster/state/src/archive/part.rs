//! Selecting and converting the records of a restore.

use model::{KvParts, RestorePart, Section};

use super::invalid_record::{InvalidRecord, RowError};
use super::kind::RecordKind;
use super::{catalog, kv, query};

/// Returns the section of a record type. Tombstones belong to none: a partial restore creates its own, and those of the
/// snapshot don't apply to the current state. Nor do the records of replicated keys and of the authority.
pub(super) fn section(kind: RecordKind) -> Option<Section> {
    match kind {
        RecordKind::Register | RecordKind::Coordinates => Some(Section::Catalog),
        RecordKind::Session => Some(Section::Sessions),
        RecordKind::Acl
        | RecordKind::AclToken
        | RecordKind::AclPolicy
        | RecordKind::AclRole
        | RecordKind::AuthMethod
        | RecordKind::BindingRule => Some(Section::Acl),
        RecordKind::Kvs => Some(Section::Kv),
        RecordKind::Query => Some(Section::Queries),
        RecordKind::Tombstone | RecordKind::ReplicatedKey | RecordKind::Trust => None,
    }
}

/// Returns whether the restore of a part reads the records of a type.
fn is_needed(part: &RestorePart, kind: RecordKind) -> bool {
    // A session says whether its keys end with it, also if it isn't restored itself.
    let has_locked_keys = part.includes(Section::Kv) && part.into_prefix().is_none();
    (kind == RecordKind::Session && has_locked_keys)
        || section(kind).is_some_and(|section| part.includes(section))
}

/// Returns the object for a chunk, with a changed key prefix if the part has one; `None` if the part doesn't include it.
///
/// A changed object is encoded into `room`.
pub(super) fn convert_record<'r>(
    part: Option<&RestorePart>,
    kind: RecordKind,
    object: &'r [u8],
    room: &'r mut Vec<u8>,
) -> Result<Option<&'r [u8]>, InvalidRecord> {
    if part.is_some_and(|part| !is_needed(part, kind)) {
        return Ok(None);
    }
    if kind == RecordKind::Register {
        return catalog::to_chunk(object, room).map(Some);
    }
    if kind == RecordKind::Query {
        return query::to_chunk(object, room).map(Some);
    }
    let Some(part) = part.filter(|part| kind == RecordKind::Kvs && !part.prefixes().is_empty())
    else {
        return Ok(Some(object));
    };
    let entry = kv::decode(object)?;
    if !part.includes_key(entry.key) {
        return Ok(None);
    }
    let (Some(into), [prefix]) = (part.into_prefix(), part.prefixes()) else {
        return Ok(Some(object));
    };
    let rest = entry.key.get(prefix.len()..).unwrap_or_default();
    let key = [into, rest].concat();
    if key.is_empty() {
        return Err(InvalidRecord::Row {
            step: "failed inserting kvs entry",
            fault: RowError::NoKey,
        });
    }
    room.clear();
    // The lock belongs to the original key.
    let moved = KvParts { key: &key, session: None, ..entry };
    kv::encode(room, &moved);
    Ok(Some(room))
}
