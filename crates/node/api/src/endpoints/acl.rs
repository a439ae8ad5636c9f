//! `/v1/acl/`. This file has the legacy endpoints of Consul 0.7.1, whose requests go to the authoritative datacenter.

pub(crate) mod agent_token;
pub(crate) mod auth_method;
pub(crate) mod authorize;
pub(crate) mod binding_rule;
mod body;
mod expanded;
pub(crate) mod login;
pub(crate) mod policy;
pub(crate) mod replication;
mod requests;
pub(crate) mod role;
mod rows;
mod selectors;
pub(crate) mod templated_policy;
pub(crate) mod time;
pub(crate) mod token;
pub(crate) mod why;

use http_server::Response;
use model::{AclInfo, AclList, AclToken, Command, Text, TokenId, TokenKind};
use rpc::{WithMeta, WriteOptions};

use crate::call::{
    Call, ResponseFuture, collect_json, decode_body, decode_optional_body, json, json_list,
    read_error, with_meta,
};
use crate::endpoints::catalog::fields::refuse_unknown;
use crate::endpoints::session::CreatedId;
use crate::error::{bad_request, cluster_error, not_found};
use crate::json::{Decode, decode, ignore, table};

const MISSING: &str = "Missing ACL";

/// Creates a token, or replaces the one with the given id.
pub(crate) fn create(call: Call<'_>) -> Result<ResponseFuture, Response> {
    set(call, Body::Optional)
}

/// Replaces a token. Fields that the body lacks become empty.
pub(crate) fn update(call: Call<'_>) -> Result<ResponseFuture, Response> {
    set(call, Body::WithId)
}

enum Body {
    Optional,
    WithId,
}

fn set(call: Call<'_>, expected: Body) -> Result<ResponseFuture, Response> {
    let options = write_options(&call);
    let pretty = call.pretty();
    let api = call.api.clone();
    Ok(ResponseFuture::new(async move {
        let bytes = collect_json(&api, call.body).await?;
        let mut token = match expected {
            Body::Optional => decode_optional_body(&bytes, AclToken::read)?,
            Body::WithId => decode_body(&bytes, AclToken::read)?,
        };
        drop(bytes);
        if matches!(expected, Body::WithId) && token.id.is_empty() {
            return Err(bad_request("ACL ID must be set"));
        }
        if !token.kind.is_legacy() {
            token.kind = TokenKind::Client;
        }
        let result = api.cluster.write(Command::AclSet(Box::new(token)), options).await;
        let response = result.map_err(|error| cluster_error(&error))?;
        Ok(json(&CreatedId(&response), pretty))
    }))
}

/// Deletes a token. An unknown id is no error.
pub(crate) fn destroy(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = write_options(&call);
    let id = Text::from(call.required_path_param(MISSING)?);
    let pretty = call.pretty();
    let cluster = call.api.cluster.clone();
    Ok(ResponseFuture::new(async move {
        let result = cluster.write(Command::AclDelete(TokenId(id)), options).await;
        result.map_err(|error| cluster_error(&error))?;
        Ok(json(&true, pretty))
    }))
}

/// Creates a token with the rules of another one.
pub(crate) fn clone(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let mut read_options = call.read_options()?;
    read_options.index = 0;
    let options = write_options(&call);
    read_options.datacenter = options.datacenter.clone();
    let id = Text::from(call.required_path_param(MISSING)?);
    let pretty = call.pretty();
    let cluster = call.api.cluster.clone();
    Ok(ResponseFuture::new(async move {
        let result = cluster.read(AclInfo { id }, read_options).await;
        let WithMeta { response, meta } = result.map_err(|error| read_error(&error))?;
        let Some(target) = response else {
            return Err(with_meta(not_found("Target ACL not found"), &meta));
        };
        let token = AclToken { id: Text::default(), ..(*target).clone() };
        let result = cluster.write(Command::AclSet(Box::new(token)), options).await;
        let response = result.map_err(|error| with_meta(cluster_error(&error), &meta))?;
        Ok(with_meta(json(&CreatedId(&response), pretty), &meta))
    }))
}

/// Returns a list with the token, or an empty one if it doesn't exist.
pub(crate) fn info(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let mut options = call.read_options()?;
    options.datacenter = call.api.config.acl_datacenter.clone();
    let id = Text::from(call.required_path_param(MISSING)?);
    let pretty = call.pretty();
    Ok(call.read(AclInfo { id }, options, move |token| json(token.as_slice(), pretty)))
}

/// Returns all tokens.
pub(crate) fn list(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let mut options = call.read_options()?;
    options.datacenter = call.api.config.acl_datacenter.clone();
    let list = call.read_selected(AclList, options, selectors::legacy_token, read_error);
    let pretty = call.pretty();
    Ok(ResponseFuture::new(async move {
        list.await.map(|list| with_meta(json_list(list.response, pretty), &list.meta))
    }))
}

fn write_options(call: &Call<'_>) -> WriteOptions {
    WriteOptions { datacenter: call.api.config.acl_datacenter.clone(), ..call.write_options() }
}

table!(Encode, Decode for AclToken {
    id = "ID",
    name = "Name",
    kind = "Type",
    rules = "Rules",
    create_index = "CreateIndex" read(ignore),
    modify_index = "ModifyIndex" read(ignore),
    _ => refuse_unknown,
});

pub(crate) fn fuzz(bytes: &[u8]) {
    let _ = decode(bytes, AclToken::read);
    let _ = decode(bytes, agent_token::read_token);
    let _ = decode(bytes, body::read_objects::<authorize::Action>);
    let _ = decode(bytes, body::read_bootstrap);
    let _ = decode(bytes, body::read_token);
    let _ = decode(bytes, model::AclPolicy::read);
    let _ = decode(bytes, model::AclRole::read);
    let _ = decode(bytes, model::AuthMethod::read);
    let _ = decode(bytes, model::BindingRule::read);
    let _ = decode(bytes, login::read_login);
}
