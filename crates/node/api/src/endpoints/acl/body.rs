//! Decoders for tokens, policies and roles. The servers validate their content.

use std::time::Duration;

use model::{
    AclLink, AclPolicy, AclRole, NodeIdentity, Privileges, ServiceIdentity, TemplatedPolicy, Text,
    Token, TokenDetails, Uuid, parse_uuid,
};

use super::time::{self, ZERO_TIME};
use crate::endpoints::catalog::fields::skip_or_refuse;
use crate::json::{DecodeError, Reader, decode};

/// The most elements of a list that are decoded. Servers accept no more.
const ITEMS_MAX: usize = 1024;

/// A token in a request.
#[derive(Default)]
pub(super) struct TokenBody {
    pub(super) token: Token,
    pub(super) ttl: Option<Duration>,
}

pub(super) fn read_bootstrap(reader: &mut Reader<'_>) -> Result<Token, DecodeError> {
    read_object(reader, |reader, name, token: &mut Token| match name {
        b"bootstrapsecret" => read_text(reader, &mut token.secret.0),
        _ => reader.skip(),
    })
}

pub(super) fn read_token(reader: &mut Reader<'_>) -> Result<TokenBody, DecodeError> {
    read_object(reader, |reader, name, TokenBody { token, ttl }: &mut TokenBody| match name {
        b"accessorid" => read_id(reader, &mut token.details.accessor),
        b"secretid" => read_text(reader, &mut token.secret.0),
        b"description" => read_text(reader, &mut token.description),
        b"type" => reader.text().map(|kind| token.legacy_type = kind.unwrap_or_default().into()),
        b"rules" => read_text(reader, &mut token.legacy_rules),
        b"authmethod" => read_text(reader, &mut token.details.auth_method),
        b"local" => reader.bool().map(|it| token.details.is_local = it.unwrap_or(false)),
        b"expirationtime" => read_expiry(reader, &mut token.details),
        b"expirationttl" => read_ttl(reader).map(|it| *ttl = it),
        _ => read_privilege(reader, name, &mut token.details.privileges),
    })
}

pub(super) fn read_policy(reader: &mut Reader<'_>) -> Result<AclPolicy, DecodeError> {
    read_object(reader, |reader, name, policy: &mut AclPolicy| match name {
        b"id" => read_id(reader, &mut policy.id),
        b"name" => read_text(reader, &mut policy.name),
        b"description" => read_text(reader, &mut policy.description),
        b"rules" => read_text(reader, &mut policy.rules),
        b"enforce" => reader.bool().map(|it| policy.enforce = it),
        b"datacenters" => reader.texts().map(|it| policy.datacenters = it.unwrap_or_default()),
        _ => skip_or_refuse(reader, name),
    })
}

pub(super) fn read_role(reader: &mut Reader<'_>) -> Result<AclRole, DecodeError> {
    read_object(reader, |reader, name, role: &mut AclRole| match name {
        b"id" => read_id(reader, &mut role.id),
        b"name" => read_text(reader, &mut role.name),
        b"description" => read_text(reader, &mut role.description),
        _ => read_privilege(reader, name, &mut role.privileges),
    })
}

fn read_privilege(
    reader: &mut Reader<'_>,
    name: &[u8],
    to: &mut Privileges,
) -> Result<(), DecodeError> {
    match name {
        b"policies" => to.policies = read_objects(reader, link_field)?,
        b"roles" => to.roles = read_objects(reader, link_field)?,
        b"serviceidentities" => to.service_identities = read_objects(reader, service_field)?,
        b"nodeidentities" => to.node_identities = read_objects(reader, node_field)?,
        b"templatedpolicies" => to.templates = read_objects(reader, template_field)?,
        _ => skip_or_refuse(reader, name)?,
    }
    Ok(())
}

fn link_field(reader: &mut Reader<'_>, name: &[u8], link: &mut AclLink) -> Result<(), DecodeError> {
    match name {
        b"id" => read_id(reader, &mut link.id),
        b"name" => read_text(reader, &mut link.name),
        _ => reader.skip(),
    }
}

fn service_field(
    reader: &mut Reader<'_>,
    name: &[u8],
    service: &mut ServiceIdentity,
) -> Result<(), DecodeError> {
    match name {
        b"servicename" => read_text(reader, &mut service.name),
        b"datacenters" => reader.texts().map(|it| service.datacenters = it.unwrap_or_default()),
        _ => reader.skip(),
    }
}

fn node_field(
    reader: &mut Reader<'_>,
    name: &[u8],
    node: &mut NodeIdentity,
) -> Result<(), DecodeError> {
    match name {
        b"nodename" => read_text(reader, &mut node.name),
        b"datacenter" => read_text(reader, &mut node.datacenter),
        _ => reader.skip(),
    }
}

fn template_field(
    reader: &mut Reader<'_>,
    name: &[u8],
    policy: &mut TemplatedPolicy,
) -> Result<(), DecodeError> {
    match name {
        b"templatename" => read_text(reader, &mut policy.template).map(|()| {
            policy.id =
                acl::templates::Template::find(&policy.template).map_or("", |it| it.id).into();
        }),
        b"templatevariables" => read_variables(reader).map(|it| policy.name = it),
        b"datacenters" => reader.texts().map(|it| policy.datacenters = it.unwrap_or_default()),
        _ => reader.skip(),
    }
}

/// Decodes the variables of a template, and returns the only one that there is.
pub(super) fn read_variables(reader: &mut Reader<'_>) -> Result<Text, DecodeError> {
    read_object(reader, |reader, name, value: &mut Text| match name {
        b"name" => read_text(reader, value),
        _ => Err(invalid("the only variable is name")),
    })
}

/// Decodes the field with this name into an object.
type FieldReader<T> = fn(&mut Reader<'_>, &[u8], &mut T) -> Result<(), DecodeError>;

pub(super) fn read_object<T: Default>(
    reader: &mut Reader<'_>,
    field: FieldReader<T>,
) -> Result<T, DecodeError> {
    let mut object = T::default();
    reader.object(|reader, name| field(reader, name, &mut object))?;
    Ok(object)
}

pub(super) fn read_objects<T: Default>(
    reader: &mut Reader<'_>,
    field: FieldReader<T>,
) -> Result<Vec<T>, DecodeError> {
    let mut objects = Vec::new();
    reader.list(|reader| {
        if objects.len() == ITEMS_MAX {
            return Err(DecodeError::Value(format!("more than {ITEMS_MAX} elements")));
        }
        read_object(reader, field).map(|object| objects.push(object))
    })?;
    Ok(objects)
}

pub(super) fn read_text(reader: &mut Reader<'_>, field: &mut Text) -> Result<(), DecodeError> {
    reader.text().map(|text| *field = text.unwrap_or_default())
}

pub(super) fn read_id(reader: &mut Reader<'_>, field: &mut Uuid) -> Result<(), DecodeError> {
    if let Some(text) = reader.text()?.filter(|text| !text.is_empty()) {
        *field = parse_uuid(&text).ok_or_else(|| invalid("not a valid UUID"))?;
    }
    Ok(())
}

/// Decodes an expiration time. Go's zero time is no time.
fn read_expiry(reader: &mut Reader<'_>, to: &mut TokenDetails) -> Result<(), DecodeError> {
    let text = reader.string()?.filter(|text| !text.is_empty() && text != ZERO_TIME);
    let expected = || invalid("expected a time such as 2030-01-31T12:00:00Z");
    let (ms, detail) =
        text.map(|text| time::parse(&text).ok_or_else(expected)).transpose()?.unzip();
    (to.expires_ms, to.expiry_detail) = (ms, detail.unwrap_or_default());
    Ok(())
}

pub(super) fn read_ttl(reader: &mut Reader<'_>) -> Result<Option<Duration>, DecodeError> {
    match reader.duration()? {
        Some(ttl) if ttl.0 < 0 => Err(invalid("must not be negative")),
        ttl => Ok(ttl.map(gocompat::GoDuration::to_std).filter(|ttl| !ttl.is_zero())),
    }
}

fn invalid(reason: &str) -> DecodeError {
    DecodeError::Value(reason.to_owned())
}

pub(super) fn fuzz(bytes: &[u8]) {
    let _ = decode(bytes, read_bootstrap);
    let _ = decode(bytes, read_token);
    let _ = decode(bytes, read_policy);
    let _ = decode(bytes, read_role);
    let _ = decode(bytes, super::auth_method::read_method);
    let _ = decode(bytes, super::binding_rule::read_rule);
    let _ = decode(bytes, super::login::read_login);
}
