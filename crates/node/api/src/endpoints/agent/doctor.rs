//! `/v1/agent/doctor`: the findings about this agent and its servers.

use http_server::{Response, StatusCode};
use model::Access;

use crate::call::{Call, ResponseFuture, json};
use crate::endpoints::agent::profile::{record, sample_duration};
use crate::json::Serialized;

/// Requires access to the agent, not the operator, so that the recovery token works during an outage.
pub(crate) fn doctor(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (diagnose, token, pretty) = (call.api.config.diagnose.clone(), call.token(), call.pretty());
    let sample = sample_duration(&call)?.unwrap_or_default();
    Ok(call.with_agent_access(Access::Read, async move {
        let Some(diagnose) = diagnose else {
            return Err(Response::text(StatusCode::NOT_IMPLEMENTED, "Diagnosis is not configured"));
        };
        // The diagnosis reads the costs of watches and clients from the current recording.
        let _recording = if sample.is_zero() { None } else { record(sample).await };
        Ok(json(&Serialized(diagnose(token).await), pretty))
    }))
}
