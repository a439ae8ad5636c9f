//! `/v1/agent/ready`: the probe of orchestrators and load balancers.

use http_server::{Response, StatusCode};

use crate::call::{Call, ResponseFuture, json};
use crate::json::{Encode, object};

/// Returns 200 if the agent is ready, or else 503. A probe has no token, so it needs no permission.
pub(crate) fn ready(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (readiness, pretty) = (call.api.config.readiness.clone(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let verdict = ReadinessBody(match readiness {
            Some(readiness) => readiness().await,
            None => Err("this agent's readiness is unknown".to_owned()),
        });
        let mut response = json(&verdict, pretty);
        if verdict.0.is_err() {
            response.status = StatusCode::SERVICE_UNAVAILABLE;
        }
        Ok(response)
    }))
}

struct ReadinessBody(Result<(), String>);

impl Encode for ReadinessBody {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Ready", &self.0.is_ok())
                .field("Reason", self.0.as_ref().err().map_or("", String::as_str));
        });
    }
}
