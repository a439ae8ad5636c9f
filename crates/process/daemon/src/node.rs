//! The parts of an agent that talk to other members, started in order and stopped in reverse.
//!
//! | folder | job |
//! | --- | --- |
//! | `as_server`, `as_client` | start what only one role has |
//! | `ports`, `network` | bind the ports; start the pools and the connections |
//! | `rpc_handler`, `leadership` | count a server's requests and its changes of leader |

mod as_client;
mod as_server;
mod leadership;
mod network;
mod ports;
mod rpc_handler;

use std::path::PathBuf;
use std::sync::Arc;

use agent::TokenKind;
use anyhow::Result;
use authority::directory::Identity;
use config::Settings;
use data_dir::layout::LOG_DIR;
use examiner::Reporter;
use formation::server_config::raft_timing;
use formation::{PromiseFile, Recovery, RecoveryParts, Restart};
use identity::keeper::{self, Keeper};
use identity::revocations::{self, Notice};
use identity::tokens::{Replacements, TokenStore};
use interop::guards::Guards;
use interop::in_place::Place;
use locks::watch;
use rpc::Cluster;
use runtime::tasks::Tasks;
use server::PoolTransport;
use tls::Tls;

use self::network::Network;
use self::ports::Ports;
use self::rpc_handler::CountingHandler;
use crate::outage::{self, Outage};
use crate::process::Resources;
use crate::role::Role;
use crate::runtime_metrics;

/// This agent as a cluster member: gossip, RPC and, on a server, Raft.
pub(crate) struct Node {
    pub(crate) network: Network,
    pub(crate) cluster: Cluster,
    pub(crate) role: Role,
    /// The current outage, if it has lasted some seconds.
    pub(crate) outage: watch::Receiver<Option<Outage>>,
    /// The tokens that renewals have replaced.
    pub(crate) replaced_tokens: watch::Sender<Replacements>,
    pub(crate) reporter: Arc<Reporter>,
    /// Shows that this node is revoked, once the keeper has found that out.
    pub(crate) revocation: Notice,
    /// A server's part in a recovery; `None` without a data directory.
    pub(crate) recovery: Option<Recovery>,
    /// The tasks that end with the node. A server runs until they have.
    pub(crate) tasks: Tasks,
    /// The directory of a server's log; `None` in development mode.
    log_dir: Option<PathBuf>,
}

impl Node {
    /// Starts gossip and RPC and, on a server, Raft.
    pub(crate) async fn start(
        settings: &Settings,
        tls: &Tls,
        identity: Option<Identity>,
        tokens: &mut TokenStore,
        resources: &Resources,
    ) -> Result<Self> {
        if let Some(data_dir) = &settings.node.data_dir {
            data_dir::create_private(&data_dir.join("serf"))?;
            data_dir::create_private(&data_dir.join("scratch"))?;
        }
        revocations::enforce_saved(tls, identity.as_ref());
        let Ports { rpc, lan, wan } = Ports::bind(settings, identity.as_ref(), resources)?;

        // After all ports are bound, so that a start that fails there leaves HashiCorp's directory in place.
        let place = Place::take(settings)?;
        let guards = Guards::new(settings, tls, place.iter().flat_map(Place::addresses).collect());

        let workers = &resources.workers;
        let token = tokens.shared(TokenKind::Replication);
        let network = Network::start(settings, tls, lan, wan, &guards, token, workers).await?;
        let tasks = Tasks::default();
        network.watch_members(&tasks);

        let mut recovery = None;
        let role = if settings.server.enabled {
            let promise = settings.node.data_dir.as_deref().map(PromiseFile::open).transpose()?;
            let identity = identity.as_ref();
            let server = as_server::start(
                settings,
                identity,
                place,
                promise.as_ref(),
                &network,
                workers,
                &tasks,
            )
            .await?;
            if let Some(promise) = promise {
                let parts = RecoveryParts {
                    server: Arc::clone(&server),
                    identity,
                    lan: network.lan.clone(),
                    transport: Arc::new(PoolTransport::new(network.connections.clone())),
                    promise,
                };
                recovery = Some(Recovery::start(settings, parts, &tasks)?);
            }
            tokens.attach_server(server.replication_token());
            Role::Server(server)
        } else {
            Role::Client(as_client::start(settings, &network, &tasks))
        };

        let (problems, renewal_problems) = watch::channel(Vec::new());
        let reporter = reporter(settings, &network, &role, renewal_problems);
        if let Some(recovery) = &recovery {
            reporter.follow_recovery(recovery.problems());
        }
        if let Some((listener, server)) = rpc.zip(role.server()) {
            let listener = listener.with_meetings(recovery.as_ref().map(Recovery::meetings));
            let handler = CountingHandler {
                server: server.serve(),
                reporter: Arc::clone(&reporter),
                recovery: recovery.clone(),
                tracer: resources.tracer.clone(),
            };
            let serving = as_server::serve(
                settings,
                listener,
                handler,
                server,
                Arc::clone(&guards),
                &network,
                &tasks,
            );
            tasks.add(workers.spawn(serving));
            as_server::watch(server, guards, &tasks);
        }

        let (published, outage) = watch::channel(None);
        let node = Self {
            cluster: role.cluster(),
            outage,
            replaced_tokens: watch::Sender::default(),
            reporter,
            revocation: revocation_notice(settings, &network, &role),
            log_dir: settings.node.data_dir.as_ref().map(|data_dir| data_dir.join(LOG_DIR)),
            recovery,
            network,
            role,
            tasks,
        };
        node.start_measuring(settings, tokens, published);
        node.start_witness(settings);
        node.start_keeper(settings, identity, tokens, problems)?;
        Ok(node)
    }

    /// Starts the updates of this node's coordinate, its gauges, and the watch for outages.
    fn start_measuring(
        &self,
        settings: &Settings,
        tokens: &TokenStore,
        outages: watch::Sender<Option<Outage>>,
    ) {
        let Network { lan, wan, tls, .. } = &self.network;
        if !settings.gossip.disable_coordinates {
            self.tasks.spawn(agent::coordinates::send_updates(
                self.cluster.clone(),
                lan.clone(),
                tokens.shared(TokenKind::Agent),
                rand::random(),
            ));
        }
        let sources = runtime_metrics::Sources::new(settings, lan, wan.as_ref(), tls);
        self.tasks.spawn(runtime_metrics::sample(sources));
        self.tasks.spawn(outage::watch(self.role.clone(), self.revocation.clone(), outages));
    }

    /// Starts a client agent's calls to empty servers.
    fn start_witness(&self, settings: &Settings) {
        if let Some(servers) = self.role.remote().filter(|_| settings.identity.has_join_token()) {
            let (lan, cluster) = (self.network.lan.clone(), self.cluster.clone());
            let calls = formation::witness::run(settings.clone(), lan, servers.clone(), cluster);
            self.tasks.spawn(Box::pin(calls));
        }
    }

    /// Starts keeping the certificate and the tokens current, if the cluster issues them.
    fn start_keeper(
        &self,
        settings: &Settings,
        identity: Option<Identity>,
        tokens: &TokenStore,
        problems: watch::Sender<Vec<String>>,
    ) -> Result<()> {
        let outage = self.outage.clone();
        let parts = keeper::Parts {
            tls: self.network.tls.clone(),
            lan: self.network.lan.clone(),
            wan: self.network.wan.clone(),
            cluster: self.cluster.clone(),
            server: self.role.server().cloned(),
            remote: self.role.remote().cloned(),
            agent_token: tokens.shared(TokenKind::Agent),
            has_outage: Box::new(move || outage.borrow().is_some()),
            revocation: self.revocation.clone(),
            replaced_tokens: self.replaced_tokens.clone(),
            problems,
        };
        if let Some(keeper) = Keeper::new(settings, identity, parts)? {
            self.tasks.spawn(Box::pin(keeper.run()));
        }
        Ok(())
    }

    /// Leaves the cluster gracefully.
    pub(crate) async fn leave(&self) {
        match &self.role {
            Role::Server(server) => server.leave().await,
            Role::Client(_) => self.network.lan.leave().await,
        }
    }

    /// Completes with the reason when the node fails permanently.
    pub(crate) async fn failed(&self) -> String {
        match &self.role {
            Role::Server(server) => {
                let reason = server.consensus().failed().await;
                match &self.log_dir {
                    // The usual cause is a full or broken disk, so the message names the directory.
                    Some(log_dir) => format!("the log in {} failed: {reason}", log_dir.display()),
                    None => reason,
                }
            }
            Role::Client(_) => std::future::pending().await,
        }
    }

    /// Completes when this server must restart to go on with a recovery.
    pub(crate) async fn restart(&self) -> Restart {
        match &self.recovery {
            Some(recovery) => recovery.restart().await,
            None => std::future::pending().await,
        }
    }

    /// Returns whether this server has [failed](Self::failed) by being fenced, and joins again by itself.
    pub(crate) fn rejoins(&self) -> bool {
        self.role.server().is_some_and(|server| server.consensus().is_fenced())
            && self.recovery.as_ref().is_some_and(Recovery::restarts_when_fenced)
    }

    /// Hands the leadership over, stops all tasks and waits until the state is on disk.
    pub(crate) async fn shutdown(&self) {
        if let Some(server) = self.role.server()
            && !self.tasks.is_stopped()
        {
            server.prepare_stop().await;
        }
        self.halt().await;
    }

    /// Like [`Self::shutdown`], without regard for the other servers.
    pub(crate) async fn halt(&self) {
        if self.tasks.is_stopped() {
            return;
        }
        self.tasks.stop().await;
        if let Some(server) = self.role.server() {
            server.shutdown().await;
        }
        self.network.shutdown().await;
    }
}

fn reporter(
    settings: &Settings,
    network: &Network,
    role: &Role,
    renewal_problems: watch::Receiver<Vec<String>>,
) -> Arc<Reporter> {
    let Network { lan, wan, tls, .. } = network;
    let server = role.server().map(Arc::as_ref);
    let election_timeout = raft_timing(settings).election_timeout_min;
    Reporter::new(settings, tls, lan, wan.clone(), server, election_timeout, renewal_problems)
}

fn revocation_notice(settings: &Settings, network: &Network, role: &Role) -> Notice {
    match role {
        Role::Server(server) => Notice::of_server(settings, Arc::clone(server)),
        Role::Client(remote) => Notice::of_client(settings, remote.clone(), network.lan.clone()),
    }
}
