//! `/v1/acl/templated-policies` and `/v1/acl/templated-policy`, which every agent answers itself.

use std::collections::BTreeMap;

use acl::synthetic_policy;
use acl::templates::Template;
use http_server::Response;
use model::{Access, Resource, TemplatedPolicy, Text};

use super::body::read_variables;
use crate::call::{Call, ResponseFuture, collect_json, decode_optional_body, json};
use crate::error::{acl_error, bad_request};
use crate::json::{Encode, object};
use crate::state::Api;

/// The JSON schema of the variables of a template that takes a name.
const SCHEMA: &str = r#"{"type":"object","properties":{"name":{"type":"string","minLength":1}},"required":["name"]}"#;

async fn authorize(api: &Api, token: &Text) -> Result<(), Response> {
    let resolved = api.agent.acl().resolve(token).await;
    resolved
        .and_then(|it| it.require(Resource::Acl, b"", Access::Read))
        .map_err(|error| acl_error(&error))
}

/// Returns all templates, by name.
pub(crate) fn list(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, token, pretty) = (call.api.clone(), call.token(), call.pretty());
    Ok(ResponseFuture::new(async move {
        authorize(&api, &token).await?;
        Ok(json(&BTreeMap::from_iter(Template::ALL.iter().map(|it| (it.name, it))), pretty))
    }))
}

/// Returns one template.
pub(crate) fn get(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, token, pretty, name) =
        (call.api.clone(), call.token(), call.pretty(), Text::from(call.path_param));
    Ok(ResponseFuture::new(async move {
        authorize(&api, &token).await?;
        let found = Template::find(&name)
            .ok_or_else(|| bad_request(format!("Invalid templated policy Name: {name:?}")))?;
        Ok(json(found, pretty))
    }))
}

/// Returns the policy that a template stands for with the variables in the body.
pub(crate) fn preview(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, token, pretty, template) =
        (call.api.clone(), call.token(), call.pretty(), Text::from(call.path_param));
    Ok(ResponseFuture::new(async move {
        authorize(&api, &token).await?;
        let name = decode_optional_body(&collect_json(&api, call.body).await?, read_variables)?;
        Template::check(&template, &name).map_err(bad_request)?;
        Ok(json(
            &synthetic_policy(TemplatedPolicy { template, name, ..TemplatedPolicy::default() }),
            pretty,
        ))
    }))
}

impl Encode for Template {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("TemplateName", self.name)
                .field("Schema", if self.takes_name() { SCHEMA } else { "" });
            o.field("Template", &self.text()).field("Description", self.description);
        });
    }
}
