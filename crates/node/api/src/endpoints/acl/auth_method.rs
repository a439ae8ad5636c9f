//! `/v1/acl/auth-method` and `/v1/acl/auth-methods`.

use std::sync::Arc;

use gocompat::GoDuration;
use http_server::Response;
use model::{AclOp, AuthMethod, AuthMethodGet, AuthMethodList, ConfigValue, Text};

use super::body::{read_object, read_text, read_ttl};
use super::requests;
use crate::call::{Call, ResponseFuture, decode_body, json_list};
use crate::endpoints::catalog::fields::skip_or_refuse;
use crate::error::bad_request;
use crate::json::{DecodeError, Encode, Object, Reader, object};

/// Replaces the method with the name in the path, or creates one.
pub(crate) fn put(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let name = Text::from(call.path_param);
    Ok(requests::write(call, move |body| {
        let mut method = decode_body(body, read_method)?;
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

pub(super) fn read_method(reader: &mut Reader<'_>) -> Result<AuthMethod, DecodeError> {
    read_object(reader, |reader, name, method: &mut AuthMethod| match name {
        b"name" => read_text(reader, &mut method.name),
        b"type" => read_text(reader, &mut method.kind),
        b"displayname" => read_text(reader, &mut method.display_name),
        b"description" => read_text(reader, &mut method.description),
        b"tokenlocality" => read_text(reader, &mut method.token_locality),
        b"maxtokenttl" => read_ttl(reader).map(|it| method.max_token_ttl = it.unwrap_or_default()),
        b"config" => reader.map(read_value).map(|values| {
            method.config = values
                .into_iter()
                .flatten()
                .filter_map(|(key, value)| Some((key, value?)))
                .collect();
        }),
        _ => skip_or_refuse(reader, name),
    })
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
        object(out, |o| method_fields(o, &self.0));
    }
}

impl Encode for AuthMethod {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            method_fields(o, self);
            o.field("Config", &self.config);
        });
    }
}

fn method_fields(o: &mut Object<'_>, method: &AuthMethod) {
    o.field("Name", &method.name).field("Type", &method.kind);
    for (name, text) in [
        ("DisplayName", &method.display_name),
        ("Description", &method.description),
        ("TokenLocality", &method.token_locality),
    ] {
        if !text.is_empty() {
            o.field(name, text);
        }
    }
    if !method.max_token_ttl.is_zero() {
        o.field("MaxTokenTTL", &GoDuration::from(method.max_token_ttl).to_string());
    }
    o.field("Global", &method.is_global);
    o.field("CreateIndex", &method.create_index).field("ModifyIndex", &method.modify_index);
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
