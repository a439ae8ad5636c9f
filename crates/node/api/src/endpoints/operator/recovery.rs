//! `/v1/operator/recovery`: an operator's recovery of a cluster without a leader, and the acknowledgement of past ones.

use bodies::recovery::{RecordedRecovery, RecoveryRequest};
use http_server::{Response, StatusCode};
use model::operation;

use crate::call::{Call, ResponseFuture, collect_json, decode_optional_body, json, json_list};
use crate::error::{bad_request, cluster_error};
use crate::json::{Serialized, deserialize};

/// Shows the plan of a recovery, or starts it. The server that gets the request answers it itself.
///
/// The agent's own check of tokens won't do: it is off without `acl_enforce_version_8`, and follows `acl_down_policy`.
pub(crate) fn recover(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, token, pretty) = (call.api.clone(), call.token(), call.pretty());
    let Some(authorize) = api.config.authorize_recovery.clone() else {
        return Err(bad_request("This is a client agent; send the request to a server"));
    };
    if call.query.non_empty("dc").is_some_and(|name| name != api.agent.datacenter().as_bytes()) {
        return Err(bad_request(
            "A recovery is never forwarded; send the request to a server of that datacenter",
        ));
    }
    Ok(ResponseFuture::new(async move {
        authorize(token).await.map_err(|error| cluster_error(&error))?;
        let request = decode_request(&collect_json(&api, call.body).await?)?;
        let Some(recover) = api.config.recover.clone() else {
            return Err(conflict(
                "This server has no data directory, so it can't recover a cluster",
            ));
        };
        let plan = recover(request).await.map_err(conflict)?;
        Ok(json(&Serialized(plan), pretty))
    }))
}

/// The error quotes nothing of the body, which may have a recovery key in any place.
pub(crate) fn decode_request(bytes: &[u8]) -> Result<RecoveryRequest, Response> {
    decode_optional_body(bytes, deserialize).map_err(|_| {
        bad_request(
            "Request decode failed: expected a JSON object with only the strings Plan and Identity",
        )
    })
}

fn conflict(text: impl Into<String>) -> Response {
    Response::text(StatusCode::CONFLICT, text.into())
}

/// Acknowledges all recoveries, and lists those that were not acknowledged before.
pub(crate) fn acknowledge(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.leader_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let records = cluster.operate(operation::AcknowledgeRecoveries, options).await;
        let records = records.map_err(|error| cluster_error(&error))?;
        let recoveries = records.iter().map(RecordedRecovery::from);
        Ok(json_list(recoveries.map(Serialized).collect(), pretty))
    }))
}
