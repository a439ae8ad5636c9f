//! `/v1/operator/limits`: the budgets and the load of the lanes.

use bodies::lanes::{Limits, LimitsInput};
use http_server::Response;
use model::{Command, Lane, operation};

use crate::call::{Call, ResponseFuture, collect_json, json};
use crate::endpoints::operator::operate;
use crate::error::{bad_request, cluster_error};
use crate::json::{DecodeError, Serialized, decode, deserialize};

/// Returns the budget and the load of each lane.
pub(crate) fn limits(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let pretty = call.pretty();
    Ok(operate(&call, operation::Limits, move |lanes| {
        json(&Serialized(Limits::from(&lanes[..])), pretty)
    }))
}

/// Changes the budgets of the lanes that the body names.
pub(crate) fn set_limits(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, options, pretty) = (call.api.clone(), call.write_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let limits = decode_limits(&collect_json(&api, call.body).await?)
            .map_err(|cause| bad_request(format!("Error parsing limits: {cause}")))?;
        let result = api.cluster.write(Command::LimitsSet(limits), options).await;
        result.map_err(|error| cluster_error(&error))?;
        Ok(json(&true, pretty))
    }))
}

/// Decodes the budgets of the lanes that a body names.
pub(crate) fn decode_limits(body: &[u8]) -> Result<Vec<(Lane, u64)>, DecodeError> {
    decode(body, deserialize).map(LimitsInput::into_budgets)
}
