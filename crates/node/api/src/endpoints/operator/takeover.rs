//! `/v1/operator/takeover`: the phase and the plan of a takeover.

use bodies::takeover::{TakeoverInput, TakeoverStatus};
use http_server::Response;
use model::takeover::{Change, Phase};
use model::{Command, CommandResponse, Index, operation};
use serde_json::Value;

use crate::call::options::parse_u64;
use crate::call::{Call, ResponseFuture, collect_json, json};
use crate::endpoints::operator::operate;
use crate::error::{bad_request, cluster_error};
use crate::json::Serialized;

/// Returns where the takeover stands.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let pretty = call.pretty();
    Ok(operate(&call, operation::Takeover, move |status| {
        json(&Serialized(TakeoverStatus::from(&*status)), pretty)
    }))
}

/// Replaces the phase and the plan, if the entry has the index in `?cas`.
pub(crate) fn set(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let invalid =
        || bad_request("Error parsing cas value: expected the ModifyIndex of the takeover");
    let cas = call.query.get("cas").and_then(parse_u64).ok_or_else(invalid)?;
    let (api, options, pretty) = (call.api.clone(), call.write_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let change = decode_change(&collect_json(&api, call.body).await?, cas)?;
        let result = api.cluster.write(Command::Takeover(Box::new(change)), options).await;
        let response = result.map_err(|error| cluster_error(&error))?;
        Ok(json(&(response == CommandResponse::Applied(true)), pretty))
    }))
}

/// Decodes the body. Unlike other requests, it must be one whole value with the exact names of the fields.
pub(crate) fn decode_change(body: &[u8], cas: Index) -> Result<Change, Response> {
    let invalid = |cause: &str| bad_request(format!("Error parsing takeover: {cause}"));
    let body = serde_json::from_slice::<Value>(body).and_then(serde_json::from_value);
    let body: TakeoverInput = body.map_err(|error| invalid(&error.to_string()))?;
    let phase = Phase::ALL.into_iter().find(|phase| body.phase == phase.name());
    let phase = phase.ok_or_else(|| invalid("Phase must be awaiting, serving or handed-back"))?;
    let plan = body.plan.ok_or_else(|| invalid("Plan is missing"))?.to_string();
    let change = Change { phase, plan, cas };
    change.validate().map_err(|error| invalid(&error.to_string()))?;
    Ok(change)
}
