//! `/v1/agent/ready`: the probe of orchestrators and load balancers.

use bodies::agent::Readiness;
use http_server::{Response, StatusCode};

use crate::call::{Call, ResponseFuture, json};
use crate::json::Serialized;

/// Returns 200 if the agent is ready, or else 503. A probe has no token, so it needs no permission.
pub(crate) fn ready(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (readiness, pretty) = (call.api.config.readiness.clone(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let verdict = match readiness {
            Some(readiness) => readiness().await,
            None => Err("this agent's readiness is unknown".to_owned()),
        };
        let body = Readiness { ready: verdict.is_ok(), reason: verdict.err().unwrap_or_default() };
        let mut response = json(&Serialized(&body), pretty);
        if !body.ready {
            response.status = StatusCode::SERVICE_UNAVAILABLE;
        }
        Ok(response)
    }))
}
