//! Several servers in one process, on paused time and a simulated network.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::sim::{SimNetwork, SimTransport, Storage, Trace};
use consensus::{NodeId, Peer, Transport, TransportError, TransportFuture};
use gossip::Gossip;
use gossip::sim::Net;
use locks::Mutex;
use model::{Command, CommandResponse, Error, Index, TypedOperation, TypedRead};
use rpc::{
    Cluster, Consistency, OperateOptions, ReadOptions, RestoreOptions, RestoreSummary, WithMeta,
    WriteOptions,
};
use server::{BootstrapMode, Dependencies, Server, SnapshotExecution, SystemClock};
use tokio::time::sleep;

use crate::rpc_network::RpcNetwork;
use crate::setup;

/// Long enough for any election here.
pub(crate) const ELECTION_WAIT: Duration = Duration::from_secs(30);

pub(crate) struct TestServers {
    pub(crate) network: SimNetwork,
    pub(crate) rpc_network: RpcNetwork,
    /// The gossip network, if gossip is enabled.
    pub(crate) net: Option<Net>,
    pub(crate) pool: BTreeMap<NodeId, Gossip>,
    /// The network of the WAN pool, if there are several datacenters.
    pub(crate) wan_net: Option<Net>,
    pub(crate) wan: BTreeMap<NodeId, Gossip>,
    /// The key with which servers start their pools; `None` for no encryption.
    pub(crate) gossip_key: Option<Vec<u8>>,
    /// The ids that servers have on their disks, where that is not their number.
    ids: BTreeMap<NodeId, NodeId>,
    /// The RPC address of each server.
    at: BTreeMap<NodeId, SocketAddr>,
    listening: Listening,
    falsified: Falsified,
    trace: Trace,
    pub(crate) clock: Arc<dyn server::WallClock>,
    pub(crate) disks: BTreeMap<NodeId, Storage>,
    pub(crate) servers: BTreeMap<NodeId, Server>,
}

/// The ids of the servers that listen at each address.
type Listening = Arc<Mutex<BTreeMap<String, NodeId>>>;

/// The bytes that are replaced in the Raft messages to each server, and their replacement.
type Falsified = Arc<Mutex<BTreeMap<NodeId, ([u8; 4], [u8; 4])>>>;

/// Delivers Raft messages to whichever server listens at the peer's address.
struct ByAddress {
    inner: SimTransport,
    /// Carries the messages about generations and backups, which the server answers and not its log.
    rpc_network: RpcNetwork,
    from: SocketAddr,
    listening: Listening,
    falsified: Falsified,
}

impl Transport for ByAddress {
    fn call(&self, peer: Peer, mut message: Bytes) -> TransportFuture {
        if message.starts_with(b"\0generation") || message.starts_with(b"\0backups") {
            let handler = self.rpc_network.handler(self.from, peer.address.parse().unwrap());
            return Box::pin(async move {
                Ok(handler
                    .ok_or(TransportError::Unreachable(peer.address))?
                    .raft_message(message)
                    .await)
            });
        }
        if let Some((right, wrong)) = self.falsified.lock().get(&peer.id)
            && let Some(at) = message.windows(4).position(|bytes| bytes == right)
        {
            message = [&message[..at], wrong, &message[at + 4..]].concat().into();
        }
        let found = self.listening.lock().get(&peer.address).copied();
        match found {
            Some(id) => self.inner.call(Peer { id, ..peer }, message),
            None => Box::pin(async { Err(TransportError::Unreachable(peer.address)) }),
        }
    }
}

pub(crate) fn address(id: NodeId) -> SocketAddr {
    format!("10.0.0.{id}:8300").parse().unwrap()
}

pub(crate) fn pool_address(id: NodeId) -> SocketAddr {
    format!("10.0.0.{id}:8301").parse().unwrap()
}

pub(crate) fn peer(id: NodeId) -> Peer {
    Peer { id, address: address(id).to_string(), name: format!("server-{id}") }
}

pub(crate) fn log_config(id: NodeId) -> consensus::Config {
    consensus::Config {
        id,
        address: peer(id).address,
        name: peer(id).name,
        heartbeat_interval: Duration::from_millis(50),
        election_timeout_min: Duration::from_millis(200),
        election_timeout_max: Duration::from_millis(400),
        checkpoint_entries: 32,
        trailing_entries: 8,
        first_segment_bytes: 8 << 10,
        segment_bytes: 8 << 10,
        cache_bytes: 4 << 10,
        seed: id,
        ..consensus::Config::default()
    }
}

pub(crate) fn server_config(id: NodeId) -> server::Config {
    server::Config {
        advertise_address: IpAddr::from([10, 0, 0, u8::try_from(id).unwrap()]),
        seed: Some(id),
        snapshot_execution: SnapshotExecution::InPlace,
        step_rows_max: server::Config::STEP_ROWS_MAX,
        level: rpc::FeatureLevel::NEWEST,
        ..setup::config(&peer(id).name)
    }
}

impl TestServers {
    /// Creates an empty set without gossip.
    pub(crate) fn empty(seed: u64) -> Self {
        let trace = Trace::begin();
        Self {
            network: SimNetwork::new(seed, trace.clone()),
            trace,
            clock: Arc::new(SystemClock),
            rpc_network: RpcNetwork::new(seed + 1),
            net: None,
            pool: BTreeMap::new(),
            wan_net: None,
            gossip_key: None,
            wan: BTreeMap::new(),
            ids: BTreeMap::new(),
            at: BTreeMap::new(),
            listening: Listening::default(),
            falsified: Falsified::default(),
            disks: BTreeMap::new(),
            servers: BTreeMap::new(),
        }
    }

    /// Creates an empty set with gossip.
    pub(crate) fn pool(seed: u64) -> Self {
        Self { net: Some(Net::new(seed)), ..Self::empty(seed) }
    }

    /// Forms a cluster of `count` servers with `-bootstrap-expect`.
    pub(crate) async fn expecting(count: u64) -> Self {
        let mut env = Self::pool(1);
        env.start_expecting(count).await;
        env
    }

    pub(crate) async fn start_expecting(&mut self, count: u64) {
        for id in 1..=count {
            let expected = usize::try_from(count).unwrap();
            self.run_as(id, BootstrapMode::Expect(expected)).await;
            self.join(id).await;
        }
        self.voters(count).await;
    }

    /// Forms a cluster of `count` servers without gossip.
    pub(crate) async fn start(count: u64) -> Self {
        let mut env = Self::empty(1);
        for id in 1..=count {
            env.run(id).await;
        }
        let voters = (1..=count).map(peer).collect();
        let first = &env.servers[&1];
        first.consensus().bootstrap(voters).await.unwrap();
        env.leader().await;
        env
    }

    /// Returns a server's current Raft id.
    pub(crate) fn id(&self, id: NodeId) -> NodeId {
        self.ids.get(&id).copied().unwrap_or(id)
    }

    /// Takes away a server's disk: the next start has an empty one, and another id.
    pub(crate) fn wipe(&mut self, id: NodeId) {
        self.disks.remove(&id);
        self.renumber(id);
    }

    /// Chooses the id that a server gets if its disk has none at the next start.
    pub(crate) fn renumber(&mut self, id: NodeId) {
        self.ids.insert(id, self.id(id) + 100);
    }

    /// Where a server gossips.
    fn pool_address(&self, id: NodeId) -> SocketAddr {
        SocketAddr::new(self.at[&id].ip(), 8301)
    }

    /// Joins a server to the pool of those that are up.
    pub(crate) async fn join(&self, id: NodeId) {
        let others: Vec<SocketAddr> = self
            .pool
            .keys()
            .filter(|other| **other != id)
            .map(|other| self.pool_address(*other))
            .collect();
        if !others.is_empty() {
            self.pool[&id].join(&others, false).await;
        }
    }

    /// Waits until all running servers see `count` voters and the same leader.
    pub(crate) async fn voters(&self, count: u64) {
        let count = usize::try_from(count).unwrap();
        let agree = |server: &Server| {
            let status = server.consensus().status();
            status.voters.len() == count && status.learners.is_empty()
        };
        self.wait_until("the voter count matches", || self.servers.values().all(agree)).await;
        self.leader().await;
    }

    /// Waits until the condition holds, and panics on timeout.
    pub(crate) async fn wait_until(&self, what: &str, condition: impl Fn() -> bool) {
        let became = async {
            while !condition() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        if tokio::time::timeout(ELECTION_WAIT * 5, became).await.is_err() {
            let states: Vec<_> =
                self.servers.values().map(|server| server.consensus().status()).collect();
            panic!("timed out waiting until {what}: {states:#?}");
        }
    }

    /// Starts a server from its disk.
    pub(crate) async fn run(&mut self, id: NodeId) {
        self.run_as(id, BootstrapMode::Join).await;
    }

    /// Starts a server with the given bootstrap mode.
    pub(crate) async fn run_as(&mut self, id: NodeId, start: BootstrapMode) {
        self.run_with_config(server_config(id), id, start).await;
    }

    /// Starts a server with the given configuration.
    pub(crate) async fn run_with_config(
        &mut self,
        config: server::Config,
        id: NodeId,
        start: BootstrapMode,
    ) {
        self.start_gossip(&config, id).await;
        self.run_in_pool(config, id, start).await;
    }

    /// Makes a server a member of the pool, if there is one, before it is started.
    pub(crate) async fn start_gossip(&mut self, config: &server::Config, id: NodeId) {
        let at = SocketAddr::new(config.advertise_address, config.server_port);
        self.at.insert(id, at);
        let keyring = |key| gossip::keyring::Keyring::in_memory(vec![key]).unwrap();
        if let Some(net) = &self.wan_net {
            let address = SocketAddr::new(at.ip(), 8302);
            let name = format!("{}.{}", config.node_name, config.datacenter);
            let mut config = gossip::Config::wan(name, address);
            config.seed = id;
            config.keyring = self.gossip_key.clone().map(keyring);
            self.wan.insert(id, Gossip::start(config, net.endpoint(address)).await.unwrap());
        }
        let Some(net) = &self.net else { return };
        let address = self.pool_address(id);
        let mut config = gossip::Config::new(config.node_name.clone(), address, "lan:dc1");
        config.timing = gossip::Timing::local();
        config.seed = id;
        config.keyring = self.gossip_key.clone().map(keyring);
        let started = Gossip::start(config, net.endpoint(address)).await;
        self.pool.insert(id, started.unwrap());
    }

    pub(crate) fn transport(&self, id: NodeId) -> impl Transport + use<> {
        ByAddress {
            inner: self.network.transport(self.id(id)),
            rpc_network: self.rpc_network.clone(),
            from: self.at[&id],
            listening: Arc::clone(&self.listening),
            falsified: Arc::clone(&self.falsified),
        }
    }

    /// Starts a server that is a member of the pool already.
    pub(crate) async fn run_in_pool(
        &mut self,
        config: server::Config,
        id: NodeId,
        start: BootstrapMode,
    ) {
        let at = self.at[&id];
        self.rpc_network.set_level(at, config.level);
        let gossip = self.pool.get(&id).cloned();
        let raft_id = self.id(id);
        let trace = self.trace.clone();
        let disk =
            self.disks.entry(id).or_insert_with(|| Storage::new(&format!("disk {id}"), id, trace));
        let dependencies = Dependencies {
            disk: Arc::new(disk.attach()),
            history_disk: None,
            transport: Arc::new(self.transport(id)),
            calls: Arc::new(self.rpc_network.client(at)),
            clock: Arc::clone(&self.clock),
            gossip,
            wan: self.wan.get(&id).cloned(),
        };
        let log =
            consensus::Config { id: raft_id, address: config.raft_address(), ..log_config(id) };
        let server = Box::pin(Server::start(config, log, dependencies, start)).await.unwrap();
        self.network.connect(server.consensus());
        let listening = (at.to_string(), raft_id);
        self.listening.lock().extend([listening]);
        self.rpc_network.connect(at, server.serve());
        self.servers.insert(id, server);
    }

    /// Crashes a server.
    pub(crate) async fn kill(&mut self, id: NodeId) {
        self.network.disconnect(self.id(id));
        let at = self.at[&id];
        self.listening.lock().remove(&at.to_string());
        self.rpc_network.disconnect(at);
        if let Some(net) = &self.net {
            net.kill(self.pool_address(id));
            self.pool.remove(&id);
        }
        if let Some(net) = &self.wan_net {
            net.kill(SocketAddr::new(at.ip(), 8302));
            self.wan.remove(&id);
        }
        self.disks[&id].crash(false);
        let server = self.servers.remove(&id).unwrap();
        server.shutdown().await;
    }

    /// Replaces bytes in the Raft messages to a server, or ends that.
    pub(crate) fn falsify(&self, id: NodeId, change: Option<([u8; 4], [u8; 4])>) {
        let mut falsified = self.falsified.lock();
        falsified.remove(&id);
        falsified.extend(change.map(|change| (id, change)));
    }

    /// Cuts a server off from all others, without it or them noticing at once.
    pub(crate) fn isolate(&self, id: NodeId) {
        self.isolate_from(id, &Vec::from_iter(self.servers.keys().copied()));
    }

    pub(crate) fn heal(&self) {
        self.network.heal();
        self.rpc_network.heal();
    }

    /// Like [`Self::isolate`], from these servers, which may be stopped.
    pub(crate) fn isolate_from(&self, id: NodeId, others: &[NodeId]) {
        for other in others.iter().filter(|other| **other != id) {
            for (from, to) in [(id, *other), (*other, id)] {
                self.network.cut(self.id(from), self.id(to));
                self.rpc_network.cut(self.at[&from], self.at[&to]);
            }
        }
    }

    /// Waits until all running servers agree on a leader, and returns it.
    pub(crate) async fn leader(&self) -> NodeId {
        let found = async {
            loop {
                let leads = |id: &&NodeId| self.servers[*id].status().is_leader;
                if let Some(id) = self.servers.keys().find(leads) {
                    let knows = |server: &Server| {
                        let leader = server.consensus().leadership().borrow().leader.clone();
                        leader.is_some_and(|leader| leader.id == self.id(*id))
                    };
                    if self.servers.values().all(knows) {
                        return *id;
                    }
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(ELECTION_WAIT, found).await.unwrap()
    }

    /// A server that is up and doesn't lead.
    pub(crate) async fn follower(&self) -> NodeId {
        let leader = self.leader().await;
        *self.servers.keys().find(|id| **id != leader).unwrap()
    }

    pub(crate) fn cluster(&self, id: NodeId) -> Cluster {
        self.servers[&id].cluster()
    }

    pub(crate) async fn restore(
        &self,
        id: NodeId,
        archive: Vec<u8>,
    ) -> Result<RestoreSummary, Error> {
        let cluster = self.cluster(id);
        let options = RestoreOptions::default();
        cluster.restore(options, setup::stream(archive)).await
    }

    pub(crate) async fn operate<O: TypedOperation>(
        &self,
        id: NodeId,
        operation: O,
        stale: bool,
    ) -> Result<O::Response, Error> {
        let options = OperateOptions { stale, ..OperateOptions::default() };
        self.cluster(id).operate(operation, options).await
    }

    pub(crate) async fn write(
        &self,
        id: NodeId,
        command: Command,
    ) -> Result<CommandResponse, Error> {
        self.cluster(id).write(command, WriteOptions::default()).await
    }

    pub(crate) async fn read<Q: TypedRead>(
        &self,
        id: NodeId,
        request: Q,
        consistency: Consistency,
    ) -> Result<WithMeta<Q::Response>, Error> {
        let options = ReadOptions { consistency, ..ReadOptions::default() };
        self.cluster(id).read(request, options).await
    }

    pub(crate) fn wait<Q: TypedRead>(
        &self,
        id: NodeId,
        request: Q,
        index: Index,
        wait: Duration,
    ) -> impl Future<Output = Result<WithMeta<Q::Response>, Error>> + use<Q> {
        let cluster = self.cluster(id);
        let options = ReadOptions { index, wait, ..ReadOptions::default() };
        async move { cluster.read(request, options).await }
    }
}
