//! `/v1/internal/acl/authorize`: which of several actions the caller's token allows.

use http_server::Response;
use model::{Error, Grant, Operation, OperationResponse, Permissions, Resource, Text};
use rpc::OperateOptions;

use super::body::{read_objects, read_text};
use crate::call::{Call, ResponseFuture, collect_json, decode_body, json};
use crate::endpoints::catalog::fields::skip_or_refuse;
use crate::error::{acl_error, bad_request};
use crate::json::{DecodeError, Encode, Reader, object};
use crate::state::Api;

/// The most actions in a request, as in Consul.
const ACTIONS_MAX: usize = 64;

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
        if actions.len() > ACTIONS_MAX {
            return Err(bad_request(format!(
                "Refusing to process more than {ACTIONS_MAX} authorizations at once"
            )));
        }
        let version_8 = api.agent.settings().acl_enforce_version_8;
        let permissions = (grant(&api, token, datacenter).await)
            .and_then(|grant| grant.permissions(version_8))
            .map_err(|error| acl_error(&error))?;
        for action in &mut actions {
            action.is_allowed = action.decide(&permissions)?;
        }
        Ok(json(&actions, pretty))
    }))
}

/// Resolves a token. Only the ACL datacenter evaluates policies for a datacenter other than its own.
async fn grant(api: &Api, token: Text, datacenter: Text) -> Result<Grant, Error> {
    if datacenter.is_empty() || datacenter.as_bytes() == api.agent.datacenter().as_bytes() {
        return Ok(api.cluster.resolve_token(token).await?.grant);
    }
    let options =
        OperateOptions { token, datacenter: api.config.acl_datacenter.clone(), stale: false };
    match api.cluster.operate(Operation::ResolveRules(datacenter), options).await? {
        OperationResponse::Policy(resolved) => Ok(resolved.grant),
        _ => Err(Error::Internal("unexpected response to a token lookup".to_owned())),
    }
}

impl Action {
    fn decide(&self, permissions: &Permissions) -> Result<bool, Response> {
        let name = self.resource.to_str_lossy();
        // Consul's web interface asks for it. Without a service mesh there are no intentions.
        if name == "intention" {
            return Ok(false);
        }
        let resource = Resource::parse(&name)
            .ok_or_else(|| bad_request(format!("Invalid ACL resource requested: {name:?}")))?;
        let segment = if resource.is_named() { self.segment.as_bytes() } else { b"" };
        let access = self.access.to_str_lossy().to_lowercase();
        let action = acl::Action::new(resource, &access, segment.into()).ok_or_else(|| {
            bad_request(format!("Invalid access level for {name} resource: {}", self.access))
        })?;
        Ok(if action.is_prefix {
            permissions.allows_prefix(resource, segment, action.access)
        } else {
            permissions.allows(resource, segment, action.access)
        })
    }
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
