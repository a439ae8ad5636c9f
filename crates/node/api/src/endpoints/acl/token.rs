//! `/v1/acl/token`, `/v1/acl/tokens` and `/v1/acl/bootstrap`.

use std::sync::Arc;
use std::time::SystemTime;

use http_server::Response;
use model::{
    Access, AclOp, Criteria, Error, Resource, Text, Token, TokenGet, TokenId, TokenList,
    TokenSelection, TokenSelf,
};
use rpc::{ReadOptions, WithMeta};

use super::body::{TokenBody, read_bootstrap, read_token};
use super::requests::{self, id_parameter, parse_id, same_id};
use super::rows::encode_listed_token;
use super::{expanded, selectors};
use crate::call::{
    Call, ResponseFuture, decode_body, decode_optional_body, json, json_rows, with_meta,
};
use crate::error::{acl_error, bad_request, cluster_error, internal_error};
use crate::json::Envelope;
use crate::state::Api;

/// The parameters that select tokens. A current Consul takes one of them at a time.
const SELECTORS: [&str; 4] = ["policy", "role", "authmethod", "servicename"];

/// Creates the first management token.
pub(crate) fn bootstrap(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(requests::write(call, |body| {
        Ok(AclOp::Bootstrap { token: decode_optional_body(body, read_bootstrap)?, checked_at: 0 })
    }))
}

/// Creates a token.
pub(crate) fn create(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(requests::write(call, |body| {
        let TokenBody { token, ttl } = decode_optional_body(body, read_token)?;
        Ok(AclOp::TokenCreate { token, ttl })
    }))
}

/// Refuses a new token that would expire too soon. A `caller` that may not create tokens is denied instead.
pub(super) async fn check_lifetime(api: &Api, op: &AclOp, caller: &Text) -> Result<(), Response> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let Err(refusal) = op.check_lifetime(now) else { return Ok(()) };
    (api.agent.acl().resolve(caller).await)
        .and_then(|authorization| authorization.require(Resource::Acl, b"", Access::Write))
        .map_err(|error| acl_error(&error))?;
    Err(internal_error(refusal))
}

/// Replaces a token, or copies it if the path ends in `/clone`.
pub(crate) fn update(call: Call<'_>) -> Result<ResponseFuture, Response> {
    if let Some(accessor) = call.path_param.strip_suffix(b"/clone") {
        let source = parse_id(accessor, "token")?;
        return Ok(requests::write(call, move |body| {
            let description = decode_optional_body(body, read_token)?.token.description;
            Ok(AclOp::TokenClone { source, token: Token { description, ..Token::default() } })
        }));
    }
    if call.path_param.is_empty() {
        return create(call);
    }
    let accessor = parse_id(call.path_param, "token")?;
    Ok(requests::write(call, move |body| {
        let TokenBody { mut token, ttl } = decode_body(body, read_token)?;
        if ttl.is_some() {
            return Err(bad_request("Cannot change expiration time: remove ExpirationTTL"));
        }
        token.details.accessor = same_id(accessor, token.details.accessor)?;
        Ok(AclOp::TokenUpdate(token))
    }))
}

/// Deletes a token.
pub(crate) fn delete(call: Call<'_>) -> Result<ResponseFuture, Response> {
    requests::delete(&call, AclOp::TokenDelete, "token")
}

/// Returns a token by its accessor.
pub(crate) fn get(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let request = TokenGet(parse_id(call.path_param, "token")?);
    if call.query.is_on("expanded") {
        return expanded::get(&call, request);
    }
    requests::read_one(&call, request, "token")
}

/// Returns the token of the request.
pub(crate) fn own(call: Call<'_>) -> Result<ResponseFuture, Response> {
    // A caller may use the agent's default token, but must not take it elsewhere.
    let is_agents = call.request_token() != call.token();
    requests::read(&call, TokenSelf(TokenId(call.token())), move |found, pretty| match found {
        Some(own) if is_agents => {
            let secret = TokenId(model::REDACTED_TOKEN.into());
            json(&Token { secret, ..Token::clone(&own.0) }, pretty)
        }
        Some(own) => json(&own.0, pretty),
        None => cluster_error(&Error::AclNotFound),
    })
}

/// Lists the tokens that match all parameters.
pub(crate) fn list(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let given = SELECTORS.into_iter().filter(|name| call.query.non_empty(name).is_some());
    if given.count() > 1 {
        return Err(bad_request(
            "can only filter by one of policy, role, serviceName, or authMethod at a time",
        ));
    }
    let selection = TokenSelection {
        includes_local: true,
        includes_global: true,
        policy: id_parameter(call.query.non_empty("policy"), "policy")?,
        role: id_parameter(call.query.non_empty("role"), "role")?,
        service: call.query.non_empty("servicename").map(Text::from),
        auth_method: call.query.non_empty("authmethod").map(Text::from),
        accessor_prefix: call.query.non_empty("accessor-prefix").map(Text::from),
    };
    let (is_redacted, pretty) = (call.query.is_on("redact"), call.pretty());
    let criteria = Criteria { tokens: Some(selection.clone()), ..Criteria::default() };
    let options = ReadOptions { criteria: Some(Arc::new(criteria)), ..call.read_options()? };
    let list = call.read_selected(TokenList, options, selectors::token, acl_error);
    Ok(ResponseFuture::new(async move {
        let WithMeta { response: mut tokens, meta } = list.await?;
        tokens.retain(|token| selection.matches(token));
        let encode = move |token: Arc<Token>, out: &mut Vec<u8>| {
            encode_listed_token(&token, is_redacted, out)
        };
        Ok(with_meta(json_rows(Envelope::array(), tokens, encode, pretty), &meta))
    }))
}
