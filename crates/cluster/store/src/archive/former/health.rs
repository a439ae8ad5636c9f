//! Checks, which are part of a node's record.

use model::{CRITICAL, Check, Text};
use wire::msgpack::{Decoder, Encoder};

use super::catalog_details::{definition, put_definition};
use super::fields::text;
use super::invalid_record::{InvalidRecord, RowError};

/// The fields, in the order of the original's declaration, then those of newer releases.
const FIELDS: [&str; 12] = [
    "Node",
    "CheckID",
    "Name",
    "Status",
    "Notes",
    "Output",
    "ServiceID",
    "ServiceName",
    "CreateIndex",
    "ModifyIndex",
    "Type",
    "Definition",
];

/// The error of a check without an id.
pub(super) const NO_CHECK: InvalidRecord =
    InvalidRecord::Row { step: "failed inserting check", fault: RowError::NoKey };

pub(super) fn put_check(out: &mut Encoder<'_>, check: &Check) {
    let (has_kind, has_definition) =
        (!check.kind().name().is_empty(), !check.definition().is_empty());
    out.map_len(10 + usize::from(has_kind) + usize::from(has_definition));
    out.raw(b"CheckID").raw(&check.check_id);
    out.raw(b"CreateIndex").uint(check.create_index);
    if has_definition {
        put_definition(out.raw(b"Definition"), check.definition());
    }
    out.raw(b"ModifyIndex").uint(check.modify_index);
    out.raw(b"Name").raw(&check.name);
    out.raw(b"Node").raw(&check.node);
    out.raw(b"Notes").raw(&check.notes);
    out.raw(b"Output").raw(&check.output);
    out.raw(b"ServiceID").raw(&check.service_id);
    out.raw(b"ServiceName").raw(&check.service_name);
    out.raw(b"Status").raw(&check.status);
    if has_kind {
        out.raw(b"Type").raw(check.kind().name());
    }
}

pub(super) fn decode_check(value: &mut Decoder<'_>) -> Result<Option<Check>, InvalidRecord> {
    let mut check = Check::default();
    let present = value.fields(&FIELDS, |value, field| {
        match field {
            0 => check.node = text(value)?,
            1 => check.check_id = text(value)?,
            2 => check.name = text(value)?,
            3 => check.status = text(value)?,
            4 => check.notes = text(value)?,
            5 => check.output = text(value)?,
            6 => check.service_id = text(value)?,
            7 => check.service_name = text(value)?,
            8 => check.create_index = value.uint()?,
            9 => check.modify_index = value.uint()?,
            10 => check.set_kind(text(value)?.into()),
            _ => check.set_definition(definition(value)?),
        }
        Ok::<_, InvalidRecord>(())
    })?;
    if !present {
        return Ok(None);
    }
    if check.check_id.is_empty() {
        return Err(NO_CHECK);
    }
    if check.status.is_empty() {
        check.status = Text::from(CRITICAL);
    }
    Ok(Some(check))
}
