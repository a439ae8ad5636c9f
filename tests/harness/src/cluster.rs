//! A cluster of agent processes that join each other.

mod backup;
mod faults;
mod unattended;

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Map, Value, json};
use tempfile::TempDir;

use crate::agent::{Agent, AgentSpec, merge};
use crate::namespace::Router;
use crate::ports::{Ports, free_ports};
use crate::program::program;
use crate::relay::Relays;
use crate::rng::random_u64;
use crate::wait::{TIMEOUT, or_panic, retry};

/// The number of cores that agents of the production set-up assume, so that they start worker threads on any machine.
const CORES: u32 = 8;

/// Returns the settings of a [plain](ClusterConfig::plain) cluster: quick elections, and a detailed log.
pub fn quick_settings() -> Value {
    json!({"log_level": "debug", "performance": {"raft_multiplier": 1}})
}

/// The size and settings of a cluster.
///
/// The default is the production set-up: the first server has `-init` and the other agents join with tokens, which brings TLS,
/// gossip encryption, ACLs that deny by default and history. They have the default timing and the threads of eight cores.
#[derive(Debug, Clone, Default)]
pub struct ClusterConfig {
    /// The number of servers.
    pub servers: usize,
    /// The number of client agents.
    pub clients: usize,
    /// Whether traffic between agents passes through [`Relays`].
    pub uses_relays: bool,
    /// Whether the cluster is [plain](Self::plain).
    pub is_plain: bool,
    /// The binaries of the first agents. The others run [the one that was built](program).
    pub programs: Vec<PathBuf>,
    /// Additional configuration for every agent.
    pub settings: Map<String, Value>,
    /// Additional configuration for the servers.
    pub server_settings: Map<String, Value>,
    /// The hosts of the first agents. The others get a random loopback address each.
    pub hosts: Vec<Host>,
    /// Whether the servers back up to [`Cluster::store`].
    pub has_backup: bool,
    /// The setting `voters` of an [unattended](Self::unattended) cluster.
    pub voters: Option<usize>,
    /// Where the cluster's directory is made. The default is the system's directory for temporary files.
    pub parent: Option<PathBuf>,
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
    /// As [`AgentSpec::namespace`].
    pub namespace: Option<PathBuf>,
}

impl Host {
    fn loopback() -> Self {
        let address = random_loopback();
        Self { address, ports: Ports::free(address), command_prefix: Vec::new(), namespace: None }
    }

    fn spec(self, program: PathBuf, name: &str, is_server: bool, is_plain: bool) -> AgentSpec {
        let Self { address, ports, command_prefix, namespace } = self;
        let spec = AgentSpec {
            is_server,
            command_prefix,
            namespace,
            ..AgentSpec::new(program, name, address, ports)
        };
        if is_plain {
            return spec.with(&quick_settings());
        }
        let [https] = free_ports(Ipv4Addr::LOCALHOST);
        AgentSpec { cores: Some(CORES), ..spec }.with(&json!({"ports": {"https": https}}))
    }
}

impl ClusterConfig {
    /// A cluster of `servers` servers in the production set-up.
    pub fn servers(servers: usize) -> Self {
        Self { servers, ..Self::default() }
    }

    /// Asks for a cluster from `bootstrap_expect`, without TLS and ACLs, with [`quick_settings`] and the cores of this machine.
    #[must_use]
    pub fn plain(mut self) -> Self {
        self.is_plain = true;
        self
    }

    /// Sets the binaries of the first agents.
    #[must_use]
    pub fn running(mut self, programs: Vec<PathBuf>) -> Self {
        self.programs = programs;
        self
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

    /// Lets the servers back up to [`Cluster::store`].
    #[must_use]
    pub fn with_backup(mut self) -> Self {
        self.has_backup = true;
        self
    }

    /// Asks for lasting tokens, a backup and `recovery` in place of `-init`. The agents may then start in any order.
    #[must_use]
    pub fn unattended(mut self, voters: usize) -> Self {
        self.voters = Some(voters);
        self.with_backup()
    }

    /// Makes the cluster's directory in `parent`. A benchmark needs that, since temporary files may be in memory.
    #[must_use]
    pub fn below(mut self, parent: &Path) -> Self {
        self.parent = Some(parent.to_owned());
        self
    }

    /// Adds settings to every agent's configuration.
    #[must_use]
    pub fn with(mut self, settings: &Value) -> Self {
        self.settings.extend(settings.as_object().cloned().unwrap_or_default());
        self
    }

    /// Adds settings to the servers' configuration.
    #[must_use]
    pub fn with_on_servers(mut self, settings: &Value) -> Self {
        self.server_settings.extend(settings.as_object().cloned().unwrap_or_default());
        self
    }
}

/// A set of agents. Dropping it kills them, and removes the directory that it has made.
#[derive(Debug)]
pub struct Cluster {
    /// The servers, followed by the client agents.
    pub agents: Vec<Agent>,
    /// The number of servers.
    pub servers: usize,
    /// The relays between the agents, if configured.
    pub relays: Option<Relays>,
    /// The longest time of each of its waits.
    pub timeout: Duration,
    is_plain: bool,
    is_unattended: bool,
    /// Has the rules of [`Self::cut_off`].
    router: Router,
    directory: PathBuf,
    /// Removes that directory, if the cluster has made it.
    temporary: Option<TempDir>,
}

impl Cluster {
    /// Creates the agents without starting them.
    ///
    /// # Panics
    /// If their directories cannot be created.
    pub fn new(config: &ClusterConfig) -> Self {
        let parent = config.parent.clone().unwrap_or_else(std::env::temp_dir);
        let root = tempfile::tempdir_in(parent).expect("creating a temporary directory");
        let names = (0..config.servers).map(|index| (format!("s{index}"), true));
        let names = names.chain((0..config.clients).map(|index| (format!("c{index}"), false)));
        let mut hosts = config.hosts.iter().cloned();
        let mut programs = config.programs.iter().cloned();
        let mut specs: Vec<AgentSpec> = names
            .map(|(name, is_server)| {
                let host = hosts.next().unwrap_or_else(Host::loopback);
                let program = programs.next().unwrap_or_else(program);
                let mut spec = host.spec(program, &name, is_server, config.is_plain);
                merge(&mut spec.settings, &config.settings);
                merge(&mut spec.settings, config.server_settings.iter().filter(|_| is_server));
                spec
            })
            .collect();
        let relays = config.uses_relays.then(|| Relays::start(&specs));
        let addresses: Vec<(SocketAddr, SocketAddr)> = match &relays {
            Some(relays) => relays.addresses(),
            None => specs.iter().map(|spec| (spec.serf(), spec.server())).collect(),
        };
        let join_addresses: Vec<String> =
            addresses[..config.servers].iter().map(|(serf, _)| serf.to_string()).collect();
        for (index, (spec, (serf, server))) in specs.iter_mut().zip(&addresses).enumerate() {
            let settings = &mut spec.settings;
            let mut set = |name: &str, value: Value| {
                settings.entry(name).or_insert(value);
            };
            if config.is_plain {
                set("retry_join", json!(join_addresses));
                set("retry_interval", json!("300ms"));
                if spec.is_server && config.servers > 1 {
                    set("bootstrap_expect", json!(config.servers));
                } else if spec.is_server {
                    set("bootstrap", json!(true));
                }
            } else if index == 0 && config.voters.is_none() {
                set("init", json!(true));
            }
            if config.uses_relays {
                set(
                    "advertise_addrs",
                    json!({"serf_lan": serf.to_string(), "rpc": server.to_string()}),
                );
            }
        }
        let agents = specs.into_iter().map(|spec| Agent::new(root.path(), spec)).collect();
        let of_agents = Self::of(root.path(), agents);
        let mut cluster = Self {
            servers: config.servers,
            relays,
            is_plain: config.is_plain,
            is_unattended: config.voters.is_some(),
            temporary: Some(root),
            ..of_agents
        };
        if config.has_backup {
            cluster.add_store();
        }
        if let Some(voters) = config.voters {
            or_panic(cluster.add_secrets(voters));
        }
        cluster
    }

    /// Makes a cluster of agents that the caller has configured, with the servers first. Their files stay in `directory`.
    pub fn of(directory: &Path, agents: Vec<Agent>) -> Self {
        Self {
            servers: agents.iter().take_while(|agent| agent.spec.is_server).count(),
            agents,
            relays: None,
            timeout: TIMEOUT,
            is_plain: true,
            is_unattended: false,
            router: Router::default(),
            directory: directory.to_owned(),
            temporary: None,
        }
    }

    /// Starts all agents and waits until writes succeed and membership has converged.
    pub fn form(config: &ClusterConfig) -> Self {
        let mut cluster = Self::new(config);
        for index in 0..cluster.agents.len() {
            cluster.start(index);
        }
        cluster.wait_until_writable();
        cluster.wait_for_members(cluster.agents.len());
        if !config.is_plain {
            cluster.wait_for_voters(&Vec::from_iter(0..config.servers));
        }
        cluster
    }

    /// Adds a stopped agent that is configured to join the servers, and returns its index.
    pub fn add(&mut self, name: &str, is_server: bool, settings: &Value) -> usize {
        let first = &self.agents[0];
        let mut inherited = first.spec.settings.clone();
        for own in ["bootstrap_expect", "bootstrap", "init", "advertise_addrs", "ports"] {
            inherited.remove(own);
        }
        let mut spec =
            Host::loopback().spec(first.spec.program.clone(), name, is_server, self.is_plain);
        merge(&mut spec.settings, &inherited);
        spec.settings.extend(settings.as_object().cloned().unwrap_or_default());
        let mut agent = Agent::new(&self.directory, spec);
        agent.token.clone_from(&first.token);
        self.agents.push(agent);
        self.agents.len() - 1
    }

    /// Starts the agent at `index`. In the production set-up the first server comes first, and one without an identity gets
    /// a join token.
    pub fn start(&mut self, index: usize) {
        let agent = &self.agents[index];
        let needs_tokens = !self.is_plain && !self.is_unattended;
        let is_new = needs_tokens && !agent.data_dir().join("identity").exists();
        let is_founder = is_new && self.token().is_none();
        if is_new && !is_founder {
            let token = self.join_token(&json!({"Server": agent.spec.is_server}));
            let token = or_panic(token.with_context(|| self.logs()));
            let settings = &mut self.agents[index].spec.settings;
            settings.remove("init");
            settings.insert("join_token".to_owned(), token);
        }
        self.agents[index].start();
        if let (Some(relays), Some(process)) = (&self.relays, self.agents[index].pid()) {
            relays.set_pid(index, process);
        }
        if is_founder {
            let (token, _) = self.wait_with_logs("the first server has a token", || {
                self.agents[index].initial_token().map_err(|error| error.to_string())
            });
            self.agents.iter_mut().for_each(|agent| agent.token = Some(token.clone()));
        }
    }

    /// The management token, which the agents' methods send. A plain cluster has none.
    pub fn token(&self) -> Option<&str> {
        self.agents[0].token.as_deref()
    }

    /// Starts an agent that is none of [`Self::agents`], with a join token of this description and the management token.
    ///
    /// # Errors
    /// If no server makes the token, or the agent cannot be spawned.
    pub fn start_guest(&self, mut guest: Agent, description: &Value) -> Result<Agent> {
        guest.spec.settings.insert("join_token".to_owned(), self.join_token(description)?);
        guest.token = self.token().map(str::to_owned);
        guest.try_start()?;
        // A restart must need only the data directory.
        guest.spec.settings.remove("join_token");
        Ok(guest)
    }

    fn join_token(&self, description: &Value) -> Result<Value> {
        let body = description.to_string();
        retry(self.timeout, "a server makes a join token", || {
            let server = &self.agents[*self.running().first().context("no server runs")?];
            let made = server.try_request("PUT", "/v1/operator/join-token", body.as_bytes())?;
            anyhow::Ok(made.json()["Token"].take())
        })
    }

    /// The indexes of the running servers.
    pub fn running(&self) -> Vec<usize> {
        (0..self.servers).filter(|index| self.agents[*index].is_running()).collect()
    }

    /// The HTTP addresses of all agents.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.agents.iter().map(|agent| agent.spec.http()).collect()
    }

    /// The directory that has a directory for each agent.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Sets whether that directory outlasts the cluster.
    pub fn keep_files(&mut self, keeps: bool) {
        if let Some(temporary) = &mut self.temporary {
            temporary.disable_cleanup(keeps);
        }
    }

    /// The tail of every agent's log, for failure messages.
    pub fn logs(&self) -> String {
        self.agents.iter().map(Agent::log).collect()
    }

    fn wait_with_logs<T>(
        &self,
        what: &str,
        poll: impl FnMut() -> Result<T, String>,
    ) -> (T, Duration) {
        let start = Instant::now();
        // Logs can be long, so read them only on timeout.
        (or_panic(retry(self.timeout, what, poll).with_context(|| self.logs())), start.elapsed())
    }

    /// Waits until every running server accepts a write, and returns the elapsed time.
    pub fn wait_until_writable(&self) -> Duration {
        let mut elapsed = Duration::ZERO;
        for index in self.running() {
            let (_, waited) = self.wait_with_logs("a server takes writes", || {
                self.agents[index]
                    .try_request("PUT", "/v1/kv/ready", b"x")
                    .map_err(|error| error.to_string())
            });
            elapsed += waited;
        }
        elapsed
    }

    /// Waits until all running servers agree on a leader, and returns its index.
    ///
    /// # Errors
    /// After the timeout.
    pub fn try_leader(&self) -> Result<usize> {
        let running = self.running();
        let position = retry(self.timeout, "the servers agree on a leader", || {
            leader_of(running.iter().map(|index| &self.agents[*index]))
        })?;
        Ok(running[position])
    }

    /// Like [`Self::try_leader`], but panics.
    pub fn leader(&self) -> usize {
        or_panic(self.try_leader().with_context(|| self.logs()))
    }

    /// The index of a running follower.
    pub fn follower(&self) -> usize {
        let leader = self.leader();
        let mut running = self.running().into_iter();
        running.find(|index| *index != leader).expect("more than one server runs")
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
        let (ids, _) = self.wait_with_logs(&format!("the voters are {expected:?}"), || {
            let found = self.raft_servers()?;
            let voters = found.iter().filter(|server| server["Voter"] == true);
            let names = BTreeSet::from_iter(voters.filter_map(|server| server["Node"].as_str()));
            if names != expected || found.len() != expected.len() {
                return Err(json!(found).to_string());
            }
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            Ok(found.iter().map(|server| text(&server["ID"])).collect())
        });
        ids
    }

    /// Waits until all of its servers vote, and no server at another address.
    ///
    /// # Errors
    /// After the timeout.
    pub fn wait_until_all_vote(&self) -> Result<()> {
        let servers = &self.agents[..self.servers];
        let addresses =
            Vec::from_iter(servers.iter().map(|server| server.spec.server().to_string()));
        let expected = BTreeSet::from_iter(addresses.iter().map(String::as_str));
        retry(self.timeout, "all servers vote", || {
            let found = self.raft_servers()?;
            let voters = found.iter().filter(|server| server["Voter"] == true);
            let voters = BTreeSet::from_iter(voters.filter_map(|voter| voter["Address"].as_str()));
            if voters == expected { Ok(()) } else { Err(json!(found).to_string()) }
        })
    }

    /// Asks the first running server for the servers of the Raft configuration.
    fn raft_servers(&self) -> Result<Vec<Value>, String> {
        let queried = &self.agents[*self.running().first().ok_or("no server runs")?];
        let found = queried.try_get_json("/v1/operator/raft/configuration")?;
        Ok(found["Servers"].as_array().cloned().unwrap_or_default())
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

/// Returns the position of the server that all of these name as their leader.
fn leader_of<'a>(servers: impl Iterator<Item = &'a Agent> + Clone) -> Result<usize> {
    let ask = |server: &Agent| Ok(server.try_request("GET", "/v1/status/leader", b"")?.json());
    let named: Vec<Value> = servers.clone().map(ask).collect::<Result<_>>()?;
    ensure!(named.windows(2).all(|pair| pair[0] == pair[1]), "the servers follow {named:?}");
    let leads = |(server, leader): (&Agent, &Value)| {
        let advertised = server.spec.settings.get("advertise_addrs").and_then(|all| all.get("rpc"));
        advertised == Some(leader) || *leader == server.spec.server().to_string()
    };
    servers.zip(&named).position(leads).with_context(|| format!("the servers follow {named:?}"))
}

/// Checks that these agents see each other alive, and that their three servers have a leader and tolerate a failure.
///
/// # Errors
/// With the first thing that is not so.
pub fn check_whole(agents: &[Agent]) -> Result<()> {
    for agent in agents {
        let name = &agent.spec.name;
        let alive = agent.members("alive").map_err(anyhow::Error::msg);
        let alive = alive.with_context(|| format!("asking {name}"))?;
        ensure!(agents.iter().all(|it| alive.contains(&it.spec.name)), "{name} sees {alive:?}");
    }
    let leader = &agents[leader_of(agents.iter().take_while(|agent| agent.spec.is_server))?];
    let health = leader.try_request("GET", "/v1/operator/autopilot/health", b"")?.json();
    ensure!(health["FailureTolerance"] == 1, "{health}");
    Ok(())
}

impl Agent {
    /// The management token that `-init` has written.
    ///
    /// # Errors
    /// If it is not there yet.
    pub fn initial_token(&self) -> Result<String> {
        let file = std::fs::read_to_string(self.data_dir().join("admin.env"))?;
        let token =
            file.split_once("CONSUL_HTTP_TOKEN='").and_then(|(_, rest)| rest.split_once('\''));
        Ok(token.context("admin.env has no token")?.0.to_owned())
    }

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
