//! `/v1/operator/capacity`: how full the cluster is.

use bodies::capacity::Capacity;
use http_server::Response;
use model::operation;

use crate::call::{Call, ResponseFuture, json};
use crate::error::report_error;
use crate::json::Serialized;

/// Returns the size of the state, its limit, and the fastest writers.
pub(crate) fn report(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let cluster = call.api.cluster.clone();
    let options = super::options(&call);
    let pretty = call.pretty();
    Ok(ResponseFuture::new(async move {
        let result = cluster.operate(operation::Capacity, options).await;
        let capacity = result.map_err(|error| report_error(&error))?;
        Ok(json(&Serialized(Capacity::from(&*capacity)), pretty))
    }))
}
