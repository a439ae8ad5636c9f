//! Records of prepared queries (type 7).

use model::{Error, PreparedQuery, QueryDetails, QueryService, QueryTemplate, Text};
use wire::msgpack::{Decoder, Encoder};

use super::fields::{list, pairs, put_pairs, put_texts, put_uuid, text, texts};
use super::invalid_record::{InvalidRecord, key_uuid, reference_uuid};
use super::mark;
use crate::template::check_saved_template;

/// The fields, in the order of the original's declaration.
const FIELDS: [&str; 9] =
    ["ID", "Name", "Session", "Token", "Template", "Service", "DNS", "CreateIndex", "ModifyIndex"];
/// `NodeMeta` was introduced in 0.7.3. The fields after it, and the last of the next two lists, are [`QueryDetails`].
const SERVICE_FIELDS: [&str; 8] = [
    "Service",
    "Failover",
    "OnlyPassing",
    "Near",
    "Tags",
    "NodeMeta",
    "ServiceMeta",
    "IgnoreCheckIDs",
];
const FAILOVER_FIELDS: [&str; 3] = ["NearestN", "Datacenters", "Targets"];
const TEMPLATE_FIELDS: [&str; 3] = ["Type", "Regexp", "RemoveEmptyTags"];

/// Returns a snapshot's record as the leader writes it to a chunk. A changed record is encoded into `room`.
pub(super) fn to_chunk<'r>(
    object: &'r [u8],
    room: &'r mut Vec<u8>,
) -> Result<&'r [u8], InvalidRecord> {
    let query = decode(object)?;
    if query.service.details.is_none() {
        return Ok(object);
    }
    room.clear();
    encode(room, &query);
    mark::add(room);
    Ok(room)
}

/// Returns a chunk's record without its details; `None` if it has the [`mark`] or is invalid.
pub(super) fn strip_unmarked(object: &[u8]) -> Option<Vec<u8>> {
    if mark::is_set(object) {
        return None;
    }
    let mut stripped = Vec::new();
    encode(&mut stripped, &decode_with(object, None).ok()?);
    Some(stripped)
}

pub(super) fn encode(out: &mut Vec<u8>, query: &PreparedQuery) {
    let mut out = Encoder::new(out);
    out.map_len(9);
    out.raw(b"CreateIndex").uint(query.create_index);
    out.raw(b"DNS").map_len(1).raw(b"TTL").raw(&query.dns_ttl);
    out.raw(b"ID");
    put_uuid(&mut out, Some(query.id));
    out.raw(b"ModifyIndex").uint(query.modify_index);
    out.raw(b"Name").raw(&query.name);
    out.raw(b"Service");
    encode_service(&mut out, &query.service);
    out.raw(b"Session");
    put_uuid(&mut out, query.session);
    let remove_empty_tags = query.service.details().remove_empty_tags;
    out.raw(b"Template").map_len(2 + usize::from(remove_empty_tags));
    out.raw(b"Regexp").raw(&query.template.regexp);
    if remove_empty_tags {
        out.raw(b"RemoveEmptyTags").bool(true);
    }
    out.raw(b"Type").raw(&query.template.kind);
    out.raw(b"Token").raw(&query.token);
}

fn encode_service(out: &mut Encoder<'_>, service: &QueryService) {
    let meta = !service.node_meta.is_empty();
    let QueryDetails { service_meta, ignore_check_ids, targets, .. } = service.details();
    let optional = [meta, !service_meta.is_empty(), !ignore_check_ids.is_empty()];
    out.map_len(5 + optional.into_iter().filter(|is_set| *is_set).count());
    out.raw(b"Failover").map_len(2 + usize::from(!targets.is_empty()));
    out.raw(b"Datacenters");
    put_texts(out, service.datacenters.as_deref());
    out.raw(b"NearestN").int(service.nearest_n);
    if !targets.is_empty() {
        out.raw(b"Targets").array_len(targets.len());
        for datacenter in targets {
            out.map_len(1).raw(b"Datacenter").raw(datacenter);
        }
    }
    if !ignore_check_ids.is_empty() {
        out.raw(b"IgnoreCheckIDs");
        put_texts(out, Some(ignore_check_ids));
    }
    out.raw(b"Near").raw(&service.near);
    if meta {
        out.raw(b"NodeMeta");
        put_pairs(out, Some(&service.node_meta));
    }
    out.raw(b"OnlyPassing").bool(service.only_passing);
    out.raw(b"Service").raw(&service.service);
    if !service_meta.is_empty() {
        out.raw(b"ServiceMeta");
        put_pairs(out, Some(service_meta));
    }
    out.raw(b"Tags");
    put_texts(out, service.tags.as_deref());
}

pub(super) fn decode(bytes: &[u8]) -> Result<PreparedQuery, InvalidRecord> {
    decode_with(bytes, Some(QueryDetails::default()))
}

/// Decodes a record. Its details are skipped if `details` is `None`.
fn decode_with(
    bytes: &[u8],
    mut details: Option<QueryDetails>,
) -> Result<PreparedQuery, InvalidRecord> {
    let mut query = PreparedQuery::default();
    let mut id: &[u8] = b"";
    let mut session: &[u8] = b"";
    let mut decoder = Decoder::new(bytes);
    decoder.fields(&FIELDS, |value, field| {
        match field {
            0 => id = value.raw()?,
            1 => query.name = text(value)?,
            2 => session = value.raw()?,
            3 => query.token = text(value)?,
            4 => query.template = template(value, &mut details)?,
            5 => query.service = service(value, &mut details)?,
            6 => query.dns_ttl = text_field(value, "TTL")?,
            7 => query.create_index = value.uint()?,
            _ => query.modify_index = value.uint()?,
        }
        Ok::<_, InvalidRecord>(())
    })?;
    decoder.finish()?;
    query.service.details = details.and_then(QueryDetails::if_set);
    // Like the original, reject invalid templates.
    check_saved_template(&query)
        .map_err(|error| InvalidRecord::Other(Error::from(error).to_string()))?;
    let refuse = |fault| InvalidRecord::Row { step: "failed restoring prepared query", fault };
    query.id = key_uuid(id).map_err(refuse)?;
    query.session = reference_uuid("session", session).map_err(refuse)?;
    Ok(query)
}

fn template(
    value: &mut Decoder<'_>,
    details: &mut Option<QueryDetails>,
) -> Result<QueryTemplate, InvalidRecord> {
    let mut template = QueryTemplate::default();
    value.fields(&TEMPLATE_FIELDS, |value, field| {
        match (field, details.as_mut()) {
            (0, _) => template.kind = text(value)?,
            (1, _) => template.regexp = text(value)?,
            (_, Some(details)) => details.remove_empty_tags = value.bool()?,
            (_, None) => value.skip()?,
        }
        Ok::<_, InvalidRecord>(())
    })?;
    Ok(template)
}

fn service(
    value: &mut Decoder<'_>,
    details: &mut Option<QueryDetails>,
) -> Result<QueryService, InvalidRecord> {
    let mut service = QueryService::default();
    value.fields(&SERVICE_FIELDS, |value, field| {
        match (field, details.as_mut()) {
            (0, _) => service.service = text(value)?,
            (1, details) => failover(value, &mut service, details)?,
            (2, _) => service.only_passing = value.bool()?,
            (3, _) => service.near = text(value)?,
            (4, _) => service.tags = texts(value, "Tags")?,
            (5, _) => service.node_meta = pairs(value, "NodeMeta")?.unwrap_or_default(),
            (6, Some(details)) => {
                details.service_meta = pairs(value, "ServiceMeta")?.unwrap_or_default()
            }
            (_, Some(details)) => {
                details.ignore_check_ids = texts(value, "IgnoreCheckIDs")?.unwrap_or_default()
            }
            (_, None) => value.skip()?,
        }
        Ok::<_, InvalidRecord>(())
    })?;
    Ok(service)
}

fn failover(
    value: &mut Decoder<'_>,
    service: &mut QueryService,
    mut details: Option<&mut QueryDetails>,
) -> Result<(), InvalidRecord> {
    value.fields(&FAILOVER_FIELDS, |value, field| {
        match (field, details.as_mut()) {
            (0, _) => service.nearest_n = value.int()?,
            (1, _) => service.datacenters = texts(value, "Datacenters")?,
            (_, Some(details)) => {
                details.targets = targets(value)?;
                details.targets.retain(|datacenter| !datacenter.is_empty());
            }
            (_, None) => value.skip()?,
        }
        Ok::<_, InvalidRecord>(())
    })?;
    Ok(())
}

/// Decodes the datacenter of each failover target. It is empty for a peer or a partition.
pub(super) fn targets(value: &mut Decoder<'_>) -> Result<Vec<Text>, InvalidRecord> {
    Ok(list(value, "Targets", |target| text_field(target, "Datacenter"))?.unwrap_or_default())
}

/// Decodes one field of an object.
fn text_field(value: &mut Decoder<'_>, name: &'static str) -> Result<Text, InvalidRecord> {
    let mut found = Text::default();
    value.fields(&[name], |value, _| {
        found = text(value)?;
        Ok::<_, InvalidRecord>(())
    })?;
    Ok(found)
}
