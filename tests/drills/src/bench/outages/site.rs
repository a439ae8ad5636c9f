//! Three servers and three client agents, each in a network namespace, behind a router that can drop their packets.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use harness::namespace::{Router, sh};
use harness::{
    Agent, Cluster, ClusterConfig, Host, Ports, check_whole, command, leader_of, output, retry,
};
use serde_json::json;

use crate::bench::Setup;
use crate::bench::by_hand;
use crate::bench::release::Release;

pub(super) const SERVERS: usize = 3;
const CLIENTS: usize = 3;

/// The longest time until the cluster is whole. Gossip looks for lost members every 30 s.
const TIMEOUT: Duration = Duration::from_secs(150);

pub(super) struct Site {
    cluster: Cluster,
    router: Router,
    /// The name of each agent's namespace.
    hosts: Vec<String>,
    paused: Option<usize>,
}

impl Site {
    pub(super) fn start(setup: &Setup) -> Result<Self> {
        static SITES: AtomicU8 = AtomicU8::new(1);
        let (site, router) = (SITES.fetch_add(1, Ordering::Relaxed), Router::start()?);
        let names =
            Vec::from_iter((0..SERVERS + CLIENTS).map(|number| format!("h{site}-{number}")));
        let host = |(name, number): (&String, u8)| {
            let (address, file) = (Ipv4Addr::new(10, 40, site, number), router.add_host(name)?);
            router.add_address(name, address)?;
            Ok(Host {
                address,
                ports: Ports::DEFAULT,
                command_prefix: Vec::new(),
                namespace: Some(file),
            })
        };
        let config = ClusterConfig::servers(SERVERS)
            .clients(CLIENTS)
            .on_hosts(names.iter().zip(1..).map(host).collect::<Result<_>>()?)
            .running(vec![setup.program.clone(); names.len()])
            .with(&json!({"leave_on_terminate": false}));
        let cluster = if setup.release == Release::HashiCorp1 {
            let folder = tempfile::tempdir_in(&setup.scratch)?.keep();
            let mut cluster = by_hand::cluster(&config, &folder)?;
            cluster.agents.iter_mut().try_for_each(Agent::try_start)?;
            cluster
        } else {
            Cluster::form(&config)
        };
        let site = Self { cluster, router, hosts: names, paused: None };
        site.wait_until_whole()?;
        by_hand::open_dns(&site.servers()[0])?;
        Ok(site)
    }

    pub(super) fn clients(&self) -> &[Agent] {
        &self.cluster.agents[SERVERS..]
    }

    fn servers(&self) -> &[Agent] {
        &self.cluster.agents[..SERVERS]
    }

    pub(super) fn leader(&self) -> Result<usize> {
        retry(TIMEOUT, "the servers agree on a leader", || leader_of(self.servers().iter()))
    }

    /// Returns the follower that has sent the most to client agents lately, so that its loss can be noticed.
    pub(super) fn busiest_follower(&self) -> Result<usize> {
        let leader = self.leader()?;
        let recent = |server: &usize| {
            let listed = self.connections_to(*server).unwrap_or_default();
            let is_client = |line: &&str| {
                self.clients().iter().any(|it| line.contains(&format!("{}:", it.spec.address)))
            };
            let silences = listed.lines().filter(is_client).map(|line| {
                line.split_once("lastsnd:")
                    .and_then(|(_, rest)| rest.split(' ').next()?.parse().ok())
                    .unwrap_or(0_u64)
            });
            silences.filter(|milliseconds| *milliseconds < 500).count()
        };
        (0..SERVERS).filter(|server| *server != leader).max_by_key(recent).context("no follower")
    }

    /// Lists the connections to a server's port for members, one on each line, with the peer's address in the fourth column.
    fn connections_to(&self, server: usize) -> Result<String> {
        let mut listing = command("ip");
        listing.args([
            "netns",
            "exec",
            &self.hosts[server],
            "ss",
            "-HOtni",
            "state",
            "established",
        ]);
        let listed = output(listing.arg(format!("sport = :{}", Ports::DEFAULT.server)))?;
        ensure!(listed.code == 0, "ss: {}", listed.err);
        Ok(listed.out)
    }

    /// Stops a server as a service manager does, and starts it again.
    pub(super) fn restart(&mut self, server: usize) -> Result<()> {
        self.cluster.agents[server].stop()?;
        self.cluster.agents[server].try_start()?;
        self.wait_until_whole()
    }

    pub(super) fn pause(&mut self, server: usize) -> Result<Instant> {
        self.cluster.agents[server].process().signal(harness::Signal::STOP)?;
        self.paused = Some(server);
        Ok(Instant::now())
    }

    /// Makes a server's machine silent. Its process ends after that, so that no peer is told.
    pub(super) fn power_off(&mut self, server: usize) -> Result<Instant> {
        let began = self.cut(&[server], 0..SERVERS + CLIENTS)?;
        self.cluster.agents[server].kill();
        Ok(began)
    }

    pub(super) fn cut_from_servers(&mut self, server: usize) -> Result<Instant> {
        self.cut(&[server], 0..SERVERS)
    }

    pub(super) fn cut_all_servers(&mut self) -> Result<Instant> {
        self.cut(&Vec::from_iter(0..SERVERS), 0..SERVERS + CLIENTS)
    }

    fn cut(&mut self, these: &[usize], from: std::ops::Range<usize>) -> Result<Instant> {
        let address = |agent: usize| self.cluster.agents[agent].spec.address;
        let pairs = these.iter().flat_map(|one| from.clone().map(move |other| (*one, other)));
        let links = pairs.filter(|(one, other)| one != other).flat_map(|(a, b)| [(a, b), (b, a)]);
        let rules = links.map(|(from, to)| format!("from {} to {}", address(from), address(to)));
        self.router.discard_all(rules.collect())?;
        Ok(Instant::now())
    }

    /// Drops the packets of all open connections to the servers, as a firewall does that has lost its state.
    pub(super) fn forget_connections(&mut self) -> Result<Instant> {
        let mut rules = BTreeSet::new();
        for server in 0..SERVERS {
            let own = self.servers()[server].spec.address;
            for line in self.connections_to(server)?.lines() {
                let peer = line.split_whitespace().nth(3).and_then(|it| it.split_once(':'));
                let (peer, port) = peer.with_context(|| format!("ss printed {line:?}"))?;
                rules.insert(format!("from {peer} to {own} ipproto tcp sport {port}"));
                rules.insert(format!("from {own} to {peer} ipproto tcp dport {port}"));
            }
        }
        self.router.discard_all(rules)?;
        Ok(Instant::now())
    }

    pub(super) fn reconnect(&mut self) -> Result<()> {
        self.router.heal()
    }

    /// Ends all faults, and waits until the cluster is whole.
    pub(super) fn heal(&mut self) -> Result<()> {
        self.reconnect()?;
        if let Some(server) = self.paused.take() {
            self.cluster.agents[server].resume();
        }
        for agent in self.cluster.agents.iter_mut().filter(|agent| !agent.is_running()) {
            agent.try_start()?;
        }
        self.wait_until_whole()
    }

    /// Waits until all servers are healthy voters, and every agent sees all others.
    fn wait_until_whole(&self) -> Result<()> {
        retry(TIMEOUT, "the cluster is whole", || check_whole(&self.cluster.agents))
            .with_context(|| self.cluster.logs())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // The next run has other names and addresses, so a failure only leaves unused rules and namespaces.
        let _ = self.router.heal();
        let _ = sh(&String::from_iter(self.hosts.iter().map(|it| format!("ip netns del {it}\n"))));
    }
}
