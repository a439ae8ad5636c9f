//! Records of auth methods (type 27) and binding rules (type 25).
//!
//! A current Consul ignores the field `Global`, and doesn't write it: it replicates neither.

use std::time::Duration;

use model::{AuthMethod, BindingRule, ConfigValue};
use wire::msgpack::{Decoder, Encoder};

use super::acl_fields::{id, invalid, object};
use super::fields::{map, pairs, put_pairs, put_texts, put_uuid, text, texts};
use super::invalid_record::{InvalidRecord, RowError};

pub(super) fn encode_method(out: &mut Vec<u8>, row: &AuthMethod) {
    let mut out = Encoder::new(out);
    out.map_len(10).raw(b"Name").raw(&row.name).raw(b"Type").raw(&row.kind);
    out.raw(b"DisplayName").raw(&row.display_name).raw(b"Description").raw(&row.description);
    out.raw(b"MaxTokenTTL").int(i64::try_from(row.max_token_ttl.as_nanos()).unwrap_or(i64::MAX));
    out.raw(b"TokenLocality").raw(&row.token_locality).raw(b"Global").bool(row.is_global);
    out.raw(b"CreateIndex").uint(row.create_index).raw(b"ModifyIndex").uint(row.modify_index);
    out.raw(b"Config").map_len(row.config.len());
    for (key, value) in &row.config {
        out.raw(key);
        match value {
            ConfigValue::Text(text) => _ = out.raw(text),
            ConfigValue::Number(number) => _ = out.int(*number),
            ConfigValue::Bool(is_on) => _ = out.bool(*is_on),
            ConfigValue::List(list) => put_texts(&mut out, Some(list)),
            ConfigValue::Map(map) => put_pairs(&mut out, Some(map)),
        }
    }
}

pub(super) fn decode_method(bytes: &[u8]) -> Result<AuthMethod, InvalidRecord> {
    let mut decoder = Decoder::new(bytes);
    let row = object(&mut decoder, |row: &mut AuthMethod, name, value| {
        match name {
            b"Name" => row.name = text(value)?,
            b"Type" => row.kind = text(value)?,
            b"DisplayName" => row.display_name = text(value)?,
            b"Description" => row.description = text(value)?,
            b"MaxTokenTTL" => row.max_token_ttl = Duration::from_nanos(value.uint()?),
            b"TokenLocality" => row.token_locality = text(value)?,
            b"Global" => row.is_global = value.bool()?,
            b"CreateIndex" => row.create_index = value.uint()?,
            b"ModifyIndex" => row.modify_index = value.uint()?,
            b"Config" => {
                let values = map(value, "Config", config_value)?.into_iter().flatten();
                row.config = values.filter_map(|(key, value)| Some((key, value?))).collect();
            }
            _ => value.skip()?,
        }
        Ok(())
    })?;
    decoder.finish()?;
    if row.name.is_empty() { Err(invalid(RowError::NoKey)) } else { Ok(row) }
}

/// Decodes a value by its first byte; `None` for nil. Consul keeps the numbers of JSON as floats.
fn config_value(value: &mut Decoder<'_>) -> Result<Option<ConfigValue>, InvalidRecord> {
    Ok(match value.peek() {
        Some(0x80..=0x8f | 0xde | 0xdf) => pairs(value, "Config")?.map(ConfigValue::Map),
        Some(0x90..=0x9f | 0xdc | 0xdd) => texts(value, "Config")?.map(ConfigValue::List),
        Some(0xa0..=0xbf | 0xc4..=0xc6 | 0xd9..=0xdb) => Some(ConfigValue::Text(text(value)?)),
        Some(0xc2 | 0xc3) => Some(ConfigValue::Bool(value.bool()?)),
        #[allow(clippy::cast_possible_truncation, reason = "they are whole nanoseconds")]
        Some(0xca | 0xcb) => Some(ConfigValue::Number(value.f64()? as i64)),
        _ if value.nil() => None,
        _ => Some(ConfigValue::Number(value.int()?)),
    })
}

pub(super) fn encode_rule(out: &mut Vec<u8>, row: &BindingRule) {
    let mut out = Encoder::new(out);
    put_uuid(out.map_len(10).raw(b"ID"), Some(row.id));
    out.raw(b"Description").raw(&row.description).raw(b"AuthMethod").raw(&row.auth_method);
    out.raw(b"Selector").raw(&row.selector).raw(b"Global").bool(row.is_global);
    out.raw(b"BindType").raw(&row.bind_type).raw(b"BindName").raw(&row.bind_name);
    out.raw(b"CreateIndex").uint(row.create_index).raw(b"ModifyIndex").uint(row.modify_index);
    out.raw(b"BindVars");
    if row.bind_variable.is_empty() {
        out.nil();
    } else {
        out.map_len(1).raw(b"Name").raw(&row.bind_variable);
    }
}

pub(super) fn decode_rule(bytes: &[u8]) -> Result<BindingRule, InvalidRecord> {
    let mut decoder = Decoder::new(bytes);
    let row = object(&mut decoder, |row: &mut BindingRule, name, value| {
        match name {
            b"ID" => row.id = id(value)?,
            b"Description" => row.description = text(value)?,
            b"AuthMethod" => row.auth_method = text(value)?,
            b"Selector" => row.selector = text(value)?,
            b"BindType" => row.bind_type = text(value)?,
            b"BindName" => row.bind_name = text(value)?,
            b"BindVars" => {
                value.fields(&["Name"], |value, _| text(value).map(|it| row.bind_variable = it))?;
            }
            b"Global" => row.is_global = value.bool()?,
            b"CreateIndex" => row.create_index = value.uint()?,
            b"ModifyIndex" => row.modify_index = value.uint()?,
            _ => value.skip()?,
        }
        Ok(())
    })?;
    decoder.finish()?;
    if row.id.is_nil() { Err(invalid(RowError::NoKey)) } else { Ok(row) }
}
