//! `/v1/agent/takeover/trial`: one connection with this server's certificates or gossip keys, which changes nothing.

use std::net::SocketAddr;

use bodies::takeover::TrialOutcome;
use http_server::Response;
use model::{Access, Resource};

use crate::call::{Call, ResponseFuture, json};
use crate::error::{bad_request, cluster_error};
use crate::json::Serialized;

/// A connection that a server is to try.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trial {
    /// What it carries.
    pub kind: TrialKind,
    /// The port of gossip or of RPC at the other side.
    pub address: SocketAddr,
    /// The datacenter of the other side; `None` for this one.
    pub datacenter: Option<String>,
}

/// A kind of connection between agents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrialKind {
    /// An exchange of the LAN pool.
    Gossip,
    /// An exchange of the WAN pool.
    GossipWan,
    /// A call, as this server makes them.
    Rpc,
    /// A call without TLS.
    Plaintext,
    /// A call with TLS. With a domain, the other side must have a server's name in it.
    Tls(Option<String>),
    /// A call of an agent that has no certificate yet.
    AutoEncrypt,
}

/// The agent answers it itself, since the connections of each server count, also without a leader.
pub(crate) fn trial(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let text = |name| call.query.non_empty(name).map(|it| String::from_utf8_lossy(it).into_owned());
    let kind = match text("kind").as_deref() {
        Some("gossip") => TrialKind::Gossip,
        Some("gossip-wan") => TrialKind::GossipWan,
        Some("rpc") => TrialKind::Rpc,
        Some("plaintext") => TrialKind::Plaintext,
        Some("tls") => TrialKind::Tls(text("domain")),
        Some("auto-encrypt") => TrialKind::AutoEncrypt,
        _ => {
            return Err(bad_request(
                "Invalid kind: expected gossip, gossip-wan, rpc, plaintext, tls or auto-encrypt",
            ));
        }
    };
    let address = text("address").and_then(|it| it.parse().ok());
    let address =
        address.ok_or_else(|| bad_request("Invalid address: expected an IP address and a port"))?;
    let trial = Trial { kind, address, datacenter: text("peer-dc") };
    let (connect, pretty) = (call.api.config.try_connection.clone(), call.pretty());
    let authorization = call.authorization();
    Ok(ResponseFuture::new(async move {
        let permission = authorization.await?.require(Resource::Operator, b"", Access::Write);
        permission.map_err(|error| cluster_error(&error))?;
        let connect = connect
            .ok_or_else(|| bad_request("This is a client agent; send the request to a server"))?;
        let outcome = match connect(trial).await {
            Ok(()) => TrialOutcome { connected: true, error: String::new() },
            Err(error) => TrialOutcome { connected: false, error: error.to_string() },
        };
        Ok(json(&Serialized(outcome), pretty))
    }))
}
