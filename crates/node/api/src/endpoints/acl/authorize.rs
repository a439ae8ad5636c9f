//! `/v1/internal/acl/authorize`: which of several actions the caller's token allows.

use http_server::Response;
use model::{Error, Grant, Text};

use super::body::{read_objects, read_text};
use crate::call::{Call, ResponseFuture, collect_json, decode_body, json};
use crate::endpoints::catalog::fields::skip_or_refuse;
use crate::error::{acl_error, bad_request};
use crate::json::{DecodeError, Encode, Reader, object};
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

/// Returns the actions of the body, each with `Allow`.
pub(crate) fn authorize(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, pretty) = (call.api.clone(), call.pretty());
    let (token, datacenter) = (call.token(), call.datacenter());
    Ok(ResponseFuture::new(async move {
        let mut actions = decode_body(&collect_json(&api, call.body).await?, read_actions)?;
        acl::check_question_count(actions.len()).map_err(bad_request)?;
        let version_8 = api.agent.settings().acl_enforce_version_8;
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

async fn grant(api: &Api, token: Text, datacenter: Text) -> Result<Grant, Error> {
    if datacenter.is_empty() || datacenter.as_bytes() == api.agent.datacenter().as_bytes() {
        return Ok(api.cluster.resolve_token(token).await?.grant);
    }
    let acl_datacenter = api.config.acl_datacenter.clone();
    Ok(api.cluster.resolve_token_in(token, datacenter, acl_datacenter).await?.grant)
}

pub(super) fn read_actions(reader: &mut Reader<'_>) -> Result<Vec<Action>, DecodeError> {
    read_objects(reader, |reader, name, action: &mut Action| match name {
        b"resource" => read_text(reader, &mut action.resource),
        b"segment" => read_text(reader, &mut action.segment),
        b"access" => read_text(reader, &mut action.access),
        _ => skip_or_refuse(reader, name),
    })
}

impl Encode for Action {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Resource", &self.resource);
            if !self.segment.is_empty() {
                o.field("Segment", &self.segment);
            }
            o.field("Access", &self.access).field("Allow", &self.is_allowed);
        });
    }
}
