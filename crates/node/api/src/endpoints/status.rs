//! `/v1/status/`: the Raft leader and peers. Any server can respond.

use http_server::Response;
use model::{Peers, operation};
use rpc::OperateOptions;

use crate::call::{Call, ResponseFuture, json};
use crate::error::cluster_error;

/// Returns the address of the leader, or an empty string without one.
pub(crate) fn leader(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(read_peers(&call, |peers, pretty| json(&peers.leader, pretty)))
}

/// Returns the addresses of all voters.
pub(crate) fn peers(call: Call<'_>) -> Result<ResponseFuture, Response> {
    Ok(read_peers(&call, |peers, pretty| json(&peers.servers, pretty)))
}

fn read_peers(call: &Call<'_>, render: fn(&Peers, bool) -> Response) -> ResponseFuture {
    let pretty = call.pretty();
    let cluster = call.api.cluster.clone();
    let options = OperateOptions { datacenter: call.datacenter(), ..OperateOptions::default() };
    ResponseFuture::new(async move {
        match cluster.operate(operation::Peers, options).await {
            Ok(peers) => Ok(render(&peers, pretty)),
            Err(error) => Err(cluster_error(&error)),
        }
    })
}
