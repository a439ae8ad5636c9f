//! `/v1/operator/replication`: the replication of keys from other datacenters.

use bodies::kv_replication::KvReplication;
use http_server::{Response, StatusCode};
use model::{Command, KvReplicationOp, KvReplicationState, KvReplicationStatus, Text, operation};

use crate::call::{Call, ResponseFuture, json};
use crate::endpoints::operator::operate;
use crate::error::{bad_request, cluster_error};
use crate::json::Serialized;
use crate::percent::{self, Part};

/// Returns the status of each replication.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let pretty = call.pretty();
    Ok(operate(&call, operation::KvReplication, move |list| {
        let bodies = list.iter().map(|status| KvReplication::new(status, advice(status)));
        json(&Serialized(Vec::from_iter(bodies)), pretty)
    }))
}

/// Deletes the copies whose deletion is held.
pub(crate) fn accept_deletions(call: Call<'_>) -> Result<ResponseFuture, Response> {
    change_replica(&call, KvReplicationOp::AcceptDeletions)
}

/// Turns copies into ordinary keys.
pub(crate) fn forget(call: Call<'_>) -> Result<ResponseFuture, Response> {
    change_replica(&call, KvReplicationOp::Forget)
}

fn change_replica(
    call: &Call<'_>,
    op: fn(Text) -> KvReplicationOp,
) -> Result<ResponseFuture, Response> {
    let Some(prefix) = call.query.get("target_prefix") else {
        return Err(bad_request("Must specify ?target_prefix of the replication"));
    };
    let command = Command::KvReplication(op(Text::from(prefix)));
    let (cluster, options) = (call.api.cluster.clone(), call.write_options());
    Ok(ResponseFuture::new(async move {
        cluster.write(command, options).await.map_err(|error| cluster_error(&error))?;
        Ok(Response::new(StatusCode::OK))
    }))
}

/// Returns the next step for the operator; empty if none is needed.
fn advice(status: &KvReplicationStatus) -> String {
    let mut advice = String::from(if status.held > 0 {
        "The source lacks keys without a record of their deletion. Restore them there, or delete the copies with \
         POST /v1/operator/replication/accept-deletions"
    } else if status.state == KvReplicationState::Stopped {
        "The responding server does not run this replication. If it was removed from kv_replication, discard its \
         record with DELETE /v1/operator/replication"
    } else {
        return String::new();
    });
    advice.push_str("?target_prefix=");
    percent::encode(&status.target_prefix, Part::Query, &mut advice);
    advice
}
