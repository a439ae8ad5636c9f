//! `/v1/internal/acl/authorize`: which of several actions the caller's token allows.

use http_server::Response;
use model::{Error, Grant, Text};

use super::body::read_objects;
use crate::call::{Call, ResponseFuture, collect_json, decode_body, json};
use crate::endpoints::catalog::fields::skip_or_refuse;
use crate::error::{acl_error, bad_request};
use crate::json::{ignore, omit_empty, table};
use crate::state::Api;

/// An element of the request and of the response.
#[derive(Default)]
pub(super) struct Action {
    resource: Text,
    /// The name of the resource.
    segment: Text,
    access: Text,
    is_allowed: bool,
}

table!(Encode, Decode for Action {
    resource = "Resource",
    segment = "Segment" write(omit_empty),
    access = "Access",
    is_allowed = "Allow" read(ignore),
    _ => skip_or_refuse,
});

/// Returns the actions of the body, each with `Allow`.
pub(crate) fn authorize(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, pretty) = (call.api.clone(), call.pretty());
    let (token, datacenter) = (call.token(), call.datacenter());
    Ok(ResponseFuture::new(async move {
        let mut actions = decode_body(&collect_json(&api, call.body).await?, read_objects)?;
        acl::check_question_count(actions.len()).map_err(bad_request)?;
        let version_8 = api.enforces_version_8();
        let permissions = (grant(&api, token, datacenter).await)
            .and_then(|grant| grant.permissions(version_8))
            .map_err(|error| acl_error(&error))?;
        for Action { resource, segment, access, is_allowed } in &mut actions {
            *is_allowed =
                acl::is_allowed(&permissions, resource, segment, access).map_err(bad_request)?;
        }
        Ok(json(&actions, pretty))
    }))
}

/// Asks the servers what a token may do in a datacenter.
pub(crate) async fn grant(api: &Api, token: Text, datacenter: Text) -> Result<Grant, Error> {
    if datacenter.is_empty() || datacenter.as_bytes() == api.agent.datacenter().as_bytes() {
        return Ok(api.cluster.resolve_token(token).await?.grant);
    }
    let acl_datacenter = api.config.acl_datacenter.clone();
    Ok(api.cluster.resolve_token_in(token, datacenter, acl_datacenter).await?.grant)
}
