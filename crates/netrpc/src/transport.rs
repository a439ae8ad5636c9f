//! The server side of the connections of HashiCorp's agents.

mod multiplexed;
mod pacing;
mod sequential;
mod snapshots;
#[cfg(test)]
mod tests;

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use model::Error;
use rpc::{Admission, Cluster, HashicorpConnection, HashicorpHandler, HashicorpProtocol, Source};

use crate::Caller;
use crate::framing::CallHeader;
use crate::inbound::{Config, Methods};

/// The largest request, as between our own members.
const REQUEST_MAX: usize = 8 << 20;

/// An agent connects because it has a request. A connection without one occupies a permit for nothing.
pub(crate) const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Agents close their idle connections after two minutes.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Cached to avoid a registry lookup on each request.
static REQUESTS: LazyLock<metrics::Counter> =
    LazyLock::new(|| metrics::counter!("consul.rpc.request"));

/// Returns whether this server must not answer from its state yet, because it waits for that of the cluster that it replaces.
pub type IsHeld = Arc<dyn Fn() -> bool + Send + Sync>;

/// Runs a call with its method and body.
pub(crate) type Dispatch =
    Arc<dyn Fn(String, Bytes, Caller) -> BoxFuture<'static, CallResult> + Send + Sync + 'static>;

/// The encoded body of a response, or the text of its error.
type CallResult = Result<Vec<u8>, String>;

/// Returns the handler that [`rpc::Listener::with_hashicorp`] takes.
pub fn handler(cluster: Cluster, config: Config) -> HashicorpHandler {
    let is_held = Arc::clone(&config.is_held);
    let methods = Arc::new(Methods::new(cluster.clone(), config));
    let dispatch: Dispatch = Arc::new(move |method, body, caller| {
        let methods = Arc::clone(&methods);
        Box::pin(async move { methods.call(&method, body, &caller).await })
    });
    handler_with(dispatch, cluster, is_held)
}

pub(crate) fn handler_with(
    dispatch: Dispatch,
    cluster: Cluster,
    is_held: IsHeld,
) -> HashicorpHandler {
    Arc::new(move |connection| {
        let HashicorpConnection { stream, protocol, received, address, admission } = connection;
        let caller = Caller { address, is_insecure: protocol == HashicorpProtocol::InsecureCalls };
        let calls = |admission| Calls { dispatch: Arc::clone(&dispatch), caller, admission };
        let state = |admission| StateAccess {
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
                Box::pin(snapshots::serve(stream, received, caller, state(admission)))
            }
            HashicorpProtocol::Grpc => Box::pin(crate::streaming::serve(stream, state(admission))),
        }
    })
}

/// What snapshots and streams use in place of [`Methods`].
pub(crate) struct StateAccess {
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

/// Starts the calls of one connection.
struct Calls {
    dispatch: Dispatch,
    caller: Caller,
    admission: Admission,
}

impl Calls {
    /// Returns the future of a call, which yields the header and the body of the response.
    fn start(&self, header: CallHeader, body: Bytes) -> impl Future<Output = [Vec<u8>; 2]> + use<> {
        REQUESTS.increment(1);
        let is_urgent = matches!(&*header.method, "Session.Renew" | "Session.Apply");
        let admitted = self
            .admission
            .admit(body.len(), is_urgent)
            .map(|permit| (permit, (self.dispatch)(header.method.clone(), body, self.caller)));
        let source = Source::Address(self.caller.address);
        async move {
            let result = match admitted {
                Ok((_permit, call)) => {
                    let call = AssertUnwindSafe(rpc::with_source(source, call)).catch_unwind();
                    call.await.unwrap_or_else(|_| {
                        tracing::error!("the handler of {} panicked", header.method);
                        Err("the handler of the request panicked".to_owned())
                    })
                }
                Err(error) => Err(crate::codec::error_text(&error)),
            };
            header.respond(result)
        }
    }
}
