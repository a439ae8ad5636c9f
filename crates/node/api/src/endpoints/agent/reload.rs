//! `/v1/agent/reload`.

use agent::{Registrations, TokenSetting, Unregistered};
use http_server::{Response, StatusCode};
use model::Access;

use crate::call::{Call, ResponseFuture, json};
use crate::error::internal_error;
use crate::json::{Encode, object};

/// Reloads the configuration. With `?report`, it also waits for the registration of the definitions.
pub(crate) fn reload(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let agent = call.api.agent.clone();
    let (reports, pretty) = (call.query.is_on("report"), call.pretty());
    Ok(call.with_agent_access(Access::Write, async move {
        agent.reload().await.map_err(|error| internal_error(error.to_string()))?;
        if !reports {
            return Ok(Response::new(StatusCode::OK));
        }
        Ok(json(&agent.local().configured_registrations().await, pretty))
    }))
}

impl Encode for Registrations {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Complete", &self.is_complete).field("Unregistered", &self.unregistered);
        });
    }
}

impl Encode for Unregistered {
    fn encode(&self, out: &mut Vec<u8>) {
        let setting = self.token_setting.map(|setting| match setting {
            TokenSetting::Definition => "token".to_owned(),
            TokenSetting::Agent(kind) => format!("acl.tokens.{}", kind.as_str()),
        });
        object(out, |o| {
            o.field("Kind", self.kind)
                .field("ID", &self.id)
                .field("ServiceName", &self.service)
                .field("Error", &self.error.as_ref().map(ToString::to_string))
                .field("TokenSetting", &setting);
        });
    }
}
