//! `/v1/operator/generation/keep`: an operator's choice between clusters with different histories.

use bodies::generation::GenerationChoice;
use http_server::Response;
use model::{Access, Resource};

use crate::call::{Call, ResponseFuture, json};
use crate::error::{bad_request, cluster_error};
use crate::json::Serialized;

/// The agent answers it itself: the server that gets the request is of the side that stays.
pub(crate) fn keep(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let id = call.query.non_empty("id").ok_or_else(|| bad_request("Missing generation id"))?;
    let id = String::from_utf8_lossy(id).into_owned();
    let (keep, pretty) = (call.api.config.keep_generation.clone(), call.pretty());
    let authorization = call.authorization();
    Ok(ResponseFuture::new(async move {
        let permission = authorization.await?.require(Resource::Operator, b"", Access::Write);
        permission.map_err(|error| cluster_error(&error))?;
        let keep = keep.ok_or_else(|| {
            bad_request("This is a client agent; send the request to a server of the generation")
        })?;
        let fenced = keep(id).await.map_err(bad_request)?;
        Ok(json(&Serialized(GenerationChoice { fenced }), pretty))
    }))
}
