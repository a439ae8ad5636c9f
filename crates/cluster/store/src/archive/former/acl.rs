//! Records of legacy ACL tokens (type 4).
//!
//! A stored accessor is an additional field, which the original ignores.

use model::{AclToken, Uuid};
use wire::msgpack::{Decoder, Encoder};

use super::acl_fields::id;
use super::fields::{put_uuid, text};
use super::invalid_record::{InvalidRecord, RowError};

/// The fields, in the order of the original's declaration.
const FIELDS: [&str; 7] =
    ["ID", "Name", "Type", "Rules", "CreateIndex", "ModifyIndex", "AccessorID"];

pub(super) fn encode(out: &mut Vec<u8>, token: &AclToken) {
    let mut out = Encoder::new(out);
    out.map_len(6 + usize::from(token.details.is_some()));
    if let Some(details) = &token.details {
        put_uuid(out.raw(b"AccessorID"), Some(details.accessor));
    }
    out.raw(b"CreateIndex").uint(token.create_index);
    out.raw(b"ID").raw(&token.id);
    out.raw(b"ModifyIndex").uint(token.modify_index);
    out.raw(b"Name").raw(&token.name);
    out.raw(b"Rules").raw(&token.rules);
    out.raw(b"Type").raw(token.kind.name());
}

pub(super) fn decode(bytes: &[u8]) -> Result<AclToken, InvalidRecord> {
    let (mut token, mut accessor) = (AclToken::default(), Uuid::nil());
    let mut decoder = Decoder::new(bytes);
    decoder.fields(&FIELDS, |value, field| {
        match field {
            0 => token.id = text(value)?,
            1 => token.name = text(value)?,
            2 => token.kind = text(value)?.into(),
            3 => token.rules = text(value)?,
            4 => token.create_index = value.uint()?,
            5 => token.modify_index = value.uint()?,
            _ => accessor = id(value)?,
        }
        Ok::<_, InvalidRecord>(())
    })?;
    decoder.finish()?;
    if token.id.is_empty() {
        return Err(InvalidRecord::Row { step: "failed restoring acl", fault: RowError::NoKey });
    }
    Ok(if accessor.is_nil() { token } else { token.with_accessor(accessor) })
}
