//! Several datacenters in one process, on paused time and simulated networks.
//!
//! Datacenter 2 is named `dc2`, and its servers have the ids 21, 22 and so on.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use consensus::NodeId;
use gossip::sim::Net;
use gossip::{Gossip, Status};
use rpc::{Cluster, RemoteBackend, ServerAddress, ServerList};
use server::{BootstrapMode, Config};

use crate::rpc_network::RpcNetwork;
use crate::servers::{TestServers, address, peer, server_config};

pub(crate) struct Federation {
    pub(crate) rpc_network: RpcNetwork,
    pub(crate) wan_net: Net,
    datacenters: BTreeMap<u64, TestServers>,
    sizes: BTreeMap<u64, u64>,
    configure: Box<dyn Fn(&mut Config)>,
}

pub(crate) fn wan_address(id: NodeId) -> SocketAddr {
    SocketAddr::new(address(id).ip(), 8302)
}

pub(crate) fn server_address(id: NodeId) -> ServerAddress {
    let datacenter = format!("dc{}", id / 10);
    ServerAddress { address: address(id), node: peer(id).name, datacenter }
}

impl Federation {
    /// Starts datacenters with these numbers of servers. Returns when each has a leader and all
    /// servers know each other.
    pub(crate) async fn start(sizes: &[u64]) -> Self {
        Self::start_with(sizes, |_| {}).await
    }

    /// Like [`Self::start`]; `configure` adjusts the settings of each server whenever it starts.
    pub(crate) async fn start_with(
        sizes: &[u64],
        configure: impl Fn(&mut Config) + 'static,
    ) -> Self {
        let mut env = Self {
            rpc_network: RpcNetwork::new(1),
            wan_net: Net::new(1),
            datacenters: BTreeMap::new(),
            sizes: (1..).zip(sizes.iter().copied()).collect(),
            configure: Box::new(configure),
        };
        for (dc, size) in env.sizes.clone() {
            let mut servers = TestServers::pool(dc);
            servers.rpc_network = env.rpc_network.clone();
            servers.wan_net = Some(env.wan_net.clone());
            env.datacenters.insert(dc, servers);
            for id in env.ids(dc) {
                Box::pin(env.run(id)).await;
            }
            env.dc(dc).voters(size).await;
        }
        let knows_all = |(_, wan): (_, &Gossip)| {
            env.members().map(|(_, other)| other.local()).all(|other| {
                let known = wan.member(&other.name);
                known.is_some_and(|it| it.status == Status::Alive && it.tags == other.tags)
            })
        };
        env.dc(1).wait_until("the WAN pool is complete", || env.members().all(knows_all)).await;
        env
    }

    fn members(&self) -> impl Iterator<Item = (&NodeId, &Gossip)> {
        self.datacenters.values().flat_map(|servers| &servers.wan)
    }

    /// The ids of a datacenter's servers, running or not.
    pub(crate) fn ids(&self, dc: u64) -> Vec<NodeId> {
        (1..=self.sizes[&dc]).map(|number| dc * 10 + number).collect()
    }

    pub(crate) fn dc(&self, dc: u64) -> &TestServers {
        &self.datacenters[&dc]
    }

    pub(crate) fn dc_mut(&mut self, dc: u64) -> &mut TestServers {
        self.datacenters.get_mut(&dc).unwrap()
    }

    pub(crate) fn cluster(&self, id: NodeId) -> Cluster {
        self.dc(id / 10).cluster(id)
    }

    /// Returns the handle of a client agent in this datacenter.
    pub(crate) fn client_agent(&self, dc: u64) -> Cluster {
        let mut servers = ServerList::new(dc);
        servers.set(self.ids(dc).into_iter().map(server_address).collect());
        let client = self.rpc_network.client(address(dc * 10));
        Cluster::new(RemoteBackend::new(Arc::new(client), servers))
    }

    /// Starts a server from its disk, and joins it to both pools.
    pub(crate) async fn run(&mut self, id: NodeId) {
        let mut config = Config {
            datacenter: server_address(id).datacenter,
            advertise_address_wan: address(id).ip(),
            ..server_config(id)
        };
        (self.configure)(&mut config);
        let start = match self.ids(id / 10).len() {
            1 => BootstrapMode::Bootstrap,
            size => BootstrapMode::Expect(size),
        };
        let others: Vec<_> = self.members().map(|(other, _)| wan_address(*other)).collect();
        let servers = self.dc_mut(id / 10);
        servers.run_with_config(config, id, start).await;
        servers.join(id).await;
        if !others.is_empty() {
            servers.wan[&id].join(&others, false).await;
        }
    }

    /// Crashes a server.
    pub(crate) async fn kill(&mut self, id: NodeId) {
        self.dc_mut(id / 10).kill(id).await;
    }

    /// Drops all packets between two datacenters.
    pub(crate) fn cut(&self, one: u64, other: u64) {
        for a in self.ids(one) {
            for (from, to) in self.ids(other).into_iter().flat_map(|b| [(a, b), (b, a)]) {
                self.rpc_network.swallow(address(from), address(to));
                self.wan_net.cut(&[wan_address(from)], &[wan_address(to)]);
            }
        }
    }

    pub(crate) fn heal(&self) {
        self.rpc_network.heal();
        self.wan_net.heal();
    }
}
