//! A machine that has joined, and the agent that it runs: a real server or a client's backend, with encrypted gossip.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authority::directory::{Credentials, Identity};
use authority::{PrivateKey, revocation};
use consensus::sim::Storage;
use gossip::member_file::MemoryStorage;
use gossip::{Gossip, Keyring};
use locks::Mutex;
use model::DefaultPolicy;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{Cluster, FeatureLevel, Pool, RemoteBackend, ServerList};
use server::{BootstrapMode, Dependencies, PoolTransport, Server, TrustConfig, TrustTable};
use tokio::task::JoinSet;

use super::fleet::{CERTIFICATE_TTL, DOMAIN, Fleet, PRIMARY, server_slots};
use super::keeper::Keeper;
use super::links::{Dialer, Tls};
use crate::check::Violation;
use crate::cluster::{NODE_ID_TAG, plain_config};
use crate::network::{address, pool_address};

/// How long gossip keeps a member that has failed or left. It stands for days, which only the calendar skips.
const REAPED_AFTER: Duration = Duration::from_secs(8);

/// What a machine has before it joins.
pub(super) struct Host {
    pub(super) slot: usize,
    pub(super) name: String,
    pub(super) datacenter: &'static str,
    pub(super) is_server: bool,
    pub(super) key: Arc<PrivateKey>,
    /// Whether its revocation was acknowledged.
    pub(super) is_revoked: AtomicBool,
}

impl Host {
    /// Returns a machine with a new key.
    pub(super) fn new(slot: usize, name: String, datacenter: &'static str) -> Self {
        let (is_server, key) = (server_slots(datacenter).contains(&slot), PrivateKey::generate());
        Self { slot, name, datacenter, is_server, key: Arc::new(key), is_revoked: false.into() }
    }

    pub(super) fn key_hash(&self) -> model::Text {
        authority::hash(&self.key.public_key())
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Relaxed)
    }
}

/// The directory `identity`.
pub(super) struct Disk {
    pub(super) credentials: Credentials,
    pub(super) is_full: bool,
}

/// A running agent.
pub(super) struct Agent {
    pub(super) host: Arc<Host>,
    pub(super) disk: Arc<Mutex<Disk>>,
    /// The identity in use, which the disk may lack.
    pub(super) identity: Mutex<Identity>,
    pub(super) tls: Arc<Tls>,
    pub(super) lan: Gossip,
    pub(super) wan: Option<Gossip>,
    pub(super) server: Option<Arc<Server>>,
    pub(super) remote: Option<RemoteBackend>,
    pub(super) cluster: Cluster,
}

impl Agent {
    /// Returns a server's table of the authority; an empty one for a client agent.
    pub(super) fn table(&self) -> TrustTable {
        self.server.as_ref().map(|it| it.trust()).unwrap_or_default()
    }

    pub(super) fn identity(&self) -> Identity {
        self.identity.lock().clone()
    }

    /// Bars the servers that it has heard of, and the nodes in its table.
    pub(super) fn enforce_revocations(&self) {
        let (heard, table) = (self.identity().barred_servers(|_, _| false), self.table());
        let stored = table.revoked().map(|it| it.key_hash.clone());
        self.tls.set_revoked(stored.chain(heard).collect());
    }
}

/// What a machine keeps of a pool while it is off.
struct PoolFiles {
    keyring: Keyring,
    members: Arc<MemoryStorage>,
}

/// A machine that has joined.
pub(super) struct Machine {
    pub(super) host: Arc<Host>,
    pub(super) disk: Arc<Mutex<Disk>>,
    log: Storage,
    id: u64,
    lan: PoolFiles,
    wan: PoolFiles,
    tasks: JoinSet<()>,
    rng: ChaCha8Rng,
}

impl Machine {
    pub(super) fn new(fleet: &Fleet, host: Host, credentials: Credentials, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let member = credentials.identity.membership.as_ref().expect("it has joined");
        let pool = || {
            let keyring = Keyring::in_memory(vec![vec![0; 32]]).expect("the size is valid");
            server::replace_keys(&keyring, &member.gossip_keys()).expect("the keys are valid");
            PoolFiles { keyring, members: Arc::default() }
        };
        let (lan, wan) = (pool(), pool());
        Self {
            log: Storage::new(&host.name, rng.random(), fleet.world.trace.clone()),
            host: Arc::new(host),
            disk: Arc::new(Mutex::new(Disk { credentials, is_full: false })),
            id: rng.random(),
            lan,
            wan,
            tasks: JoinSet::new(),
            rng,
        }
    }

    /// Returns the keys in its keyrings.
    pub(super) fn gossip_keys(&self) -> Vec<String> {
        let wan = self.host.is_server.then(|| self.wan.keyring.list());
        [self.lan.keyring.list(), wan.unwrap_or_default()].concat()
    }

    /// Starts its agent with what the disk has, unless that runs.
    pub(super) async fn start(&mut self, fleet: &Fleet) -> Result<(), Violation> {
        let host = Arc::clone(&self.host);
        if fleet.agent(host.slot).is_some() {
            return Ok(());
        }
        fleet.note("starts", || format!("{} in slot {}", host.name, host.slot));
        let credentials = self.disk.lock().credentials.clone();
        let identity = credentials.identity.clone();
        let tls = Arc::new(Tls::new(host.key_hash(), &credentials.chain, &identity.roots));
        let process = fleet.world.network.start_process(host.slot);
        let pool = process.pool_over(Arc::new(Dialer {
            fleet: fleet.clone(),
            process: process.clone(),
            tls: Arc::clone(&tls),
            datacenter: host.datacenter,
        }));
        let lan = self.start_lan(fleet).await?;
        let (cluster, server, wan, remote) = if host.is_server {
            let wan = self.start_wan(fleet).await?;
            let server = self.start_server(fleet, &identity, pool, [&lan, &wan]).await?;
            process.listen(server.serve());
            (server.cluster(), Some(Arc::new(server)), Some(wan), None)
        } else {
            let remote = RemoteBackend::new(Arc::new(pool), ServerList::new(self.rng.random()));
            let datacenter = host.datacenter.to_owned();
            self.tasks.spawn(agent::servers::track(lan.clone(), datacenter, remote.clone(), None));
            (Cluster::new(remote.clone()), None, None, Some(remote))
        };
        let (disk, identity) = (Arc::clone(&self.disk), Mutex::new(identity));
        let agent =
            Arc::new(Agent { host, disk, identity, tls, lan, wan, server, remote, cluster });
        agent.enforce_revocations();
        fleet.insert(Arc::clone(&agent));
        self.tasks.spawn(follow_revocations(Arc::clone(&agent)));
        self.tasks.spawn(Keeper::new(fleet.clone(), agent, credentials, self.rng.random()).run());
        Ok(())
    }

    async fn start_lan(&mut self, fleet: &Fleet) -> Result<Gossip, Violation> {
        let Host { slot, name, datacenter, is_server, .. } = &*self.host;
        let mut config = gossip::Config::new(name, pool_address(*slot), "lan");
        let id = model::Uuid::from_u64_pair(self.id, self.id).to_string();
        // A server sets its tags itself.
        if !is_server {
            let identity = agent::Identity {
                node: name.clone(),
                datacenter: (*datacenter).to_owned(),
                id: id.clone(),
                address: config.advertise.ip(),
                address_wan: config.advertise.ip(),
                role: agent::Role::Client,
                version: "1.8.0".to_owned(),
                prerelease: String::new(),
                revision: String::new(),
                build: String::new(),
            };
            config.tags = identity.member(&agent::Settings::default()).tags;
            let level = FeatureLevel::NEWEST.number().to_string();
            config.tags.insert(FeatureLevel::TAG.to_owned(), level);
        }
        config.tags.insert(NODE_ID_TAG.to_owned(), id);
        let holder = revocation::tag(name, &self.host.key_hash());
        config.tags.insert(revocation::TAG.to_owned(), holder);
        config.identity_tag = Some(NODE_ID_TAG);
        (config.reconnect_timeout, config.tombstone_timeout) = (REAPED_AFTER, REAPED_AFTER);
        let config = self.lan.apply(config, self.rng.random());
        Gossip::start(config, fleet.world.network.pool_endpoint(*slot)).await.map_err(cannot_start)
    }

    async fn start_wan(&mut self, fleet: &Fleet) -> Result<Gossip, Violation> {
        let Host { slot, name, datacenter, .. } = &*self.host;
        let config = gossip::Config::wan(format!("{name}.{datacenter}"), pool_address(*slot));
        let config = self.wan.apply(config, self.rng.random());
        Gossip::start(config, fleet.wan.pool_endpoint(*slot)).await.map_err(cannot_start)
    }

    /// Starts a server with the settings that follow from its identity, and the `min_quorum` that the manual advises.
    async fn start_server(
        &mut self,
        fleet: &Fleet,
        identity: &Identity,
        pool: Pool,
        [lan, wan]: [&Gossip; 2],
    ) -> Result<Server, Violation> {
        let Host { slot, name, datacenter, .. } = &*self.host;
        let mut config = plain_config(*slot, name, self.rng.random());
        config.datacenter = (*datacenter).to_owned();
        config.autopilot.min_quorum = server_slots(datacenter).len() as u64;
        config.autopilot.server_stabilization_time = Duration::from_secs(2);
        config.trust = TrustConfig {
            is_enrolled: true,
            domain: DOMAIN.to_owned(),
            certificate_ttl: CERTIFICATE_TTL,
            departed_token_ttl: TrustConfig::DEPARTED_TOKEN_TTL,
            founding: identity.founding.clone(),
            saved_roots: identity.roots.clone(),
            ..TrustConfig::default()
        };
        let replication = identity.replication_token().map(|it| it.0.to_string());
        config.acl = server::Acl {
            datacenter: PRIMARY.to_owned(),
            default_policy: DefaultPolicy::Deny,
            replication_token: replication.unwrap_or_default(),
            ..server::Acl::default()
        };
        let log = consensus::Config {
            id: self.id,
            address: address(*slot),
            name: name.clone(),
            first_segment_bytes: 16 << 10,
            segment_bytes: 64 << 10,
            seed: self.rng.random(),
            ..consensus::Config::timed(5, true)
        };
        let dependencies = Dependencies {
            disk: Arc::new(self.log.attach()),
            history_disk: None,
            transport: Arc::new(PoolTransport::new(pool.clone())),
            calls: Arc::new(pool),
            clock: fleet.calendar.clone(),
            gossip: Some(lan.clone()),
            wan: Some(wan.clone()),
        };
        let founds = identity.founding.is_some();
        let mode = if founds { BootstrapMode::Bootstrap } else { BootstrapMode::Join };
        Server::start(config, log, dependencies, mode).await.map_err(cannot_start)
    }

    /// Cuts the power, if it is on.
    pub(super) async fn stop(&mut self, fleet: &Fleet) {
        let Some(agent) = fleet.remove(self.host.slot) else { return };
        fleet.note("stops", || self.host.name.clone());
        self.tasks.abort_all();
        while let Some(ended) = self.tasks.join_next().await {
            if let Some(error) = ended.err().filter(tokio::task::JoinError::is_panic) {
                fleet.world.report_violation(Violation::new("nothing panics", error.to_string()));
            }
        }
        fleet.world.network.power_off(self.host.slot);
        if let Some(server) = &agent.server {
            fleet.wan.power_off(self.host.slot);
            self.log.crash(false);
            server.shutdown().await;
        }
    }
}

impl PoolFiles {
    fn apply(&self, mut config: gossip::Config, seed: u64) -> gossip::Config {
        config.keyring = Some(self.keyring.clone());
        config.member_file = Some(self.members.clone());
        (config.coordinates, config.seed) = (false, seed);
        config
    }
}

fn cannot_start(cause: impl ToString) -> Violation {
    Violation::new("an agent can start", cause.to_string())
}

async fn follow_revocations(agent: Arc<Agent>) {
    let Some(server) = &agent.server else { return };
    let mut table = TrustTable::default();
    loop {
        table = server.changed_trust(&table).await;
        agent.enforce_revocations();
    }
}
