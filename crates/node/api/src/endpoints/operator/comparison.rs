//! `/v1/operator/verify`: the comparison of the servers' states.

use bodies::comparison::StateComparison;
use http_server::Response;
use model::operation;

use crate::call::{Call, ResponseFuture, json};
use crate::error::cluster_error;
use crate::json::Serialized;

/// Compares the states now.
pub(crate) fn verify(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.leader_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let result = cluster.operate(operation::CompareStates, options).await;
        let comparison = result.map_err(|error| cluster_error(&error))?;
        Ok(json(&Serialized(StateComparison::from(&comparison)), pretty))
    }))
}
