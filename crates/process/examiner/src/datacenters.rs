//! Asks the leader which datacenters have joined this one, with the caller's token.

use authority::tokens::datacenter_of;
use model::trust::{TrustRequest, TrustResponse};
use model::{Text, operation};
use rpc::{Cluster, OperateOptions};

use super::timeout::bounded;

/// Returns those that are not in the WAN pool. Other facts show a missing leader or permission.
pub(super) async fn absent(cluster: &Cluster, token: Text) -> Vec<String> {
    let options = OperateOptions { token, ..OperateOptions::default() };
    let status = cluster.operate(operation::Trust(Box::new(TrustRequest::Status)), options.clone());
    let (status, present) =
        tokio::join!(bounded(status), bounded(cluster.operate(operation::Datacenters, options)));
    let (Ok(TrustResponse::Status(status)), Ok(present)) =
        (status.map(|response| *response), present)
    else {
        return Vec::new();
    };
    let joined = status.nodes.iter().filter_map(datacenter_of);
    joined
        .filter(|name| present.iter().all(|datacenter| datacenter != name))
        .map(str::to_owned)
        .collect()
}
