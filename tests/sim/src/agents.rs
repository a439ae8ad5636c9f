//! Client agents that sync their services and checks to the catalog under faults.
//!
//! An [`Agent`] has a real `agent::LocalState` that reaches the servers over the simulated network
//! and, in runs with gossip, a real member of the pool. `oracle.rs` is a simple, independent model
//! of the local state; `script.rs` changes both the agent and the model; `external.rs` writes to
//! the catalog directly; `scenario.rs` drives a run; `crowd.rs` measures a large pool.

mod crowd;
mod external;
mod load;
mod oracle;
mod scenario;
mod script;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::{Definitions, Identity, LocalConfig, LocalState, LocalStateTask, Role};
use gossip::Gossip;
use model::{NodeServices, Service, Text, TextMap};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rpc::{Cluster, RemoteBackend, ServerList};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

pub use crowd::{CrowdReport, run_crowd};
pub use scenario::{AgentsReport, run_agents};

use crate::check::Violation;
use crate::check::catalog::{self, Expected};
use crate::network::{Network, pool_address, server_addresses};
use crate::world::World;
use oracle::{EXPIRED, Oracle};

/// The gossip pool's label, which must match the servers'.
const POOL: &str = "lan:dc1";

/// Interval between join attempts of an agent that knows no other member.
const JOIN_INTERVAL: Duration = Duration::from_secs(2);

/// The machine of a client agent, whether or not the agent runs.
pub(crate) struct Machine {
    pub(crate) slot: usize,
    /// Number of servers. They have the lowest slots.
    pub(crate) servers: usize,
    pub(crate) has_gossip: bool,
    /// How long the sync of a changed check output may be deferred.
    pub(crate) update_interval: Duration,
    pub(crate) network: Network,
    pub(crate) world: World,
}

/// A running agent.
pub(crate) struct Agent {
    pub(crate) local: LocalState,
    /// The agent's RPC handle to the servers.
    pub(crate) cluster: Cluster,
    pub(crate) gossip: Option<Gossip>,
    /// The agent's tasks. Dropping the set aborts them.
    tasks: JoinSet<()>,
}

impl Machine {
    /// Returns a machine whose agent joins the pool of these servers.
    pub(crate) fn in_pool(slot: usize, cluster: &crate::cluster::Cluster) -> Self {
        let (network, world) = (cluster.network.clone(), cluster.world.clone());
        let (servers, update_interval) = (cluster.slots.len(), Duration::ZERO);
        Self { slot, servers, has_gossip: true, update_interval, network, world }
    }

    pub(crate) fn name(&self) -> Text {
        Text::from(format!("agent-{}", self.slot))
    }

    fn ip(&self) -> IpAddr {
        pool_address(self.slot).ip()
    }

    fn tagged_addresses(&self) -> TextMap {
        let ip = Text::from(self.ip().to_string());
        ["lan", "wan"].map(|kind| (Text::from(kind), ip.clone())).into()
    }

    /// Starts the machine's agent.
    pub(crate) async fn start(
        &self,
        definitions: Definitions,
        meta: TextMap,
        rng: &mut ChaCha8Rng,
    ) -> Result<Agent, Violation> {
        let violation = |reason: String| Violation::new("an agent can start", reason);
        let mut tasks = JoinSet::new();
        let process = self.network.start_process(self.slot);
        let servers = RemoteBackend::new(Arc::new(process.pool()), ServerList::new(rng.random()));
        let config = LocalConfig {
            node: self.name(),
            address: Text::from(self.ip().to_string()),
            tagged_addresses: self.tagged_addresses(),
            node_meta: meta,
            check_update_interval: self.update_interval,
            seed: rng.random(),
            ..LocalConfig::default()
        };
        let (local, task) = LocalState::new(config);
        let gossip = if self.has_gossip {
            let gossip = self.gossip(rng).await.map_err(violation)?;
            self.spawn_gossip_tasks(&gossip, &servers, &local, &mut tasks, rng);
            Some(gossip)
        } else {
            servers.servers().set(server_addresses(self.servers, "dc1"));
            None
        };
        let started =
            self.spawn_local_state(task, &servers, gossip.clone(), definitions, &mut tasks);
        match started.await {
            Ok(Ok(())) => Ok(Agent { local, cluster: Cluster::new(servers), gossip, tasks }),
            Ok(Err(reason)) => Err(violation(reason.to_string())),
            Err(_) => Err(violation("its local state task ended".to_owned())),
        }
    }

    /// Returns the agent's identity.
    pub(crate) fn identity(&self) -> Identity {
        Identity {
            node: String::from_utf8_lossy(&self.name()).into_owned(),
            datacenter: "dc1".to_owned(),
            id: String::new(),
            address: self.ip(),
            address_wan: self.ip(),
            role: Role::Client,
            version: "1.8.0".to_owned(),
            prerelease: String::new(),
            revision: String::new(),
            build: String::new(),
        }
    }

    async fn gossip(&self, rng: &mut ChaCha8Rng) -> Result<Gossip, String> {
        let identity = self.identity();
        let config = gossip::Config {
            tags: identity.member(&agent::Settings::default()).tags,
            seed: rng.random(),
            ..gossip::Config::new(identity.node, pool_address(self.slot), POOL)
        };
        let gossip = Gossip::start(config, self.network.pool_endpoint(self.slot)).await;
        gossip.map_err(|error| error.to_string())
    }

    /// Spawns the tasks that depend on gossip: joining, server tracking, rebalancing and coordinate
    /// updates.
    fn spawn_gossip_tasks(
        &self,
        gossip: &Gossip,
        servers: &RemoteBackend,
        local: &LocalState,
        tasks: &mut JoinSet<()>,
        rng: &mut ChaCha8Rng,
    ) {
        let others: Vec<_> = (0..self.servers).map(pool_address).collect();
        let joining = gossip.clone();
        tasks.spawn(async move {
            loop {
                if joining.members_count() <= 1 {
                    joining.join(&others, false).await;
                }
                sleep(JOIN_INTERVAL).await;
            }
        });
        let datacenter = || "dc1".to_owned();
        let following = agent::servers::track(gossip.clone(), datacenter(), servers.clone(), None);
        tasks.spawn(following);
        tasks.spawn(agent::servers::watch(gossip.clone(), datacenter(), local.clone()));
        let (members, servers) = (gossip.clone(), servers.clone());
        let cluster = Cluster::new(servers.clone());
        tasks.spawn(async move { servers.rebalance(|| members.members_count()).await });
        tasks.spawn(agent::coordinates::send_updates(
            cluster,
            gossip.clone(),
            Text::default(),
            rng.random(),
        ));
    }

    fn spawn_local_state(
        &self,
        task: LocalStateTask,
        servers: &RemoteBackend,
        gossip: Option<Gossip>,
        definitions: Definitions,
        tasks: &mut JoinSet<()>,
    ) -> oneshot::Receiver<Result<(), agent::LocalError>> {
        let (started, has_started) = oneshot::channel();
        let cluster = Cluster::new(servers.clone());
        let members = move || gossip.as_ref().map_or(1, Gossip::members_count);
        tasks.spawn(task.run(cluster, definitions, members, started));
        has_started
    }

    /// Kills the agent, without a leave message.
    pub(crate) fn kill(&self, agent: Agent) {
        self.network.disconnect(self.slot);
        drop(agent);
    }

    /// Makes the agent leave gracefully. Anti-entropy stops first, so that it cannot register the
    /// node again.
    pub(crate) async fn leave(&self, agent: Agent) {
        let Agent { gossip, tasks, .. } = agent;
        drop(tasks);
        if let Some(gossip) = gossip {
            gossip.leave().await;
            gossip.shutdown().await;
        }
        self.network.disconnect(self.slot);
    }

    /// Returns the expected catalog entry of the node. `local` supplies what the oracle cannot
    /// predict.
    pub(crate) fn expected(&self, oracle: &Oracle, local: &LocalState) -> Expected {
        let (services, checks) = (local.services(), local.checks());
        let service_entries = oracle.services.iter().map(|(id, entry)| {
            let mut service = entry.service.clone();
            // With tag override, the agent adopts the tags from the catalog.
            if service.enable_tag_override
                && let Some(actual) = services.get(id)
            {
                service.tags = actual.tags.clone();
            }
            (id.clone(), service)
        });
        let check_entries = oracle.checks.iter().map(|(id, entry)| {
            let mut check = entry.check.clone();
            check.node = self.name();
            if check.output == EXPIRED
                && let Some(actual) = checks.get(id)
                && actual.output.starts_with(EXPIRED.as_bytes())
            {
                check.output = actual.output.clone();
            }
            (id.clone(), check)
        });
        Expected {
            address: Text::from(self.ip().to_string()),
            tagged_addresses: Some(self.tagged_addresses()),
            meta: oracle.meta.clone(),
            services: service_entries.collect::<BTreeMap<Text, Service>>(),
            checks: check_entries.collect(),
            compares_outputs: self.update_interval < script::LONG_INTERVAL,
            has_serf_health: self.has_gossip,
        }
    }

    /// Checks that the agent's local state matches the expectation.
    pub(crate) fn check_local_state(
        &self,
        expected: &Expected,
        local: &LocalState,
    ) -> Result<(), Violation> {
        let expected =
            Expected { compares_outputs: true, has_serf_health: false, ..expected.clone() };
        let actual = NodeServices {
            node: Arc::new(model::Node {
                address: expected.address.clone(),
                tagged_addresses: expected.tagged_addresses.clone(),
                meta: expected.meta.clone(),
                ..model::Node::default()
            }),
            services: local.services().into_values().collect(),
        };
        let checks: Vec<_> = local.checks().into_values().collect();
        match catalog::difference(Some(&expected), Some(&actual), &checks) {
            None => Ok(()),
            Some(what) => Err(Violation::new(
                "an agent's local state matches the oracle",
                format!("{}: {what}", self.name()),
            )),
        }
    }
}
