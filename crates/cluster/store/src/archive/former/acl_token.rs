//! Records of the ACL tokens of Consul 1.4 and later (type 17).

use model::{ANONYMOUS, AclToken, Text, TimeDetail, TokenDetails, TokenKind};
use wire::msgpack::{Decoder, Encoder};

use super::acl_fields::{
    PRIVILEGES_FIELDS, id, invalid, links, object, privileges_field, put_hash, put_links,
    put_privileges, put_time, time,
};
use super::fields::{put_uuid, text};
use super::invalid_record::{InvalidRecord, RowError};
use super::{RecordKind, acl, begin};

/// Encodes a token with its type byte: as a legacy record if that can hold it.
pub(super) fn encode_record(out: &mut Vec<u8>, token: &AclToken) {
    match token.details.as_ref().filter(|_| !token.fits_original()) {
        Some(details) => encode(begin(out, RecordKind::AclToken), token, details),
        None => acl::encode(begin(out, RecordKind::Acl), token),
    }
}

fn encode(out: &mut Vec<u8>, token: &AclToken, details: &TokenDetails) {
    let out = &mut Encoder::new(out);
    let is_legacy = token.kind.is_legacy();
    out.map_len(11 + PRIVILEGES_FIELDS + 2 * usize::from(is_legacy));
    put_uuid(out.raw(b"AccessorID"), Some(details.accessor));
    out.raw(b"SecretID").raw(&token.id);
    out.raw(b"Description").raw(&token.name);
    put_privileges(out, &details.privileges);
    put_links(out.raw(b"Roles"), &details.privileges.roles);
    if is_legacy {
        out.raw(b"Type").raw(token.kind.name()).raw(b"Rules").raw(&token.rules);
    }
    out.raw(b"Local").bool(details.is_local);
    out.raw(b"AuthMethod").raw(&details.auth_method);
    put_time(out.raw(b"ExpirationTime"), details.expires_ms, details.expiry_detail);
    put_time(out.raw(b"CreateTime"), details.created_ms, TimeDetail::default());
    put_hash(out, &(&token.name, &token.kind, &token.rules, details));
    out.raw(b"CreateIndex").uint(token.create_index);
    out.raw(b"ModifyIndex").uint(token.modify_index);
}

pub(super) fn decode(bytes: &[u8]) -> Result<AclToken, InvalidRecord> {
    let mut decoder = Decoder::new(bytes);
    let mut details = TokenDetails::default();
    let token = object(&mut decoder, |token: &mut AclToken, name, value| {
        match name {
            b"AccessorID" => details.accessor = id(value)?,
            b"SecretID" => token.id = text(value)?,
            b"Description" => token.name = text(value)?,
            b"Roles" => details.privileges.roles = links(value)?,
            b"Type" => token.kind = text(value)?.into(),
            b"Rules" => token.rules = text(value)?,
            b"Local" => details.is_local = value.bool()?,
            b"AuthMethod" => details.auth_method = text(value)?,
            b"ExpirationTime" => (details.expires_ms, details.expiry_detail) = time(value)?,
            b"CreateTime" => details.created_ms = time(value)?.0,
            b"CreateIndex" => token.create_index = value.uint()?,
            b"ModifyIndex" => token.modify_index = value.uint()?,
            _ => privileges_field(&mut details.privileges, name, value)?,
        }
        Ok(())
    })?;
    decoder.finish()?;
    normalize(token, details)
}

/// Makes the token either a legacy one or one with privileges.
fn normalize(mut token: AclToken, details: TokenDetails) -> Result<AclToken, InvalidRecord> {
    if !details.privileges.is_empty() {
        (token.kind, token.rules) = (TokenKind::Privileged, Text::default());
    } else if !token.rules.is_empty() && token.kind != TokenKind::Management {
        token.kind = TokenKind::Client;
    }
    // Consul gives accessors to legacy tokens in the background, so a snapshot may lack some.
    let is_plain = details == TokenDetails::default();
    if token.id.is_empty() || (details.accessor.is_nil() && !is_plain && token.id != ANONYMOUS) {
        return Err(invalid(RowError::NoKey));
    }
    Ok(AclToken { details: (!is_plain).then(|| Box::new(details)), ..token })
}
