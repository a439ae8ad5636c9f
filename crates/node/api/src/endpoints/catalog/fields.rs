//! The JSON of the fields of services and checks that Consul added after 0.7.1.

use std::collections::BTreeMap;

use agent::definition::{InvalidCheck, KindFields, Slot};
use model::{
    DEFINITION_FIELDS, DefinitionType, DefinitionValue, EXPECTED_STATUSES, Locality,
    ServiceAddress, ServiceAddresses, ServicePort, StoredDefinition, Text, TextMap, Weights,
    node_meta,
};

use crate::json::{Decode, DecodeError, Encode, Reader, object, omit_empty, table};

const NO_MESH: &str = "the service mesh is not supported; remove this field";
const UNKNOWN: &str = "unknown field; correct or remove it";

/// Skips a further field of a service, unless it is unknown or asks for something unsupported.
pub(crate) fn skip_or_refuse_in_service(
    reader: &mut Reader<'_>,
    name: &[u8],
) -> Result<(), DecodeError> {
    match name {
        b"kind" => refuse_unless(reader, "typical", NO_MESH)?,
        b"proxy" | b"proxydestination" => refuse_if_set(reader, NO_MESH)?,
        b"connect" => {
            reader.object(|reader, name| match name {
                // Even an empty object asks for a sidecar.
                b"sidecarservice" | b"sidecar_service" => {
                    refuse_if(reader.object(|reader, _| reader.skip())?, NO_MESH)
                }
                _ => refuse_if_set(reader, NO_MESH),
            })?;
        }
        _ => skip_listed(reader, name, "contenthash datacenter ai locallyregisteredassidecar")?,
    }
    Ok(())
}

/// The fields that HashiCorp's clients add to any object, or send back as they have read them.
const ECHOED: &str =
    "createindex modifyindex raftindex hash writerequest token namespace partition peername";

/// Refuses an unknown field of an object that deletes or replaces, which would do something else without that field.
///
/// It passes without a value, since typed clients send all fields of their release.
pub(crate) fn refuse_unknown(reader: &mut Reader<'_>, name: &[u8]) -> Result<(), DecodeError> {
    skip_listed(reader, name, "")
}

/// Like [`refuse_unknown`], but also skips the fields in `ignored`, which are between spaces.
pub(crate) fn skip_listed(
    reader: &mut Reader<'_>,
    name: &[u8],
    ignored: &str,
) -> Result<(), DecodeError> {
    if is_listed(name, ignored) {
        skip_or_refuse(reader, name)
    } else {
        refuse_if_set(reader, UNKNOWN)
    }
}

/// Like [`skip_listed`], for an object in which `false`, 0 or an empty text mean something else than a missing field.
pub(crate) fn skip_only_listed(
    reader: &mut Reader<'_>,
    name: &[u8],
    ignored: &str,
) -> Result<(), DecodeError> {
    refuse_if(!is_listed(name, ignored), UNKNOWN)?;
    skip_or_refuse(reader, name)
}

fn is_listed(name: &[u8], ignored: &str) -> bool {
    ECHOED.split(' ').chain(ignored.split_whitespace()).any(|it| it.as_bytes() == name)
}

/// Skips an unknown field, unless it places the object in a namespace, partition or peer.
pub(crate) fn skip_or_refuse(reader: &mut Reader<'_>, name: &[u8]) -> Result<(), DecodeError> {
    match name {
        b"namespace" | b"partition" => {
            refuse_unless(reader, "default", "only \"default\" is supported")
        }
        b"peername" => refuse_if_set(reader, NO_MESH),
        _ => reader.skip(),
    }
}

fn refuse_if(is_refused: bool, reason: &str) -> Result<(), DecodeError> {
    if is_refused { Err(DecodeError::Value(reason.to_owned())) } else { Ok(()) }
}

/// Go clients send unset structs as objects with zero values, so those pass.
fn refuse_if_set(reader: &mut Reader<'_>, reason: &str) -> Result<(), DecodeError> {
    const DEPTH_MAX: usize = 4;
    refuse_if(reader.skip_has_set_member(DEPTH_MAX)?, reason)
}

fn refuse_unless(reader: &mut Reader<'_>, default: &str, reason: &str) -> Result<(), DecodeError> {
    refuse_if(reader.string()?.is_some_and(|text| !text.is_empty() && text != default), reason)
}

pub(crate) fn read_meta(reader: &mut Reader<'_>) -> Result<TextMap, DecodeError> {
    let meta = reader.loose_pairs()?.unwrap_or_default();
    node_meta::validate_service(&meta).map_err(DecodeError::Value)?;
    Ok(meta)
}

table!(Encode, Decode for ServiceAddress {
    address = "Address",
    port = "Port",
    _ => refuse_unknown,
});

pub(crate) fn read_addresses(reader: &mut Reader<'_>) -> Result<ServiceAddresses, DecodeError> {
    Ok(reader.map(ServiceAddress::read)?.unwrap_or_default())
}

impl Encode for Weights {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Passing", &self.passing).field("Warning", &self.warning);
        });
    }
}

pub(crate) fn read_weights(reader: &mut Reader<'_>) -> Result<Weights, DecodeError> {
    let (mut passing, mut warning) = (None, None);
    reader.object(|reader, name| match name {
        b"passing" => reader.i64().map(|weight| passing = weight),
        b"warning" => reader.i64().map(|weight| warning = weight),
        _ => refuse_unknown(reader, name),
    })?;
    Weights::new(passing.unwrap_or(0), warning.unwrap_or(0)).map_err(DecodeError::Value)
}

table!(Encode, Decode for ServicePort {
    name = "Name",
    port = "Port",
    is_default = "Default",
    _ => refuse_unknown,
});

pub(crate) fn read_ports(reader: &mut Reader<'_>) -> Result<Vec<ServicePort>, DecodeError> {
    const PORTS_MAX: usize = 1_000;
    let mut ports = Vec::new();
    reader.list(|reader| {
        if ports.len() == PORTS_MAX {
            return Err(DecodeError::Value(format!("a service has at most {PORTS_MAX} ports")));
        }
        ServicePort::read(reader).map(|port| ports.push(port))
    })?;
    Ok(ports)
}

table!(Encode, Decode for Locality {
    region = "Region" write(omit_empty),
    zone = "Zone" write(omit_empty),
    _ => refuse_unknown,
});

pub(crate) fn read_service_locality(reader: &mut Reader<'_>) -> Result<Locality, DecodeError> {
    let locality = Locality::read(reader)?;
    locality.validate().map_err(DecodeError::Value)?;
    Ok(locality)
}

/// Decodes HTTP header values by name.
pub(crate) fn read_header(
    reader: &mut Reader<'_>,
) -> Result<BTreeMap<Text, Vec<Text>>, DecodeError> {
    Ok(reader.map(|reader| Ok(reader.texts()?.unwrap_or_default()))?.unwrap_or_default())
}

/// Decodes a list of HTTP statuses, which may be numbers.
pub(crate) fn read_statuses(reader: &mut Reader<'_>) -> Result<Vec<Text>, DecodeError> {
    let mut statuses = Vec::new();
    reader.list(|reader| {
        let status = if reader.peek()? == b'"' {
            reader.text()?
        } else {
            reader.i64()?.map(|code| Text::from(code.to_string()))
        };
        statuses.push(status.unwrap_or_default());
        Ok(())
    })?;
    Ok(statuses)
}

/// Decodes the definition of a check in the catalog.
pub(super) fn read_definition(reader: &mut Reader<'_>) -> Result<StoredDefinition, DecodeError> {
    let mut definition = StoredDefinition::new();
    reader.object_without_underscores(|reader, name| {
        let name: &[u8] = match name {
            b"args" => b"scriptargs",
            // Some clients send `IntervalDuration` and the like, often beside a zero `Interval`.
            _ => name.strip_suffix(b"duration").unwrap_or(name),
        };
        let mut fields = DEFINITION_FIELDS.into_iter();
        let Some((name, kind)) = fields.find(|(it, _)| it.as_bytes().eq_ignore_ascii_case(name))
        else {
            return refuse_unknown(reader, name);
        };
        let value = match kind {
            DefinitionType::Text => reader.text()?.map(DefinitionValue::Text),
            DefinitionType::Flag => reader.bool()?.map(DefinitionValue::Flag),
            DefinitionType::Size => reader.u64()?.map(DefinitionValue::Size),
            DefinitionType::Duration => {
                reader.duration()?.map(|it| DefinitionValue::Duration(it.0))
            }
            DefinitionType::List if name == EXPECTED_STATUSES => {
                Some(DefinitionValue::List(read_statuses(reader)?))
            }
            DefinitionType::List => reader.texts()?.map(DefinitionValue::List),
            DefinitionType::Header => Some(DefinitionValue::Header(read_header(reader)?)),
        };
        definition.extend(value.filter(DefinitionValue::is_set).map(|it| (Text::from(name), it)));
        Ok(())
    })?;
    kind_fields(&definition)
        .validate_expectations()
        .map_err(|error| DecodeError::Value(error.to_string()))?;
    Ok(definition)
}

/// Refuses the definition of a new check that selects two kinds, of which only one would run.
pub(crate) fn refuse_two_kinds(definition: &StoredDefinition) -> Result<(), InvalidCheck> {
    kind_fields(definition).validate_single_kind()
}

/// Returns the targets and expectations of a definition, so that the rules of an agent's own checks can be applied.
fn kind_fields(definition: &StoredDefinition) -> KindFields {
    let strings = |texts: &[Text]| texts.iter().map(Text::to_string).collect();
    let mut fields = KindFields::default();
    for (field, slot) in fields.slots() {
        match (slot, definition.get(field.stored_name.as_bytes())) {
            (Slot::Text(text), Some(DefinitionValue::Text(value))) => *text = value.to_string(),
            (Slot::Duration(span), Some(DefinitionValue::Duration(value))) => span.0 = *value,
            (Slot::Statuses(statuses), Some(DefinitionValue::List(value))) => {
                statuses.0 = strings(value);
            }
            _ => {}
        }
    }
    if let Some(DefinitionValue::List(args)) = definition.get(b"ScriptArgs".as_slice()) {
        fields.args = Some(strings(args));
    }
    fields
}
