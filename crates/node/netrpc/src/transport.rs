//! The server side of the connections of HashiCorp's agents.

mod call;
mod multiplexed;
mod pacing;
mod sequential;
mod snapshots;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::Error;
use rpc::{Admission, Cluster, HashicorpConnection, HashicorpHandler, HashicorpProtocol};

use self::call::Calls;
use crate::Caller;
use crate::inbound::{CallResult, Config, Methods};

/// The largest request, as between our own members.
const REQUEST_MAX: usize = 8 << 20;

/// An agent connects because it has a request. A connection without one occupies a permit for nothing.
pub(crate) const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Agents close their idle connections after two minutes.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns whether this server must not answer from its state yet, because it waits for that of the cluster that it replaces.
pub type IsHeld = Arc<dyn Fn() -> bool + Send + Sync>;

/// Runs a call with its method and body.
pub(crate) type Dispatch =
    Arc<dyn Fn(&str, Bytes, Caller) -> BoxFuture<'static, CallResult> + Send + Sync + 'static>;

/// Returns the handler that [`rpc::Listener::with_hashicorp`] takes.
pub fn handler(cluster: Cluster, config: Config) -> HashicorpHandler {
    let is_held = Arc::clone(&config.is_held);
    let methods = Arc::new(Methods::new(cluster.clone(), config));
    let dispatch: Dispatch =
        Arc::new(move |method, body, caller| methods.call(method, body, caller));
    handler_with(dispatch, cluster, is_held)
}

pub(crate) fn handler_with(
    dispatch: Dispatch,
    cluster: Cluster,
    is_held: IsHeld,
) -> HashicorpHandler {
    Arc::new(move |connection| {
        let HashicorpConnection { stream, protocol, received, address, admission } = connection;
        let calls = |admission| Calls {
            dispatch: Arc::clone(&dispatch),
            caller: Caller::new(address, protocol == HashicorpProtocol::InsecureCalls),
            admission,
        };
        let state = |admission| StateAccess {
            caller: address,
            cluster: cluster.clone(),
            is_held: Arc::clone(&is_held),
            admission,
        };
        match protocol {
            HashicorpProtocol::Calls | HashicorpProtocol::InsecureCalls => {
                Box::pin(sequential::serve(stream, calls(admission)))
            }
            HashicorpProtocol::Yamux => {
                Box::pin(multiplexed::serve(stream, received, calls(admission)))
            }
            HashicorpProtocol::Snapshot => {
                Box::pin(snapshots::serve(stream, received, state(admission)))
            }
            HashicorpProtocol::Grpc => Box::pin(crate::streaming::serve(stream, state(admission))),
        }
    })
}

/// What snapshots and streams use in place of [`Methods`].
pub(crate) struct StateAccess {
    pub(crate) caller: std::net::IpAddr,
    pub(crate) cluster: Cluster,
    pub(crate) is_held: IsHeld,
    pub(crate) admission: Admission,
}

impl StateAccess {
    /// Fails while the server is held.
    pub(crate) fn check_released(&self) -> Result<(), Error> {
        if (self.is_held)() { Err(Error::NoLeader) } else { Ok(()) }
    }
}
