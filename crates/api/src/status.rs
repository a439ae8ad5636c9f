//! `/v1/status/`: the Raft leader and peers. Any server can respond.

use model::Peers;

use crate::call::{Call, ResponseFuture, json};
use crate::error::cluster_error;
use crate::http::Response;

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
    ResponseFuture::new(async move {
        let peers = cluster.peers().await.map_err(|error| cluster_error(&error))?;
        Ok(render(&peers, pretty))
    })
}
