//! Records of nodes, services and checks (type 0). The original writes one record for each, which also contains the node.

use model::{Check, Locality, Node, Registration, SESSION_NAME, Service, Weights};
use wire::msgpack::{Decoder, Encoder};

use super::fields::{list, pairs, put_pairs, put_texts, text, texts};
use super::invalid_record::{InvalidRecord, RowError};
use super::{catalog_details, health, mark};

/// The fields, in the order of the original's declaration, then those of newer releases.
const FIELDS: [&str; 11] = [
    "Datacenter",
    "Node",
    "Address",
    "TaggedAddresses",
    "Service",
    "Check",
    "Checks",
    "Token",
    "ID",
    "NodeMeta",
    "Locality",
];
const SERVICE_FIELDS: [&str; 14] = [
    "ID",
    "Service",
    "Tags",
    "Address",
    "Port",
    "EnableTagOverride",
    "CreateIndex",
    "ModifyIndex",
    "Meta",
    "TaggedAddresses",
    "Weights",
    "SocketPath",
    "Ports",
    "Locality",
];

/// Encodes a node, alone or with a service or a check.
///
/// Fields of newer releases are only written if they are set, so that the original gets its own data back unchanged.
pub(super) fn encode(
    out: &mut Vec<u8>,
    node: &Node,
    service: Option<&Service>,
    check: Option<&Check>,
) {
    encode_in(out, b"", node, service, check.map(std::slice::from_ref).unwrap_or_default());
}

/// Returns a snapshot's record as the leader writes it to a chunk. One with a locality, a socket path, named ports or a
/// session's name is encoded into `room`, with the [`mark`].
pub(super) fn to_chunk<'r>(
    object: &'r [u8],
    room: &'r mut Vec<u8>,
) -> Result<&'r [u8], InvalidRecord> {
    if !names_level_5_field(object) {
        return Ok(object);
    }
    let full = decode(object)?;
    if full == decode_with(object, false)? {
        return Ok(object);
    }
    room.clear();
    encode_in(room, b"", &full.node, full.service.as_ref(), &full.checks);
    mark::add(room);
    Ok(room)
}

/// Returns a chunk's record without those fields; `None` if it has none, has the [`mark`], or is invalid.
pub(super) fn strip_unmarked(object: &[u8]) -> Option<Vec<u8>> {
    if mark::is_set(object) || !names_level_5_field(object) {
        return None;
    }
    let Registration { node, service, checks, .. } = decode_with(object, false).ok()?;
    let mut stripped = Vec::new();
    encode_in(&mut stripped, b"", &node, service.as_ref(), &checks);
    Some(stripped)
}

/// Spares most records a second decoding.
fn names_level_5_field(object: &[u8]) -> bool {
    let names = ["Locality", "SocketPath", "Ports", SESSION_NAME];
    names.iter().any(|name| memchr::memmem::find(object, name.as_bytes()).is_some())
}

/// Like [`encode`], with the name of the node's datacenter.
pub(super) fn encode_in(
    out: &mut Vec<u8>,
    datacenter: &[u8],
    node: &Node,
    service: Option<&Service>,
    checks: &[Check],
) {
    let (id, meta) = (!node.id.is_empty(), !node.meta.is_empty());
    // It stays in the metadata too, so that servers of all releases restore the same node.
    let locality = Some(node.locality()).filter(|it| !it.is_empty());
    let mut out = Encoder::new(out);
    out.map_len(8 + usize::from(id) + usize::from(meta) + usize::from(locality.is_some()));
    out.raw(b"Address").raw(&node.address);
    out.raw(b"Check");
    match checks.first() {
        Some(check) => health::put_check(&mut out, check),
        None => _ = out.nil(),
    }
    out.raw(b"Checks");
    match checks {
        [] | [_] => _ = out.nil(),
        [_, further @ ..] => {
            out.array_len(further.len());
            for check in further {
                health::put_check(&mut out, check);
            }
        }
    }
    out.raw(b"Datacenter").raw(datacenter);
    if id {
        out.raw(b"ID").raw(&node.id);
    }
    if let Some(locality) = &locality {
        catalog_details::put_locality(out.raw(b"Locality"), locality);
    }
    out.raw(b"Node").raw(&node.name);
    if meta {
        out.raw(b"NodeMeta");
        put_pairs(&mut out, Some(&node.meta));
    }
    out.raw(b"Service");
    match service {
        Some(service) => put_service(&mut out, service),
        None => {
            out.nil();
        }
    }
    out.raw(b"TaggedAddresses");
    put_pairs(&mut out, node.tagged_addresses.as_ref());
    out.raw(b"Token").raw(b"");
}

fn put_service(out: &mut Encoder<'_>, service: &Service) {
    let Service {
        id,
        name,
        tags,
        address,
        port,
        enable_tag_override,
        meta,
        create_index,
        modify_index,
        details: _,
    } = service;
    let has_meta = !meta.is_empty();
    let addresses = !service.tagged_addresses().is_empty();
    let weights = service.weights() != Weights::default();
    let (socket, ports) = (!service.socket_path().is_empty(), !service.ports().is_empty());
    let later = [has_meta, addresses, weights, socket, ports, service.locality().is_some()];
    out.map_len(8 + later.into_iter().filter(|is_set| *is_set).count());
    out.raw(b"Address").raw(address);
    out.raw(b"CreateIndex").uint(*create_index);
    out.raw(b"EnableTagOverride").bool(*enable_tag_override);
    out.raw(b"ID").raw(id);
    if let Some(locality) = service.locality() {
        catalog_details::put_locality(out.raw(b"Locality"), locality);
    }
    if has_meta {
        out.raw(b"Meta");
        put_pairs(out, Some(meta));
    }
    out.raw(b"ModifyIndex").uint(*modify_index);
    out.raw(b"Port").int(*port);
    if ports {
        catalog_details::put_ports(out.raw(b"Ports"), service.ports());
    }
    out.raw(b"Service").raw(name);
    if socket {
        out.raw(b"SocketPath").raw(service.socket_path());
    }
    if addresses {
        catalog_details::put_addresses(out.raw(b"TaggedAddresses"), service.tagged_addresses());
    }
    out.raw(b"Tags");
    put_texts(out, tags.as_deref());
    if weights {
        catalog_details::put_weights(out.raw(b"Weights"), service.weights());
    }
}

/// Decodes a node with its service and checks. The caller validates references to earlier records.
pub(super) fn decode(bytes: &[u8]) -> Result<Registration, InvalidRecord> {
    decode_with(bytes, true)
}

/// Without `has_level_5`, it reads only the fields that earlier releases read.
fn decode_with(bytes: &[u8], has_level_5: bool) -> Result<Registration, InvalidRecord> {
    let mut registration = Registration::default();
    let Registration { node, service, checks, .. } = &mut registration;
    // Like the original, put the single check first, independent of the order of the fields.
    let mut single = None;
    let mut locality = Locality::default();
    let mut decoder = Decoder::new(bytes);
    decoder.fields(&FIELDS, |value, field| {
        match field {
            1 => node.name = text(value)?,
            2 => node.address = text(value)?,
            3 => node.tagged_addresses = pairs(value, "TaggedAddresses")?,
            4 => *service = decode_service(value, has_level_5)?,
            5 => single = health::decode_check(value)?,
            6 => {
                let all = list(value, "Checks", |value| {
                    health::decode_check(value)?.ok_or(health::NO_CHECK)
                })?;
                *checks = all.unwrap_or_default();
            }
            8 => node.id = text(value)?,
            9 => node.meta = pairs(value, "NodeMeta")?.unwrap_or_default(),
            10 if has_level_5 => locality = catalog_details::locality(value)?,
            // The datacenter and the token of the request are not needed.
            _ => value.skip()?,
        }
        Ok::<_, InvalidRecord>(())
    })?;
    decoder.finish()?;
    locality.add_to(&mut node.meta);
    if let Some(single) = single {
        checks.insert(0, single);
    }
    for check in checks.iter_mut().filter(|_| !has_level_5) {
        let mut definition = check.definition().clone();
        definition.remove(SESSION_NAME.as_bytes());
        check.set_definition(definition);
    }
    let no_key = |step| InvalidRecord::Row { step, fault: RowError::NoKey };
    if node.name.is_empty() {
        return Err(no_key("failed inserting node"));
    }
    if service.as_ref().is_some_and(|service| service.id.is_empty()) {
        return Err(no_key("failed inserting service"));
    }
    Ok(registration)
}

fn decode_service(
    value: &mut Decoder<'_>,
    has_level_5: bool,
) -> Result<Option<Service>, InvalidRecord> {
    let mut service = Service::default();
    let mut ports = Vec::new();
    let present = value.fields(&SERVICE_FIELDS, |value, field| {
        match field {
            0 => service.id = text(value)?,
            1 => service.name = text(value)?,
            2 => service.tags = texts(value, "Tags")?,
            3 => service.address = text(value)?,
            4 => service.port = value.int()?,
            5 => service.enable_tag_override = value.bool()?,
            6 => service.create_index = value.uint()?,
            7 => service.modify_index = value.uint()?,
            8 => service.meta = pairs(value, "Meta")?.unwrap_or_default(),
            9 => service.set_tagged_addresses(catalog_details::addresses(value)?),
            10 => service.set_weights(catalog_details::weights(value)?),
            11.. if !has_level_5 => value.skip()?,
            11 => service.set_socket_path(text(value)?),
            12 => ports = catalog_details::ports(value)?,
            13 => service.set_locality(catalog_details::locality(value)?),
            _ => unreachable!("each name in SERVICE_FIELDS has its arm"),
        }
        Ok::<_, InvalidRecord>(())
    })?;
    service.set_ports(ports);
    Ok(present.then_some(service))
}
