//! `/v1/agent/reload`.

use agent::{Registrations, TokenSetting, Unregistered};
use bodies::agent::{ReloadReport, UnregisteredDefinition};
use http_server::{Response, StatusCode};
use model::Access;

use crate::call::{Call, ResponseFuture, json};
use crate::error::internal_error;
use crate::json::Serialized;

/// Reloads the configuration. With `?report`, it also waits for the registration of the definitions.
pub(crate) fn reload(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let agent = call.api.agent.clone();
    let (reports, pretty) = (call.query.is_on("report"), call.pretty());
    Ok(call.with_agent_access(Access::Write, async move {
        agent.reload().await.map_err(|error| internal_error(error.to_string()))?;
        if !reports {
            return Ok(Response::new(StatusCode::OK));
        }
        let Registrations { is_complete, unregistered } =
            agent.local().configured_registrations().await;
        let unregistered = unregistered.iter().map(describe).collect();
        Ok(json(&Serialized(ReloadReport { complete: is_complete, unregistered }), pretty))
    }))
}

fn describe(definition: &Unregistered) -> UnregisteredDefinition {
    let token_setting = definition.token_setting.map(|setting| match setting {
        TokenSetting::Definition => "token".to_owned(),
        TokenSetting::Agent(kind) => format!("acl.tokens.{}", kind.as_str()),
    });
    UnregisteredDefinition {
        kind: definition.kind.to_owned(),
        id: definition.id.to_string(),
        service_name: definition.service.to_string(),
        error: definition.error.as_ref().map(ToString::to_string),
        token_setting,
    }
}
