//! A cluster of agent processes that join each other.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde_json::{Map, Value, json};
use tempfile::TempDir;

use crate::agent::{Agent, AgentSpec, Ports};
use crate::relay::Relays;
use crate::rng::random_u64;
use crate::wait::{TIMEOUT, wait_until};

/// The size and settings of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// The number of servers.
    pub servers: usize,
    /// The number of client agents.
    pub clients: usize,
    /// Whether traffic between agents passes through [`Relays`].
    pub uses_relays: bool,
    /// Additional configuration for every agent.
    pub settings: Map<String, Value>,
    /// The hosts of the first agents. The others get a random loopback address each.
    pub hosts: Vec<Host>,
}

/// The network location of an agent.
#[derive(Debug, Clone)]
pub struct Host {
    /// The bind address.
    pub address: Ipv4Addr,
    /// Free ports at that address.
    pub ports: Ports,
    /// A command that wraps the agent, such as `ip netns exec NAME`.
    pub command_prefix: Vec<String>,
}

impl Host {
    fn loopback() -> Self {
        let address = random_loopback();
        Self { address, ports: Ports::free(address), command_prefix: Vec::new() }
    }
}

impl ClusterConfig {
    /// A cluster of `servers` servers with default settings.
    pub fn servers(servers: usize) -> Self {
        Self { servers, clients: 0, uses_relays: false, settings: Map::new(), hosts: Vec::new() }
    }

    /// Sets the hosts of the first agents.
    #[must_use]
    pub fn on_hosts(mut self, hosts: Vec<Host>) -> Self {
        self.hosts = hosts;
        self
    }

    /// Sets the number of client agents.
    #[must_use]
    pub fn clients(mut self, clients: usize) -> Self {
        self.clients = clients;
        self
    }

    /// Routes all traffic between agents through [`Relays`].
    #[must_use]
    pub fn with_relays(mut self) -> Self {
        self.uses_relays = true;
        self
    }

    /// Adds settings to every agent's configuration.
    #[must_use]
    pub fn with(mut self, settings: &Value) -> Self {
        self.settings.extend(settings.as_object().cloned().unwrap_or_default());
        self
    }
}

/// A set of agents. Dropping it kills them and removes their files.
#[derive(Debug)]
pub struct Cluster {
    /// The servers, followed by the client agents.
    pub agents: Vec<Agent>,
    /// The number of servers.
    pub servers: usize,
    /// The relays between the agents, if configured.
    pub relays: Option<Relays>,
    root: TempDir,
}

impl Cluster {
    /// Creates the agents without starting them.
    ///
    /// # Panics
    /// If their directories cannot be created.
    pub fn new(config: &ClusterConfig) -> Self {
        let root = tempfile::tempdir().expect("creating a temporary directory");
        let names = (0..config.servers).map(|index| (format!("s{index}"), true));
        let names = names.chain((0..config.clients).map(|index| (format!("c{index}"), false)));
        let mut hosts = config.hosts.iter().cloned();
        let mut specs: Vec<AgentSpec> = names
            .map(|(name, is_server)| {
                let host = hosts.next().unwrap_or_else(Host::loopback);
                AgentSpec {
                    name,
                    address: host.address,
                    ports: host.ports,
                    is_server,
                    settings: config.settings.clone(),
                    command_prefix: host.command_prefix,
                }
            })
            .collect();
        let relays = config.uses_relays.then(|| Relays::start(&specs));
        let addresses: Vec<(SocketAddr, SocketAddr)> = match &relays {
            Some(relays) => relays.addresses(),
            None => specs.iter().map(|spec| (spec.serf(), spec.server())).collect(),
        };
        let join_addresses: Vec<String> =
            addresses[..config.servers].iter().map(|(serf, _)| serf.to_string()).collect();
        for (spec, (serf, server)) in specs.iter_mut().zip(&addresses) {
            let settings = &mut spec.settings;
            let mut set = |name: &str, value: Value| {
                settings.entry(name).or_insert(value);
            };
            set("retry_join", json!(join_addresses));
            set("retry_interval", json!("300ms"));
            if spec.is_server && config.servers > 1 {
                set("bootstrap_expect", json!(config.servers));
            } else if spec.is_server {
                set("bootstrap", json!(true));
            }
            if config.uses_relays {
                set(
                    "advertise_addrs",
                    json!({"serf_lan": serf.to_string(), "rpc": server.to_string()}),
                );
            }
        }
        let agents = specs.into_iter().map(|spec| Agent::new(root.path(), spec)).collect();
        Self { agents, servers: config.servers, relays, root }
    }

    /// Starts all agents and waits until writes succeed and membership has converged.
    pub fn form(config: &ClusterConfig) -> Self {
        let mut cluster = Self::new(config);
        for index in 0..cluster.agents.len() {
            cluster.start(index);
        }
        cluster.wait_until_writable();
        cluster.wait_for_members(cluster.agents.len());
        cluster
    }

    /// Adds a stopped agent that is configured to join the servers, and returns its index.
    pub fn add(&mut self, name: &str, is_server: bool, settings: &Value) -> usize {
        let host = Host::loopback();
        let mut all = self.agents[0].spec.settings.clone();
        all.remove("bootstrap_expect");
        all.remove("bootstrap");
        all.remove("advertise_addrs");
        all.extend(settings.as_object().cloned().unwrap_or_default());
        let spec = AgentSpec {
            name: name.to_owned(),
            address: host.address,
            ports: host.ports,
            is_server,
            settings: all,
            command_prefix: host.command_prefix,
        };
        self.agents.push(Agent::new(self.root.path(), spec));
        self.agents.len() - 1
    }

    /// Starts the agent at `index`.
    pub fn start(&mut self, index: usize) {
        self.agents[index].start();
        if let (Some(relays), Some(process)) = (&self.relays, self.agents[index].pid()) {
            relays.set_pid(index, process);
        }
    }

    /// The indexes of the running servers.
    pub fn running(&self) -> Vec<usize> {
        (0..self.servers).filter(|index| self.agents[*index].is_running()).collect()
    }

    /// The HTTP addresses of all agents.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.agents.iter().map(|agent| agent.spec.http()).collect()
    }

    /// The tail of every agent's log, for failure messages.
    pub fn logs(&self) -> String {
        self.agents.iter().map(Agent::log).collect()
    }

    fn wait_with_logs<T>(
        &self,
        what: &str,
        mut poll: impl FnMut() -> Result<T, String>,
    ) -> (T, Duration) {
        let deadline = std::time::Instant::now() + TIMEOUT;
        wait_until(TIMEOUT + Duration::from_secs(15), what, || {
            poll().map_err(|seen| {
                if std::time::Instant::now() > deadline {
                    // Logs can be long, so read them only on timeout.
                    panic!(
                        "timed out after waiting {TIMEOUT:?} for: {what}. Last state: {seen}\n{}",
                        self.logs()
                    );
                }
                seen
            })
        })
    }

    /// Waits until every running server accepts a write, and returns the elapsed time.
    pub fn wait_until_writable(&self) -> Duration {
        let mut elapsed = Duration::ZERO;
        for index in self.running() {
            let address = self.agents[index].spec.http();
            let (_, waited) = self.wait_with_logs("a server takes writes", || {
                let body = b"x";
                let timeout = Duration::from_secs(12);
                match testkit::http::request(address, "PUT", "/v1/kv/ready", body, timeout) {
                    Ok(response) if response.status == 200 => Ok(()),
                    Ok(response) => Err(format!("{}: {}", response.status, response.text())),
                    Err(error) => Err(error.to_string()),
                }
            });
            elapsed += waited;
        }
        elapsed
    }

    /// Waits until all running servers agree on a leader, and returns its index.
    pub fn leader(&self) -> usize {
        let (leader, _) = self.wait_with_logs("the servers agree on a leader", || {
            let mut leaders = BTreeSet::new();
            for index in self.running() {
                let leader = self.agents[index].try_get_json("/v1/status/leader")?;
                leaders.insert(leader.as_str().unwrap_or_default().to_owned());
            }
            let addresses: Vec<String> = leaders.into_iter().collect();
            match addresses.as_slice() {
                [leader] if !leader.is_empty() => {
                    let index = self.index_of(leader);
                    let index = index.ok_or_else(|| format!("{leader} is not a known agent"))?;
                    if self.agents[index].is_running() {
                        Ok(index)
                    } else {
                        Err(format!("{leader} is not running"))
                    }
                }
                _ => Err(format!("{addresses:?}")),
            }
        });
        leader
    }

    /// The index of a running follower.
    pub fn follower(&self) -> usize {
        let leader = self.leader();
        let mut running = self.running().into_iter();
        running.find(|index| *index != leader).expect("more than one server runs")
    }

    /// The index of the agent with this RPC address.
    fn index_of(&self, address: &str) -> Option<usize> {
        let addresses = self.relays.as_ref().map(Relays::addresses);
        self.agents.iter().enumerate().position(|(index, agent)| {
            let relayed = addresses.as_ref().and_then(|addresses| addresses.get(index));
            agent.spec.server().to_string() == address
                || relayed.is_some_and(|(_, server)| server.to_string() == address)
        })
    }

    /// Waits until every running agent sees `count` members alive.
    pub fn wait_for_members(&self, count: usize) -> Duration {
        let (_, elapsed) =
            self.wait_with_logs(&format!("all agents see {count} members alive"), || {
                for agent in self.agents.iter().filter(|agent| agent.is_running()) {
                    let alive = agent.members("alive")?;
                    if alive.len() != count {
                        return Err(format!("{} sees {alive:?}", agent.spec.name));
                    }
                }
                Ok(())
            });
        elapsed
    }

    /// Waits until all other running agents see the agent at `index` in `state`.
    pub fn wait_for_state(&self, index: usize, state: &str) -> Duration {
        let name = &self.agents[index].spec.name;
        let (_, elapsed) = self.wait_with_logs(&format!("all agents see {name} {state}"), || {
            let others = self.agents.iter().filter(|agent| agent.spec.name != *name);
            for agent in others.filter(|agent| agent.is_running()) {
                if !agent.members(state)?.contains(name) {
                    return Err(format!("{} disagrees", agent.spec.name));
                }
            }
            Ok(())
        });
        elapsed
    }

    /// Waits until the Raft configuration has exactly these servers, all voters. Returns their IDs.
    pub fn wait_for_voters(&self, indexes: &[usize]) -> Vec<String> {
        let expected: BTreeSet<&str> =
            indexes.iter().map(|index| self.agents[*index].spec.name.as_str()).collect();
        let queried = self.running()[0];
        let (ids, _) = self.wait_with_logs(&format!("the voters are {expected:?}"), || {
            let found = self.agents[queried].try_get_json("/v1/operator/raft/configuration")?;
            let servers = found["Servers"].as_array().cloned().unwrap_or_default();
            let names: BTreeSet<&str> = servers
                .iter()
                .filter(|server| server["Voter"] == true)
                .filter_map(|server| server["Node"].as_str())
                .collect();
            if names != expected || servers.len() != expected.len() {
                return Err(found.to_string());
            }
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            Ok(servers.iter().map(|server| text(&server["ID"])).collect())
        });
        ids
    }

    /// Waits until the catalog has exactly these nodes and every running agent passes `serfHealth`.
    pub fn wait_for_catalog(&self, names: &[&str]) {
        let queried = self.running()[0];
        let expected: BTreeSet<&str> = names.iter().copied().collect();
        self.wait_with_logs(&format!("the catalog holds {expected:?}"), || {
            let nodes = self.agents[queried].try_get_json("/v1/catalog/nodes")?;
            let nodes = nodes.as_array().cloned().unwrap_or_default();
            let found: BTreeSet<&str> =
                nodes.iter().filter_map(|node| node["Node"].as_str()).collect();
            if found != expected {
                return Err(format!("{found:?}"));
            }
            let passing = self.agents[queried].try_get_json("/v1/health/state/passing")?;
            let passing = passing.as_array().cloned().unwrap_or_default();
            for agent in self.agents.iter().filter(|agent| agent.is_running()) {
                let name = agent.spec.name.as_str();
                let is_passing = passing
                    .iter()
                    .any(|check| check["Node"] == name && check["CheckID"] == "serfHealth");
                if !is_passing {
                    return Err(format!("{name} does not pass serfHealth"));
                }
            }
            Ok(())
        });
    }

    /// Waits until stale reads return the same keys on all running servers.
    pub fn wait_for_convergence(&self) {
        self.wait_with_logs("all servers hold the same keys", || {
            let mut states = BTreeSet::new();
            for index in self.running() {
                let state = self.agents[index].try_get_json("/v1/kv/?recurse&stale")?;
                states.insert(state.to_string());
            }
            match states.len() {
                1 => Ok(()),
                different => Err(format!("{different} different states")),
            }
        });
    }
}

impl Agent {
    /// The names of the members that this agent sees in `state`.
    ///
    /// # Errors
    /// If the request fails.
    pub fn members(&self, state: &str) -> Result<Vec<String>, String> {
        let number = match state {
            "alive" => 1,
            "leaving" => 2,
            "left" => 3,
            _ => 4,
        };
        let members = self.try_get_json("/v1/agent/members")?;
        let members = members.as_array().cloned().unwrap_or_default();
        Ok(members
            .iter()
            .filter(|member| member["Status"] == number)
            .filter_map(|member| member["Name"].as_str().map(ToOwned::to_owned))
            .collect())
    }
}

/// A random loopback address, so that concurrent tests are unlikely to collide.
pub fn random_loopback() -> Ipv4Addr {
    let [a, b, c, ..] = random_u64().to_be_bytes();
    // Avoid 127.0.0.1, and network and broadcast addresses.
    Ipv4Addr::new(127, a.max(1), b, c.clamp(1, 254))
}
