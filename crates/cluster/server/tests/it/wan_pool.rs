//! Joining and leaving the WAN pool, and clusters that share a datacenter's name.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use consensus::sim::{SimNetwork, Storage, Trace};
use gossip::sim::Net;
use gossip::{Gossip, Status};
use server::{BootstrapMode, Dependencies, Server, SystemClock};
use tokio::time::sleep;

use crate::rpc_network::RpcNetwork;
use crate::servers::{ELECTION_WAIT, address, log_config, peer, pool_address, server_config};

/// Clusters whose names need not differ. Servers are identified by the number of their host.
struct Sites {
    net: Net,
    raft: SimNetwork,
    rpc: RpcNetwork,
    trace: Trace,
    last_raft_id: u64,
    hosts: BTreeMap<u64, (Server, Gossip)>,
}

fn wan_address(host: u64) -> SocketAddr {
    SocketAddr::new(address(host).ip(), 8302)
}

async fn advance(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

impl Sites {
    fn new() -> Self {
        let trace = Trace::begin();
        let (net, raft, rpc) = (Net::new(1), SimNetwork::new(1, trace.clone()), RpcNetwork::new(1));
        Self { net, raft, rpc, trace, last_raft_id: 0, hosts: BTreeMap::new() }
    }

    /// Joins dc1 on host 1 and dc2 on hosts 4 to 6.
    async fn joined() -> Self {
        let mut sites = Self::new();
        sites.form("dc1", &[1]).await;
        sites.form("dc2", &[4, 5, 6]).await;
        sites.join(4, 1).await.unwrap();
        advance(5).await;
        sites
    }

    async fn form(&mut self, datacenter: &str, hosts: &[u64]) {
        for host in hosts {
            self.start(datacenter, *host, hosts).await;
        }
        let elections =
            hosts.iter().map(|host| Box::pin(self.hosts[host].0.wait_for_leader(ELECTION_WAIT)));
        futures::future::select_ok(elections).await.map(drop).unwrap();
        advance(2).await;
    }

    /// Starts a server on an empty disk. It expects a cluster of `hosts`.
    async fn start(&mut self, datacenter: &str, host: u64, hosts: &[u64]) {
        self.last_raft_id += 1;
        let (id, name) = (self.last_raft_id, peer(host).name);
        let start = |config: gossip::Config| {
            let network = self.net.endpoint(config.advertise);
            Gossip::start(gossip::Config { seed: id, ..config }, network)
        };
        let lan = start(gossip::Config::new(&name, pool_address(host), "lan")).await.unwrap();
        let wan = start(gossip::Config::wan(format!("{name}.{datacenter}"), wan_address(host)))
            .await
            .unwrap();
        let dependencies = Dependencies {
            disk: Arc::new(Storage::new(&name, id, self.trace.clone()).attach()),
            history_disk: None,
            transport: Arc::new(self.raft.transport(id)),
            calls: Arc::new(self.rpc.client(address(host))),
            clock: Arc::new(SystemClock),
            gossip: Some(lan.clone()),
            wan: Some(wan.clone()),
        };
        let config = server::Config { datacenter: datacenter.to_owned(), ..server_config(host) };
        // Heartbeats are most of the cost of a simulated minute.
        let log = consensus::Config {
            id,
            heartbeat_interval: Duration::from_secs(1),
            election_timeout_min: Duration::from_secs(4),
            election_timeout_max: Duration::from_secs(6),
            ..log_config(host)
        };
        let mode = if hosts.len() == 1 {
            BootstrapMode::Bootstrap
        } else {
            BootstrapMode::Expect(hosts.len())
        };
        let server = Server::start(config, log, dependencies, mode).await.unwrap();
        self.raft.connect(server.consensus());
        self.rpc.connect(address(host), server.serve());
        lan.join(&[pool_address(hosts[0])], false).await;
        self.hosts.insert(host, (server, wan));
    }

    async fn kill(&mut self, hosts: &[u64]) {
        for host in hosts {
            self.net.kill(pool_address(*host));
            self.net.kill(wan_address(*host));
            self.rpc.disconnect(address(*host));
            self.hosts.remove(host).unwrap().0.shutdown().await;
        }
    }

    async fn join(&self, host: u64, to: u64) -> Result<(), String> {
        let mut report = self.hosts[&host].1.join(&[wan_address(to)], false).await;
        report.failures.pop().map_or(Ok(()), |(_, reason)| Err(reason))
    }

    /// Returns the hosts that have this status in a server's WAN pool.
    fn listed(&self, viewer: u64, status: Status) -> Vec<u64> {
        let mut members = self.hosts[&viewer].1.members();
        members.retain(|member| member.status == status);
        (1..10)
            .filter(|host| members.iter().any(|member| member.address == wan_address(*host)))
            .collect()
    }

    #[track_caller]
    fn assert_pool(&self, hosts: &[u64]) {
        for host in hosts {
            assert_eq!(self.listed(*host, Status::Alive), hosts, "as seen by host {host}");
        }
    }

    /// Asserts that the requests of dc1 for dc2 reach the cluster of these hosts.
    async fn assert_dc2_is(&self, hosts: &[u64]) {
        let expected: Vec<_> = hosts.iter().map(|host| address(*host).to_string()).collect();
        for _ in 0..3 {
            let options =
                rpc::OperateOptions { datacenter: "dc2".into(), ..rpc::OperateOptions::default() };
            let response = self.hosts[&1]
                .0
                .cluster()
                .operate(model::operation::RaftConfiguration, options)
                .await;
            let raft = response.unwrap();
            let mut addresses: Vec<_> =
                raft.servers.iter().map(|server| server.address.clone()).collect();
            addresses.sort();
            assert_eq!(addresses, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_join_brings_all_servers_of_both_datacenters() {
    let mut sites = Sites::new();
    sites.form("dc1", &[1, 2, 3]).await;
    sites.form("dc2", &[4, 5, 6]).await;
    sites.assert_pool(&[2]);
    sites.join(2, 5).await.unwrap();
    advance(4).await;
    sites.assert_pool(&[1, 2, 3, 4, 5, 6]);

    sites.hosts[&6].0.leave().await;
    advance(10).await;
    sites.assert_pool(&[1, 2, 3, 4, 5]);
    assert_eq!(sites.listed(1, Status::Left), [6]);
}

#[tokio::test(start_paused = true)]
async fn a_second_cluster_of_one_name_is_refused_in_every_direction() {
    let mut sites = Sites::joined().await;
    sites.form("dc2", &[7]).await;
    sites.form("dc3", &[8]).await;
    sites.join(8, 7).await.unwrap();
    for (host, to) in [(7, 1), (1, 7), (7, 5), (5, 7), (8, 1), (1, 8)] {
        let error = sites.join(host, to).await.unwrap_err();
        assert!(error.starts_with("two clusters are named 'dc2': "), "{host} to {to}: {error}");
    }
    advance(10).await;
    sites.assert_pool(&[1, 4, 5, 6]);
    sites.assert_pool(&[7, 8]);
}

#[tokio::test(start_paused = true)]
async fn a_second_cluster_that_forms_after_its_join_gets_no_requests_and_leaves() {
    let mut sites = Sites::joined().await;
    sites.start("dc2", 2, &[2, 3]).await;
    sites.join(2, 1).await.unwrap();
    sites.start("dc2", 3, &[2, 3]).await;
    for _ in 0..9 {
        advance(10).await;
        sites.assert_dc2_is(&[4, 5, 6]).await;
    }
    sites.assert_pool(&[1, 4, 5, 6]);
    assert!(sites.join(2, 1).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_server_that_lost_its_disk_returns_by_itself() {
    let mut sites = Sites::joined().await;
    sites.kill(&[6]).await;
    sites.start("dc2", 6, &[4, 5, 6]).await;
    advance(75).await;
    sites.assert_pool(&[1, 4, 5, 6]);
    let own = sites.hosts[&6].1.local();
    assert_eq!(sites.hosts[&1].1.member(&own.name).unwrap().tags, own.tags);
}

#[tokio::test(start_paused = true)]
async fn a_rebuilt_datacenter_returns() {
    // On other hosts it must wait until the former servers have failed.
    for (hosts, downtime) in [([4, 5, 6], 0), ([7, 8, 9], 90)] {
        let mut sites = Sites::joined().await;
        sites.kill(&[4, 5, 6]).await;
        advance(downtime).await;
        sites.form("dc2", &hosts).await;
        sites.join(hosts[0], 1).await.unwrap();
        advance(5).await;
        sites.assert_dc2_is(&hosts).await;
        advance(65).await;
        sites.assert_pool(&[&[1], &hosts[..]].concat());
    }
}
