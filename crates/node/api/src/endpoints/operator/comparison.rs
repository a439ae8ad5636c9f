//! `/v1/operator/verify`: the comparison of the servers' states.

use http_server::Response;
use model::{ComparedServer, StateComparison, StateStatus, operation};

use crate::call::{Call, ResponseFuture, json};
use crate::error::cluster_error;
use crate::json::{Encode, object};

/// Compares the states now.
pub(crate) fn verify(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.leader_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let result = cluster.operate(operation::CompareStates, options).await;
        Ok(json(&result.map_err(|error| cluster_error(&error))?, pretty))
    }))
}

impl Encode for StateComparison {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Mismatch", &self.has_mismatch())
                .field("LogIndex", &self.log_index)
                .field("Servers", &self.servers);
        });
    }
}

impl Encode for ComparedServer {
    fn encode(&self, out: &mut Vec<u8>) {
        let reason = if let StateStatus::NotCompared(it) = self.status { it.reason() } else { "" };
        object(out, |o| {
            o.field("Name", &self.server.node)
                .field("Address", &self.server.address)
                .field("Leader", &self.server.leader)
                .field("Voter", &self.server.voter)
                .field("Status", self.status.name())
                .field("Reason", reason)
                .field("Tables", &self.tables);
        });
    }
}
