//! The later fields of nodes, services and checks, in the form of a current Consul. Older releases skip these fields.

use model::{
    DEFINITION_FIELDS, DefinitionType, DefinitionValue, Locality, ServiceAddress, ServiceAddresses,
    ServicePort, StoredDefinition, Weights,
};
use wire::msgpack::{Decoder, Encoder};

use super::fields::{list, map, put_texts, text, texts};
use super::invalid_record::InvalidRecord;

pub(super) fn put_weights(out: &mut Encoder<'_>, weights: Weights) {
    out.map_len(2);
    out.raw(b"Passing").int(weights.passing.into());
    out.raw(b"Warning").int(weights.warning.into());
}

/// Decodes weights. Invalid ones give the default, so that they don't prevent a restore.
pub(super) fn weights(value: &mut Decoder<'_>) -> Result<Weights, InvalidRecord> {
    let mut numbers = [0; 2];
    value.fields(&["Passing", "Warning"], |value, field| {
        value.int().map(|it| numbers[field] = it)
    })?;
    Ok(Weights::new(numbers[0], numbers[1]).unwrap_or_default())
}

pub(super) fn put_addresses(out: &mut Encoder<'_>, addresses: &ServiceAddresses) {
    out.map_len(addresses.len());
    for (tag, ServiceAddress { address, port }) in addresses {
        out.raw(tag).map_len(2).raw(b"Address").raw(address).raw(b"Port").int(*port);
    }
}

pub(super) fn addresses(value: &mut Decoder<'_>) -> Result<ServiceAddresses, InvalidRecord> {
    let addresses = map(value, "TaggedAddresses", |value| {
        let mut tagged = ServiceAddress::default();
        value.fields(&["Address", "Port"], |value, field| {
            match field {
                0 => tagged.address = text(value)?,
                _ => tagged.port = value.int()?,
            }
            Ok::<_, InvalidRecord>(())
        })?;
        Ok(tagged)
    })?;
    Ok(addresses.unwrap_or_default())
}

pub(super) fn put_locality(out: &mut Encoder<'_>, locality: &Locality) {
    out.map_len(2).raw(b"Region").raw(&locality.region).raw(b"Zone").raw(&locality.zone);
}

pub(super) fn locality(value: &mut Decoder<'_>) -> Result<Locality, InvalidRecord> {
    let mut locality = Locality::default();
    value.fields(&["Region", "Zone"], |value, field| {
        let part = if field == 0 { &mut locality.region } else { &mut locality.zone };
        text(value).map(|it| *part = it)
    })?;
    Ok(locality)
}

pub(super) fn put_ports(out: &mut Encoder<'_>, ports: &[ServicePort]) {
    out.array_len(ports.len());
    for ServicePort { name, port, is_default } in ports {
        out.map_len(3).raw(b"Default").bool(*is_default);
        out.raw(b"Name").raw(name).raw(b"Port").int(*port);
    }
}

pub(super) fn ports(value: &mut Decoder<'_>) -> Result<Vec<ServicePort>, InvalidRecord> {
    let ports = list(value, "Ports", |value| {
        let mut port = ServicePort::default();
        value.fields(&["Name", "Port", "Default"], |value, field| {
            match field {
                0 => port.name = text(value)?,
                1 => port.port = value.int()?,
                _ => port.is_default = value.bool()?,
            }
            Ok::<_, InvalidRecord>(())
        })?;
        Ok(port)
    })?;
    Ok(ports.unwrap_or_default())
}

pub(super) fn put_definition(out: &mut Encoder<'_>, definition: &StoredDefinition) {
    out.map_len(definition.len());
    for (name, value) in definition {
        out.raw(name);
        match value {
            DefinitionValue::Text(text) => _ = out.raw(text),
            DefinitionValue::Flag(flag) => _ = out.bool(*flag),
            DefinitionValue::Size(size) => _ = out.uint(*size),
            DefinitionValue::Duration(nanos) => _ = out.int(*nanos),
            DefinitionValue::List(list) => put_texts(out, Some(list)),
            DefinitionValue::Header(header) => {
                out.map_len(header.len());
                for (name, values) in header {
                    put_texts(out.raw(name), Some(values));
                }
            }
        }
    }
}

pub(super) fn definition(value: &mut Decoder<'_>) -> Result<StoredDefinition, InvalidRecord> {
    let mut definition = StoredDefinition::new();
    value.fields(&DEFINITION_FIELDS.map(|(name, _)| name), |value, field| {
        let (name, kind) = DEFINITION_FIELDS[field];
        let list = |value: &mut Decoder<'_>| texts(value, name).map(Option::unwrap_or_default);
        let value = match kind {
            DefinitionType::Text => DefinitionValue::Text(text(value)?),
            DefinitionType::Flag => DefinitionValue::Flag(value.bool()?),
            DefinitionType::Size => DefinitionValue::Size(value.uint()?),
            DefinitionType::Duration => DefinitionValue::Duration(value.int()?),
            DefinitionType::List => DefinitionValue::List(list(value)?),
            DefinitionType::Header => {
                DefinitionValue::Header(map(value, name, list)?.unwrap_or_default())
            }
        };
        // Most checks have a definition in which nothing is set.
        if value.is_set() {
            definition.insert(name.into(), value);
        }
        Ok::<_, InvalidRecord>(())
    })?;
    Ok(definition)
}
