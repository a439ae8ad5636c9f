//! The fields that the records of tokens, policies and roles share: privileges, times and hashes.

use model::{
    AclLink, NodeIdentity, Privileges, ServiceIdentity, TemplatedPolicy, Text, TimeDetail, Uuid,
};
use serde::Serialize;
use sha2::{Digest, Sha256};
use wire::msgpack::{Decoder, Encoder};

use super::fields::{list, put_texts, put_uuid, text, texts};
use super::invalid_record::{InvalidRecord, RowError, key_uuid};

/// The seconds from the year 1, where Go's times start, to 1970.
const UNIX_EPOCH: u64 = 62_135_596_800;

/// The last second of the year 9999, counted from 1970.
const SECONDS_MAX: u64 = 253_402_300_799;

/// The offset in minutes by which Go marks UTC.
const UTC: i16 = -1;

pub(super) fn invalid(fault: RowError) -> InvalidRecord {
    InvalidRecord::Row { step: "failed restoring acl", fault }
}

/// Decodes a map, and calls `each` with the name of each field. It must decode or skip the value.
pub(super) fn object<T: Default>(
    decoder: &mut Decoder<'_>,
    mut each: impl FnMut(&mut T, &[u8], &mut Decoder<'_>) -> Result<(), InvalidRecord>,
) -> Result<T, InvalidRecord> {
    let mut row = T::default();
    for _ in 0..decoder.map()?.unwrap_or(0) {
        match decoder.raw()? {
            // Outside its namespace, a rule would apply to other resources.
            name @ (b"Namespace" | b"Partition") => {
                let (name, scope) = (Text::from(name), text(decoder)?);
                if !scope.is_empty() && scope != "default" {
                    let cause = format!("{name} {scope:?} needs Consul Enterprise");
                    return Err(InvalidRecord::Other(format!("failed restoring acl: {cause}")));
                }
            }
            name => each(&mut row, name, decoder)?,
        }
    }
    Ok(row)
}

fn objects<T: Default>(
    value: &mut Decoder<'_>,
    each: fn(&mut T, &[u8], &mut Decoder<'_>) -> Result<(), InvalidRecord>,
) -> Result<Vec<T>, InvalidRecord> {
    Ok(list(value, "ACL privileges", |value| object(value, each))?.unwrap_or_default())
}

/// Decodes a UUID; an empty string is the nil one.
pub(super) fn id(value: &mut Decoder<'_>) -> Result<Uuid, InvalidRecord> {
    match value.raw()? {
        b"" => Ok(Uuid::nil()),
        text => key_uuid(text).map_err(invalid),
    }
}

pub(super) fn datacenters(value: &mut Decoder<'_>) -> Result<Vec<Text>, InvalidRecord> {
    Ok(texts(value, "Datacenters")?.unwrap_or_default())
}

pub(super) fn put_datacenters(out: &mut Encoder<'_>, names: &[Text]) {
    put_texts(out.raw(b"Datacenters"), (!names.is_empty()).then_some(names));
}

/// Decodes a field of the privileges that tokens and roles share, and skips any other.
pub(super) fn privileges_field(
    row: &mut Privileges,
    name: &[u8],
    value: &mut Decoder<'_>,
) -> Result<(), InvalidRecord> {
    match name {
        b"Policies" => row.policies = links(value)?,
        b"ServiceIdentities" => row.service_identities = objects(value, service_field)?,
        b"NodeIdentities" => row.node_identities = objects(value, node_field)?,
        b"TemplatedPolicies" => row.templates = objects(value, template_field)?,
        _ => value.skip()?,
    }
    Ok(())
}

pub(super) fn links(value: &mut Decoder<'_>) -> Result<Vec<AclLink>, InvalidRecord> {
    let links = objects(value, |link: &mut AclLink, name, value| {
        match name {
            b"ID" => link.id = id(value)?,
            b"Name" => link.name = text(value)?,
            _ => value.skip()?,
        }
        Ok(())
    })?;
    if links.iter().any(|link| link.id.is_nil()) {
        return Err(invalid(RowError::NoKey));
    }
    Ok(links)
}

fn service_field(
    row: &mut ServiceIdentity,
    name: &[u8],
    value: &mut Decoder<'_>,
) -> Result<(), InvalidRecord> {
    match name {
        b"ServiceName" => row.name = text(value)?,
        b"Datacenters" => row.datacenters = datacenters(value)?,
        _ => value.skip()?,
    }
    Ok(())
}

fn node_field(
    row: &mut NodeIdentity,
    name: &[u8],
    value: &mut Decoder<'_>,
) -> Result<(), InvalidRecord> {
    match name {
        b"NodeName" => row.name = text(value)?,
        b"Datacenter" => row.datacenter = text(value)?,
        _ => value.skip()?,
    }
    Ok(())
}

fn template_field(
    row: &mut TemplatedPolicy,
    name: &[u8],
    value: &mut Decoder<'_>,
) -> Result<(), InvalidRecord> {
    match name {
        b"TemplateID" => row.id = text(value)?,
        b"TemplateName" => row.template = text(value)?,
        b"TemplateVariables" => {
            value.fields(&["Name"], |value, _| text(value).map(|name| row.name = name))?;
        }
        b"Datacenters" => row.datacenters = datacenters(value)?,
        _ => value.skip()?,
    }
    Ok(())
}

pub(super) fn put_links(out: &mut Encoder<'_>, links: &[AclLink]) {
    out.array_len(links.len());
    for link in links {
        put_uuid(out.map_len(2).raw(b"ID"), Some(link.id));
        out.raw(b"Name").raw(&link.name);
    }
}

/// The number of fields that [`put_privileges`] writes.
pub(super) const PRIVILEGES_FIELDS: usize = 4;

/// Encodes the privileges other than roles.
pub(super) fn put_privileges(out: &mut Encoder<'_>, row: &Privileges) {
    put_links(out.raw(b"Policies"), &row.policies);
    out.raw(b"ServiceIdentities").array_len(row.service_identities.len());
    for ServiceIdentity { name, datacenters } in &row.service_identities {
        put_datacenters(out.map_len(2).raw(b"ServiceName").raw(name), datacenters);
    }
    out.raw(b"NodeIdentities").array_len(row.node_identities.len());
    for NodeIdentity { name, datacenter } in &row.node_identities {
        out.map_len(2).raw(b"NodeName").raw(name).raw(b"Datacenter").raw(datacenter);
    }
    out.raw(b"TemplatedPolicies").array_len(row.templates.len());
    for TemplatedPolicy { id, template, name, datacenters } in &row.templates {
        out.map_len(4).raw(b"TemplateID").raw(id).raw(b"TemplateName").raw(template);
        put_datacenters(out, datacenters);
        out.raw(b"TemplateVariables");
        if name.is_empty() {
            out.nil();
        } else {
            out.map_len(1).raw(b"Name").raw(name);
        }
    }
}

/// Encodes `Hash`. Consul only compares these values, so any hash of the content will do.
pub(super) fn put_hash(out: &mut Encoder<'_>, content: &impl Serialize) {
    let bytes = wire::compact::to_vec(content).expect("the types of the model can be encoded");
    out.raw(b"Hash").raw(&Sha256::digest(bytes));
}

/// Decodes the result of Go's `Time.MarshalBinary` to milliseconds since 1970; `None` for nil and the zero time.
pub(super) fn time(value: &mut Decoder<'_>) -> Result<(Option<u64>, TimeDetail), InvalidRecord> {
    let bytes = value.raw()?;
    let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| (sum << 8) | u64::from(*byte));
    match (bytes, bytes.len()) {
        ([], _) => Ok((None, TimeDetail::default())),
        // A version, signed seconds, nanoseconds, and a zone that doesn't affect the instant.
        ([1, 0..0x80, ..], 15) | ([2, 0..0x80, ..], 16) => {
            let (seconds, nanos) = (number(&bytes[1..9]), number(&bytes[9..13]));
            let since_1970 = seconds.saturating_sub(UNIX_EPOCH).min(SECONDS_MAX);
            let ms = since_1970 * 1000 + (nanos / 1_000_000).min(999);
            if seconds == 0 && nanos == 0 {
                return Ok((None, TimeDetail::default()));
            }
            let offset = i16::from_be_bytes([bytes[13], bytes[14]]);
            let detail = TimeDetail {
                offset_minutes: if offset == UTC { 0 } else { offset },
                nanos: u32::try_from(nanos % 1_000_000).unwrap_or_default(),
            };
            Ok((Some(ms), detail))
        }
        _ => Err(InvalidRecord::Other("failed restoring acl: invalid time".to_owned())),
    }
}

/// Encodes a time, or nil.
pub(super) fn put_time(out: &mut Encoder<'_>, ms: Option<u64>, detail: TimeDetail) {
    let Some(ms) = ms else {
        out.nil();
        return;
    };
    let (seconds, nanos) =
        (ms / 1000 + UNIX_EPOCH, ms % 1000 * 1_000_000 + u64::from(detail.nanos));
    let zone = if detail.offset_minutes == 0 { UTC } else { detail.offset_minutes };
    out.raw(
        &[&[1][..], &seconds.to_be_bytes(), &nanos.to_be_bytes()[4..], &zone.to_be_bytes()]
            .concat(),
    );
}
