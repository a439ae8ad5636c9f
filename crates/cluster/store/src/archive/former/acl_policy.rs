//! Records of ACL policies (type 19) and roles (type 23).

use model::{AclPolicy, AclRole, Index, Text, Uuid};
use wire::msgpack::{Decoder, Encoder};

use super::acl_fields::{
    PRIVILEGES_FIELDS, datacenters, id, invalid, object, privileges_field, put_datacenters,
    put_hash, put_privileges,
};
use super::fields::{put_uuid, text};
use super::invalid_record::{InvalidRecord, RowError};
use super::validator::INDEX_MAX;

/// The fields that both records have.
#[derive(Default)]
struct Head {
    id: Uuid,
    name: Text,
    description: Text,
    create_index: Index,
    modify_index: Index,
}

impl Head {
    /// Decodes a record, and passes its other fields to `other`.
    fn decode(
        bytes: &[u8],
        mut other: impl FnMut(&[u8], &mut Decoder<'_>) -> Result<(), InvalidRecord>,
    ) -> Result<Self, InvalidRecord> {
        let mut decoder = Decoder::new(bytes);
        let head = object(&mut decoder, |head: &mut Self, name, value| {
            match name {
                b"ID" => head.id = id(value)?,
                b"Name" => head.name = text(value)?,
                b"Description" => head.description = text(value)?,
                b"CreateIndex" => head.create_index = value.uint()?,
                b"ModifyIndex" => head.modify_index = value.uint()?,
                _ => other(name, value)?,
            }
            Ok(())
        })?;
        decoder.finish()?;
        if head.id.is_nil() || head.name.is_empty() {
            return Err(invalid(RowError::NoKey));
        }
        if head.modify_index > INDEX_MAX {
            return Err(invalid(RowError::Index(head.modify_index)));
        }
        Ok(head)
    }

    /// Starts a record that has this many other fields.
    fn encode(self, out: &mut Vec<u8>, others: usize) -> Encoder<'_> {
        let mut out = Encoder::new(out);
        put_uuid(out.map_len(5 + others).raw(b"ID"), Some(self.id));
        out.raw(b"Name").raw(&self.name).raw(b"Description").raw(&self.description);
        out.raw(b"CreateIndex").uint(self.create_index).raw(b"ModifyIndex").uint(self.modify_index);
        out
    }
}

pub(super) fn encode_policy(out: &mut Vec<u8>, row: &AclPolicy) {
    let AclPolicy { id, name, description, create_index, modify_index, .. } = row.clone();
    let others = 3 + usize::from(!row.is_enforced());
    let mut out = Head { id, name, description, create_index, modify_index }.encode(out, others);
    if !row.is_enforced() {
        out.raw(b"Enforce").bool(false);
    }
    put_datacenters(out.raw(b"Rules").raw(&row.rules), &row.datacenters);
    put_hash(&mut out, &(&row.name, &row.description, &row.rules, &row.datacenters));
}

pub(super) fn decode_policy(bytes: &[u8]) -> Result<AclPolicy, InvalidRecord> {
    let mut row = AclPolicy::default();
    let head = Head::decode(bytes, |name, value| {
        match name {
            b"Rules" => row.rules = text(value)?,
            b"Datacenters" => row.datacenters = datacenters(value)?,
            b"Enforce" => row.enforce = (!value.bool()?).then_some(false),
            _ => value.skip()?,
        }
        Ok(())
    });
    let Head { id, name, description, create_index, modify_index } = head?;
    Ok(AclPolicy { id, name, description, create_index, modify_index, ..row })
}

pub(super) fn encode_role(out: &mut Vec<u8>, row: &AclRole) {
    let AclRole { id, name, description, create_index, modify_index, privileges } = row.clone();
    let head = Head { id, name, description, create_index, modify_index };
    let mut out = head.encode(out, PRIVILEGES_FIELDS + 1);
    put_privileges(&mut out, &privileges);
    put_hash(&mut out, &(&row.name, &row.description, &privileges));
}

pub(super) fn decode_role(bytes: &[u8]) -> Result<AclRole, InvalidRecord> {
    let mut row = AclRole::default();
    let Head { id, name, description, create_index, modify_index } =
        Head::decode(bytes, |name, value| privileges_field(&mut row.privileges, name, value))?;
    Ok(AclRole { id, name, description, create_index, modify_index, ..row })
}
