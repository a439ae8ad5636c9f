//! An in-process RPC network with loss, delay and partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use locks::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rpc::{
    ByteStream, CallError, Envelope, FeatureLevel, Hop, Request, Response, RestoreOptions,
    RestoreSummary, RpcClient, RpcHandler, SaveOptions, ServerAddress, SnapshotStream,
};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// How long a caller waits for a lost response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects servers by address. Clones share the network.
#[derive(Clone)]
pub(crate) struct RpcNetwork(Arc<Mutex<State>>);

struct State {
    rng: StdRng,
    endpoints: BTreeMap<SocketAddr, Endpoint>,
    cut: BTreeSet<(SocketAddr, SocketAddr)>,
    swallowed: BTreeSet<(SocketAddr, SocketAddr)>,
    /// How long each message waits behind other traffic.
    congestion: Duration,
    loss: f64,
    delay_max: Duration,
    /// How many calls reached each server, by caller and server.
    reached: BTreeMap<(SocketAddr, SocketAddr), u64>,
    /// What each server answers in a handshake.
    levels: BTreeMap<SocketAddr, FeatureLevel>,
}

#[derive(Clone)]
struct Endpoint {
    handler: Arc<dyn RpcHandler>,
    /// Fails in-flight calls when the server disconnects.
    gone: Arc<Notify>,
}

impl RpcNetwork {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            rng: StdRng::seed_from_u64(seed),
            endpoints: BTreeMap::new(),
            cut: BTreeSet::new(),
            swallowed: BTreeSet::new(),
            congestion: Duration::ZERO,
            loss: 0.0,
            delay_max: Duration::from_millis(2),
            reached: BTreeMap::new(),
            levels: BTreeMap::new(),
        })))
    }

    /// Returns the RPC client of the server at `from`.
    pub(crate) fn client(&self, from: SocketAddr) -> SimRpcClient {
        SimRpcClient { rpc_network: self.clone(), from }
    }

    pub(crate) fn connect(&self, address: SocketAddr, handler: Arc<dyn RpcHandler>) {
        let gone = Arc::new(Notify::new());
        self.0.lock().endpoints.insert(address, Endpoint { handler, gone });
    }

    pub(crate) fn set_level(&self, address: SocketAddr, level: FeatureLevel) {
        self.0.lock().levels.insert(address, level);
    }

    /// Returns the server at `to`, if `from` reaches it.
    pub(crate) fn handler(&self, from: SocketAddr, to: SocketAddr) -> Option<Arc<dyn RpcHandler>> {
        let state = self.0.lock();
        let is_lost = state.cut.contains(&(from, to)) || state.swallowed.contains(&(from, to));
        state.endpoints.get(&to).filter(|_| !is_lost).map(|it| Arc::clone(&it.handler))
    }

    /// Stops listening at `address` and fails in-flight calls.
    pub(crate) fn disconnect(&self, address: SocketAddr) {
        let endpoint = self.0.lock().endpoints.remove(&address);
        if let Some(endpoint) = endpoint {
            endpoint.gone.notify_waiters();
        }
    }

    pub(crate) fn cut(&self, from: SocketAddr, to: SocketAddr) {
        self.0.lock().cut.insert((from, to));
    }

    /// Drops all messages in one direction. Unlike after [`Self::cut`], callers never get an error.
    pub(crate) fn swallow(&self, from: SocketAddr, to: SocketAddr) {
        self.0.lock().swallowed.insert((from, to));
    }

    /// Delays all messages behind a long transfer, whose bytes keep arriving.
    pub(crate) fn congest(&self, delay: Duration) {
        self.0.lock().congestion = delay;
    }

    async fn hang_if_swallowed(&self, from: SocketAddr, to: SocketAddr) {
        let is_swallowed = self.0.lock().swallowed.contains(&(from, to));
        if is_swallowed {
            std::future::pending::<()>().await;
        }
    }

    pub(crate) fn set_quality(&self, loss: f64, delay_max: Duration) {
        let mut state = self.0.lock();
        state.loss = loss;
        state.delay_max = delay_max;
    }

    pub(crate) fn heal(&self) {
        self.0.lock().cut.clear();
        self.0.lock().swallowed.clear();
        self.set_quality(0.0, Duration::from_millis(2));
    }

    /// How many calls have reached this server.
    pub(crate) fn reached(&self, address: SocketAddr) -> u64 {
        self.reached_except(address, &[])
    }

    /// How many calls have reached this server from other callers than these.
    pub(crate) fn reached_except(&self, address: SocketAddr, callers: &[SocketAddr]) -> u64 {
        let state = self.0.lock();
        let counts = state.reached.iter();
        let counted = counts.filter(|((from, to), _)| *to == address && !callers.contains(from));
        counted.map(|(_, count)| count).sum()
    }

    /// Returns the delay of a message, or `None` if it is lost.
    fn sample_delay(&self, from: SocketAddr, to: SocketAddr) -> Option<Duration> {
        let mut guard = self.0.lock();
        let state = &mut *guard;
        let is_lost = state.rng.random_bool(state.loss);
        let most = u64::try_from(state.delay_max.as_micros()).unwrap();
        let delay = Duration::from_micros(state.rng.random_range(0..=most));
        (!is_lost && !state.cut.contains(&(from, to))).then_some(delay + state.congestion)
    }

    /// Passes a stream on chunk by chunk, so that a link can fail in the middle of it.
    fn carry(self, from: SocketAddr, to: SocketAddr, mut source: ByteStream) -> ByteStream {
        let (sender, stream) = rpc::byte_stream();
        tokio::spawn(async move {
            while let Some(chunk) = source.next().await {
                sleep(Duration::from_millis(1)).await;
                self.hang_if_swallowed(from, to).await;
                sender.send(chunk).await;
            }
        });
        stream
    }

    async fn deliver<T>(
        self,
        from: SocketAddr,
        to: SocketAddr,
        act: impl FnOnce(Arc<dyn RpcHandler>) -> BoxFuture<'static, Result<T, rpc::ServerError>>,
    ) -> Result<T, CallError> {
        self.hang_if_swallowed(from, to).await;
        let is_cut = self.0.lock().cut.contains(&(from, to));
        if is_cut {
            sleep(REQUEST_TIMEOUT).await;
            return Err(CallError::not_sent(format!("{to}: no route")));
        }
        let lost = || CallError::outcome_unknown(format!("{to}: no answer"));
        let Some(delay) = self.sample_delay(from, to) else {
            sleep(REQUEST_TIMEOUT).await;
            return Err(lost());
        };
        sleep(delay).await;
        let endpoint = {
            let mut state = self.0.lock();
            *state.reached.entry((from, to)).or_default() += 1;
            state.endpoints.get(&to).cloned()
        };
        let Some(Endpoint { handler, gone }) = endpoint else {
            return Err(CallError::not_sent(format!("{to}: connection refused")));
        };
        let mut gone = pin!(gone.notified());
        gone.as_mut().enable();
        let answer = tokio::select! {
            biased;
            () = gone => return Err(lost()),
            answer = act(handler) => answer,
        };
        self.hang_if_swallowed(to, from).await;
        let Some(delay) = self.sample_delay(to, from) else {
            sleep(REQUEST_TIMEOUT).await;
            return Err(lost());
        };
        sleep(delay).await;
        answer.map_err(CallError::Server)
    }
}

/// One server's RPC client.
pub(crate) struct SimRpcClient {
    rpc_network: RpcNetwork,
    from: SocketAddr,
}

impl RpcClient for SimRpcClient {
    fn call_with_envelope(
        &self,
        server: &ServerAddress,
        hop: Hop,
        request: Request,
        envelope: Envelope,
    ) -> BoxFuture<'static, Result<Response, CallError>> {
        let (rpc_network, from, to) = (self.rpc_network.clone(), self.from, server.address);
        Box::pin(rpc_network.deliver(from, to, move |handler| {
            envelope.dispatch(from.ip(), &*handler, hop, request)
        }))
    }

    fn level(&self, server: &ServerAddress) -> BoxFuture<'static, Result<FeatureLevel, CallError>> {
        let (rpc_network, to) = (self.rpc_network.clone(), server.address);
        let ping = self.call(server, Hop::First, Request::Ping);
        Box::pin(async move { ping.await.map(|_| rpc_network.0.lock().levels[&to]) })
    }

    fn last_received(&self, _: &ServerAddress) -> Option<Instant> {
        let is_congested = !self.rpc_network.0.lock().congestion.is_zero();
        is_congested.then(Instant::now)
    }

    fn save(
        &self,
        server: &ServerAddress,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, CallError>> {
        let (rpc_network, from, to) = (self.rpc_network.clone(), self.from, server.address);
        let save = rpc_network.clone().deliver(from, to, move |handler| handler.save(hop, options));
        Box::pin(async move {
            let mut snapshot = save.await?;
            if hop == Hop::Wan {
                snapshot.archive = rpc_network.carry(to, from, snapshot.archive);
            }
            Ok(snapshot)
        })
    }

    fn restore(
        &self,
        server: &ServerAddress,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, CallError>> {
        let (rpc_network, from, to) = (self.rpc_network.clone(), self.from, server.address);
        Box::pin(
            rpc_network.deliver(from, to, move |handler| handler.restore(hop, options, archive)),
        )
    }
}
