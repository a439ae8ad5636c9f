//! Weights, tagged addresses and check definitions, in the form of a current Consul. Older releases skip these fields.

use model::{
    DEFINITION_FIELDS, DefinitionType, DefinitionValue, ServiceAddress, ServiceAddresses,
    StoredDefinition, Weights,
};
use wire::msgpack::{Decoder, Encoder};

use super::fields::{map, put_texts, text, texts};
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
