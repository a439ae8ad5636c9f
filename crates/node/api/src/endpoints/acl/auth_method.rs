//! `/v1/acl/auth-method` and `/v1/acl/auth-methods`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gocompat::GoDuration;
use http_server::Response;
use model::{AclOp, AuthMethod, AuthMethodGet, AuthMethodList, ConfigValue, Text};

use super::body::read_ttl;
use super::requests;
use crate::call::{Call, ResponseFuture, decode_body, json_list};
use crate::endpoints::catalog::fields::skip_listed;
use crate::error::bad_request;
use crate::json::{
    Decode, DecodeError, Encode, EncodeFields, Object, Reader, ignore, object, omit, omit_empty,
    table,
};

/// Replaces the method with the name in the path, or creates one.
pub(crate) fn put(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let name = Text::from(call.path_param);
    Ok(requests::write(call, move |body| {
        let mut method = decode_body(body, AuthMethod::read)?;
        let is_update = !name.is_empty();
        if is_update && !method.name.is_empty() && method.name != name {
            return Err(bad_request(
                "Bad request: AuthMethod Name in URL and payload do not match",
            ));
        }
        if is_update {
            method.name = name;
        }
        Ok(AclOp::AuthMethodSet { method, is_update })
    }))
}

/// Deletes a method with its rules and tokens.
pub(crate) fn delete(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let name = Text::from(call.required_path_param("Missing auth method name")?);
    Ok(requests::delete_object(&call, AclOp::AuthMethodDelete(name), "auth method"))
}

/// Returns a method.
pub(crate) fn get(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let name = Text::from(call.required_path_param("Missing auth method name")?);
    requests::read_one(&call, AuthMethodGet(name), "auth method")
}

/// Lists the methods, without their configuration.
pub(crate) fn list(call: Call<'_>) -> Result<ResponseFuture, Response> {
    requests::read(&call, AuthMethodList, |methods, pretty| {
        json_list(methods.into_iter().map(Listed).collect(), pretty)
    })
}

table!(EncodeFields, Decode for AuthMethod {
    name = "Name",
    kind = "Type",
    display_name = "DisplayName" write(omit_empty),
    description = "Description" write(omit_empty),
    token_locality = "TokenLocality" write(omit_empty),
    max_token_ttl = "MaxTokenTTL" read(read_max_ttl) write(write_max_ttl),
    is_global = "Global" read(ignore),
    create_index = "CreateIndex" read(ignore),
    modify_index = "ModifyIndex" read(ignore),
    config = "Config" read(read_config) write(omit),
    _ => skip_enterprise,
});

fn skip_enterprise(reader: &mut Reader<'_>, name: &[u8]) -> Result<(), DecodeError> {
    skip_listed(reader, name, "namespacerules tokennameformat")
}

fn read_max_ttl(reader: &mut Reader<'_>) -> Result<Duration, DecodeError> {
    read_ttl(reader).map(Option::unwrap_or_default)
}

fn write_max_ttl(o: &mut Object<'_>, key: &'static str, ttl: &Duration) {
    if !ttl.is_zero() {
        o.field(key, &GoDuration::from(*ttl).to_string());
    }
}

fn read_config(reader: &mut Reader<'_>) -> Result<BTreeMap<Text, ConfigValue>, DecodeError> {
    let values = reader.map(read_value)?.unwrap_or_default();
    Ok(values.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
}

fn read_value(reader: &mut Reader<'_>) -> Result<Option<ConfigValue>, DecodeError> {
    Ok(match reader.peek()? {
        b'"' => reader.text()?.map(ConfigValue::Text),
        b'[' => reader.texts()?.map(ConfigValue::List),
        b'{' => reader.pairs()?.map(ConfigValue::Map),
        b't' | b'f' => reader.bool()?.map(ConfigValue::Bool),
        _ => reader.i64()?.map(ConfigValue::Number),
    })
}

struct Listed(Arc<AuthMethod>);

impl Encode for Listed {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| self.0.encode_fields(o));
    }
}

impl Encode for AuthMethod {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            self.encode_fields(o);
            o.field("Config", &self.config);
        });
    }
}

impl Encode for ConfigValue {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Text(it) => it.encode(out),
            Self::Number(it) => it.encode(out),
            Self::Bool(it) => it.encode(out),
            Self::List(it) => it.encode(out),
            Self::Map(it) => it.encode(out),
        }
    }
}
