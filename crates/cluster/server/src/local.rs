//! This server's settings and its handles to the layers below. All other parts build on it.

pub(crate) mod addresses;
pub(crate) mod capacity;
pub(crate) mod clock;
pub(crate) mod config;
pub(crate) mod directory;
pub(crate) mod gate;
pub(crate) mod known_rooms;
pub(crate) mod no_peers;
pub(crate) mod own;
pub(crate) mod replication_token;
pub(crate) mod revoked;
pub(crate) mod state_age;
pub(crate) mod too_old;
pub(crate) mod transport;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use consensus::{Consensus, Peer, Transport};
use gossip::Gossip;
use journal::Journal;
use locks::Mutex;
use protocol::Feature;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rpc::RpcClient;
use state::StoreReader;
use tokio::time::Instant;
use uuid::Uuid;

use self::addresses::Addresses;
use self::capacity::Capacity;
use self::clock::WallClock;
use self::config::{BootstrapMode, Config};
use self::gate::ServingGate;
use self::replication_token::ReplicationToken;
use self::too_old::TooOld;

/// This server as a member of its cluster. It knows no request and no duty.
pub(crate) struct LocalServer {
    pub(crate) config: Config,
    pub(crate) start: BootstrapMode,
    pub(crate) replication_token: ReplicationToken,
    pub(crate) consensus: Consensus,
    pub(crate) state: StoreReader,
    pub(crate) journal: Journal,
    /// Sends messages on the connection that only servers have.
    pub(crate) transport: Arc<dyn Transport>,
    /// Sends requests to other servers.
    pub(crate) rpc: Arc<dyn RpcClient>,
    /// The LAN gossip pool.
    pub(crate) gossip: Option<Gossip>,
    /// The WAN gossip pool.
    pub(crate) wan: Option<Gossip>,
    /// The current addresses of the other servers.
    pub(crate) addresses: Addresses,
    pub(crate) capacity: Capacity,
    pub(crate) too_old: TooOld,
    /// Verifies bearer tokens.
    pub(crate) logins: login::Verifier,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) started: Instant,
    pub(crate) ids: IdGenerator,
    /// The highest index of the stale reads that the leader has answered in this server's place.
    pub(crate) relayed_index: AtomicU64,
    /// Whether its state differs from that of the majority. Only its repair writes this.
    pub(crate) quarantined: AtomicBool,
    pub(crate) gate: Arc<ServingGate>,
    /// Why there is no leader, once this server knows that it is revoked.
    pub(crate) revocation: std::sync::OnceLock<model::Error>,
}

impl LocalServer {
    /// Whether this server has the cluster's state, however old. Without it, "not found" would mean "unknown".
    pub(crate) fn has_state(&self) -> bool {
        self.consensus.has_state()
    }

    /// Whether this server must not use its state.
    pub(crate) fn is_quarantined(&self) -> bool {
        self.quarantined.load(Ordering::SeqCst)
    }

    /// Whether its state is older than a stale read that it has relayed, so that an answer from it would go back.
    pub(crate) fn is_behind_relayed_reads(&self) -> bool {
        let relayed = self.relayed_index.load(Ordering::Relaxed);
        relayed > 0 && self.state.view().index() < relayed
    }

    /// Returns the other members of its Raft configuration, voters first.
    pub(crate) fn peers(&self) -> Vec<Peer> {
        let consensus::Status { voters, learners, .. } = self.consensus.status();
        voters.into_iter().chain(learners).filter(|peer| peer.id != self.consensus.id()).collect()
    }

    /// Returns the name of a request's machine. A request without a source is one of this server's own agent.
    pub(crate) fn machine(&self, source: Option<rpc::Source>) -> String {
        source
            .map_or_else(|| self.config.advertise_address.to_string(), |source| source.to_string())
    }

    /// Whether a request that names this datacenter is for the server's own.
    pub(crate) fn serves(&self, datacenter: &[u8]) -> bool {
        datacenter.is_empty() || datacenter == self.config.datacenter.as_bytes()
    }

    /// Whether the cluster has finished the upgrade that a feature needs, as far as this server has applied the log.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.state.view().has(feature)
    }

    /// Whether this server's datacenter keeps a replica of the ACL datacenter's objects.
    pub(crate) fn replicates_acls(&self) -> bool {
        self.config.is_acl_secondary() && !self.replication_token.get().is_empty()
    }
}

/// A source of random ids. Without a seed, its 256 bits come from the system.
pub(crate) struct IdGenerator(Mutex<StdRng>);

impl IdGenerator {
    pub(crate) fn new(seed: Option<u64>) -> Self {
        Self(Mutex::new(seed.map_or_else(rand::make_rng, StdRng::seed_from_u64)))
    }

    /// Returns a new random id.
    pub(crate) fn generate(&self) -> Uuid {
        let mut bytes = [0; 16];
        self.0.lock().fill_bytes(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }
}
