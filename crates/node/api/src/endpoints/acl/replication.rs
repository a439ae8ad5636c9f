//! `/v1/acl/replication`: the replica of the ACL datacenter's tokens. Unlike the other ACL endpoints, these respect `?dc`.

use http_server::Response;
use jiff::Timestamp;
use model::{AclReplicationStatus, operation};

use crate::call::{Call, ResponseFuture, json};
use crate::error::cluster_error;
use crate::json::{Encode, object};

/// Returns the status of ACL replication.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.leader_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let show = |status: &AclReplicationStatus| json(status, pretty);
        match cluster.operate(operation::AclReplication, options).await {
            Ok(status) => Ok(show(&status)),
            Err(error) => Err(cluster_error(&error)),
        }
    }))
}

/// Deletes the tokens that the replica has retained after the ACL datacenter lost them.
pub(crate) fn accept_loss(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.leader_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let result = cluster.operate(operation::AclReplicationAcceptLoss, options).await;
        result.map_err(|error| cluster_error(&error))?;
        Ok(json(&true, pretty))
    }))
}

impl Encode for AclReplicationStatus {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Enabled", &self.enabled)
                .field("Running", &self.running)
                .field("SourceDatacenter", &self.source_datacenter)
                .field("ReplicatedIndex", &self.replicated_index)
                .field("LastSuccess", &rfc3339(self.last_success_ms))
                .field("LastError", &rfc3339(self.last_error_ms))
                // Policies, roles and tokens are copied together.
                .field("ReplicationType", if self.enabled { "tokens" } else { "" })
                .field("ReplicatedRoleIndex", &self.replicated_index)
                .field("ReplicatedTokenIndex", &self.replicated_index)
                .field("LastErrorMessage", &self.last_error_message);
            if self.retained_tokens > 0 {
                o.field("RetainedTokens", &self.retained_tokens);
            }
        });
    }
}

/// Formats a time in whole seconds, and `None` as Go's zero time.
pub(crate) fn rfc3339(ms: Option<u64>) -> String {
    let time = ms.and_then(|ms| Timestamp::from_second(i64::try_from(ms / 1000).ok()?).ok());
    time.map_or_else(|| "0001-01-01T00:00:00Z".to_owned(), |time| time.to_string())
}
