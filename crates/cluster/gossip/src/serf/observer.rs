//! Asks a member for its list of members, without entering its pool.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use super::envelope::Envelope;
use super::message::kind;
use super::state::State;
use super::sync::describe;
use crate::config::Config;
use crate::member::Member;
use crate::metrics::Metrics;
use crate::network::NetworkFuture;
use crate::sockets;

/// A client of the gossip port. It binds no port, and the members that it asks learn nothing of it.
#[derive(Debug)]
pub struct Observer {
    envelope: Envelope,
    metrics: &'static Metrics,
    rng: ChaCha8Rng,
}

/// The response of a member to an [`Observer`].
#[derive(Debug, Clone)]
pub struct Listing {
    /// The members that it knows.
    pub members: Vec<Member>,
    /// The member that has responded; `None` if it is one of HashiCorp's agents, which don't say that.
    pub responder: Option<Member>,
    /// The responder's running time with its [`Config::head_start`], in whole seconds; `None` before release 0.8.0.
    pub seniority: Option<Duration>,
}

impl Observer {
    /// Creates an observer with the keys and the seed of this configuration.
    pub fn new(config: &Config) -> Self {
        Self {
            envelope: Envelope::new(config),
            metrics: Metrics::of(config.kind),
            rng: ChaCha8Rng::seed_from_u64(config.seed),
        }
    }

    /// Asks the member at this address, and waits for at most `limit`.
    pub fn ask(
        &mut self,
        address: SocketAddr,
        limit: Duration,
    ) -> NetworkFuture<'static, io::Result<Listing>> {
        let request = self.envelope.wrap_stream(State::default().encode(), false, &mut self.rng);
        let exchange = sockets::exchange(address, request, limit, self.metrics);
        let envelope = self.envelope.clone();
        Box::pin(async move {
            let response = exchange.await?;
            let content = envelope.unwrap_stream(&response).map_err(io::Error::other)?;
            let [kind::STATE, encoded @ ..] = &*content else {
                return Err(io::Error::other("it has refused the request"));
            };
            let state = State::decode(encoded).map_err(io::Error::other)?;
            Ok(Listing::of(&state, Instant::now()))
        })
    }
}

impl Listing {
    fn of(state: &State<'_>, now: Instant) -> Self {
        // Our agents list themselves first.
        let own = state.nodes.first().filter(|_| state.known.is_some());
        Self {
            members: state.nodes.iter().map(|node| describe(node, now).member()).collect(),
            responder: own.map(|node| describe(node, now).member()),
            seniority: own.and_then(|node| node.age).map(Duration::from_secs),
        }
    }
}
