//! `/v1/agent/doctor`: the findings about this agent and its servers.

use std::sync::Arc;

use futures::future::BoxFuture;
use model::{Access, Text};

use crate::agent_profile::{record, sample_duration};
use crate::agent_self::Encoded;
use crate::call::{Call, ResponseFuture, json};
use crate::http::{Response, StatusCode};

/// Returns the findings as JSON. The argument is the token with which to read the catalog.
pub type Diagnose = Arc<dyn Fn(Text) -> BoxFuture<'static, String> + Send + Sync>;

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
        Ok(json(&Encoded(diagnose(token).await), pretty))
    }))
}
