//! The parts of an agent that talk to other members, started in order and stopped in reverse.

use std::path::PathBuf;
use std::sync::Arc;

use agent::{Identity, TokenKind};
use anyhow::Context as _;
use config::Settings;
use consensus::{Disk, MemoryDisk};
use data_dir::kept_files;
use data_dir::layout::{GENERATION_FILE, LOG_DIR, PEERS_FILE};
use examiner::Reporter;
use formation::server_config::{
    bootstrap_mode, open_history, raft_config, raft_timing, server_config,
};
use gossip::{Gossip, PoolKind};
use identity::keeper::{self, Keeper};
use identity::tokens::{Replacements, TokenStore};
use identity::{revocations, secured};
use interop::calls::{self, source_address};
use interop::guards::Guards;
use interop::in_place::Place;
use locks::{Mutex, watch};
use pools::{BoundPool, copies, join, key_proof};
use rpc::{Cluster, ListenerConfig, Pool, PoolConfig, RemoteBackend, ServerList};
use runtime::tasks::{spawn_until, until};
use server::{Dependencies, GossipContext, PoolTransport, Server, SystemClock};
use spans::Tracer;
use telemetry::logging::print_notice;
use tls::Tls;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::outage::{self, Outage};
use crate::runtime_metrics::{self, CountingHandler};

/// This agent as a cluster member: gossip, RPC and, on a server, Raft.
pub(super) struct Node {
    pub(super) gossip: Gossip,
    /// The WAN pool; `None` on clients, and on a server whose default WAN port is in use.
    pub(super) wan: Option<Gossip>,
    pub(super) cluster: Cluster,
    pub(super) role: Role,
    /// The current outage, if it has lasted some seconds.
    pub(super) outage: watch::Receiver<Option<Outage>>,
    /// The tokens that renewals have replaced.
    pub(super) replaced_tokens: watch::Sender<Replacements>,
    pub(super) reporter: Arc<Reporter>,
    /// Shows that this node is revoked, once the keeper has found that out.
    pub(super) revocation: revocations::Notice,
    /// The directory of the Raft log; `None` in development mode and on clients.
    log_dir: Option<PathBuf>,
    pool: Pool,
    calls: netrpc::Client,
    pub(super) stop: watch::Sender<bool>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

/// The node's role in the cluster.
#[derive(Clone)]
pub(super) enum Role {
    /// A server, which replicates the state.
    Server(Arc<Server>),
    /// A client, which forwards requests to the servers.
    Client(RemoteBackend),
}

impl Role {
    /// Returns a server's function behind `/v1/operator/generation/keep`.
    pub(super) fn keep_generation(&self) -> Option<api::KeepGeneration> {
        let Self::Server(server) = self.clone() else { return None };
        Some(Arc::new(move |id| {
            let server = Arc::clone(&server);
            Box::pin(async move {
                let id = id.parse::<protocol::GenerationId>().map_err(|it| it.to_string())?;
                server.keep_generation(id).await.map_err(|it| it.to_string())
            })
        }))
    }

    /// Returns a server's `limits.max_state_bytes`.
    pub(super) fn max_state_bytes(&self) -> Option<server::MaxStateBytes> {
        match self {
            Self::Server(server) => Some(server.max_state_bytes()),
            Self::Client(_) => None,
        }
    }

    /// Returns a server's journal of history.
    pub(super) fn journal(&self) -> Option<server::Journal> {
        match self {
            Self::Server(server) => Some(server.journal().clone()),
            Self::Client(_) => None,
        }
    }
}

impl Node {
    /// Starts gossip and RPC and, on a server, Raft. `rpc_config` limits inbound RPC, and `workers` run requests.
    pub(super) async fn start(
        settings: &Settings,
        identity: &Identity,
        reported: &agent::Settings,
        (tls, enrolled): (&Tls, Option<authority::directory::Identity>),
        tokens: &mut TokenStore,
        (rpc_config, workers): (ListenerConfig, Handle),
        tracer: Option<Tracer>,
    ) -> anyhow::Result<Self> {
        if let Some(data_dir) = &settings.node.data_dir {
            for dir in ["serf", "scratch"] {
                data_dir::create_private(&data_dir.join(dir))?;
            }
        }
        let barred = enrolled.as_ref().map(|it| revocations::barred(it, &[])).unwrap_or_default();
        revocations::enforce(tls, &barred, &server::TrustTable::default());
        // Bind first: a port in use is the most likely failure.
        let api_limits = crate::describe::api_limits(settings);
        let rpc_config = runtime::memory::limit_rpc(rpc_config, api_limits.json_bytes_max);
        let listener = bind_rpc(settings, rpc_config, &workers)?;
        let mut tags = lan_tags(settings, identity, reported);
        tags.extend(revocations::holder_tag(settings, enrolled.as_ref())?);
        let lan = BoundPool::lan(settings, tags, copies::head_start(settings))?;
        let wan = BoundPool::wan(settings, &lan)?;
        // After all ports are bound, so that a start that fails there leaves HashiCorp's directory in place.
        let place = Place::take(settings)?;
        let guards = Guards::new(settings, tls, place.iter().flat_map(Place::addresses).collect());
        let gate = |kind| settings.server.enabled.then(|| guards.gate(kind));
        let gossip = lan.start(gate(PoolKind::Lan)).await?;
        let wan = match wan {
            Some(wan) => Some(wan.start(gate(PoolKind::Wan)).await?),
            None => None,
        };

        let proof = key_proof::of(settings, &gossip);
        let pool = Pool::with_requests_on(
            workers.clone(),
            PoolConfig { source: source_address(settings), ..PoolConfig::default() },
            Some(tls.clone()),
            &settings.node.datacenter,
        )
        .with_proof(proof.clone());
        let pools = Vec::from_iter([&gossip].into_iter().chain(&wan).cloned());
        guards.attach_pools(pools.clone());
        let token = tokens.shared(TokenKind::Replication);
        let calls = calls::client(settings, (&pool, tls), pools, token, workers.clone());
        let (stop, stopped) = watch::channel(false);
        let log_events =
            |pool: &Gossip| spawn_until(&stopped, agent::member_events::log(pool.clone()));
        let mut tasks: Vec<_> = wan.iter().chain([&gossip]).map(log_events).collect();
        if tls.raft_needs_server_certificate() {
            for members in wan.iter().chain([&gossip]) {
                let verify = agent::servers::require_certificates(members, Arc::new(calls.clone()));
                tasks.push(spawn_until(&stopped, verify));
            }
        }
        let election_timeout = raft_timing(settings).election_timeout_min;
        let (problems, renewal_problems) = watch::channel(Vec::new());
        let reporter = |server: Option<&Server>| {
            Reporter::new(
                settings,
                tls,
                &gossip,
                wan.clone(),
                server,
                election_timeout,
                renewal_problems,
            )
        };
        let (cluster, role, reporter) = if let Some(listener) = listener {
            let (identity, peers) = (enrolled.as_ref(), (&pool, &calls));
            let server =
                start_server(settings, identity, place.as_ref(), &gossip, wan.clone(), peers)
                    .await?;
            let server = Arc::new(server);
            let requiring = key_proof::require(settings, proof.as_ref(), &server);
            tasks.extend(requiring.map(|task| spawn_until(&stopped, task)));
            if let Some(place) = place {
                tasks.push(spawn_until(&stopped, place.record_service(Arc::clone(&server))));
            }
            if settings.identity.is_enrolled || settings.identity.allows_auto_encrypt {
                let follow =
                    revocations::follow(tls.clone(), enrolled.clone(), Arc::clone(&server));
                tasks.push(spawn_until(&stopped, follow));
            }
            if let Some(enrolled) = enrolled.clone().filter(|_| settings.identity.is_enrolled) {
                let follow =
                    identity::admin_file::follow(settings.clone(), enrolled, Arc::clone(&server));
                tasks.push(spawn_until(&stopped, Box::pin(follow)));
            }
            if let Some(data_dir) = settings.node.data_dir.clone().filter(|_| enrolled.is_some()) {
                let follow = identity::follow_upgrade(data_dir, Arc::clone(&server));
                tasks.push(spawn_until(&stopped, follow));
            }
            tasks.push(spawn_until(&stopped, kept_files::wake_journal(Arc::clone(&server))));
            let fetcher = agent::checks::Fetcher::new(
                settings.local.enable_link_local_checks,
                workers.clone(),
            );
            server.set_fetcher(Arc::new(fetcher));
            tokens.attach_server(server.replication_token());
            let reporter = reporter(Some(&server));
            let counted = Arc::new(CountingHandler(server.serve(), Arc::clone(&reporter), tracer));
            let held = Arc::clone(&guards);
            let is_held = Arc::new(move || held.is_held());
            let callers = agent::callers::Callers::default();
            let track = |pool: &Gossip| spawn_until(&stopped, callers.clone().track(pool.clone()));
            tasks.extend(wan.iter().chain([&gossip]).map(track));
            let theirs = calls::handler(settings, &api_limits, tls, &server, callers, is_held);
            let serving = listener.with_hashicorp(theirs).with_proof(proof).serve(
                counted,
                Some(tls.clone()),
                until(&stopped),
            );
            tasks.push(workers.spawn(serving));
            tasks.push(spawn_until(&stopped, guards.watch(Arc::downgrade(&server))));
            tasks.push(spawn_until(
                &stopped,
                runtime_metrics::watch_leadership(Arc::clone(&server)),
            ));
            let sampled = Arc::clone(&server);
            tasks.push(spawn_until(&stopped, async move { sampled.sample_metrics().await }));
            (server.cluster(), Role::Server(server), reporter)
        } else {
            let remote =
                RemoteBackend::new(Arc::new(calls.clone()), ServerList::new(rand::random()));
            remote.expect_join();
            let file = settings.node.data_dir.as_ref().map(|dir| dir.join(GENERATION_FILE));
            let datacenter = settings.node.datacenter.clone();
            let track = track_servers(gossip.clone(), datacenter, remote.clone(), file);
            tasks.push(spawn_until(&stopped, track));
            (Cluster::new(remote.clone()), Role::Client(remote), reporter(None))
        };
        if !settings.gossip.disable_coordinates {
            let updates = agent::coordinates::send_updates(
                cluster.clone(),
                gossip.clone(),
                tokens.shared(TokenKind::Agent),
                rand::random(),
            );
            tasks.push(spawn_until(&stopped, updates));
        }
        let sources = runtime_metrics::Sources::new(settings, &gossip, wan.as_ref(), tls);
        tasks.push(spawn_until(&stopped, runtime_metrics::sample(sources)));
        let (published, outage) = watch::channel(None);
        let revocation = match role.clone() {
            Role::Server(server) => revocations::Notice::of_server(settings, server),
            Role::Client(remote) => {
                revocations::Notice::of_client(settings, remote, gossip.clone())
            }
        };
        let outages = outage::watch(role.clone(), revocation.clone(), published);
        tasks.push(spawn_until(&stopped, outages));
        let node = Self {
            gossip,
            wan,
            cluster,
            role,
            outage,
            replaced_tokens: watch::Sender::default(),
            reporter,
            revocation,
            log_dir: (settings.node.data_dir.as_ref())
                .filter(|_| settings.server.enabled)
                .map(|data_dir| data_dir.join(LOG_DIR)),
            pool,
            calls,
            stop,
            tasks: Mutex::new(tasks),
        };
        let (server, remote) = match node.role.clone() {
            Role::Server(server) => (Some(server), None),
            Role::Client(remote) => (None, Some(remote)),
        };
        let outage = node.outage.clone();
        let parts = keeper::Parts {
            tls: tls.clone(),
            lan: node.gossip.clone(),
            wan: node.wan.clone(),
            cluster: node.cluster.clone(),
            server,
            remote,
            agent_token: tokens.shared(TokenKind::Agent),
            has_outage: Box::new(move || outage.borrow().is_some()),
            revocation: node.revocation.clone(),
            replaced_tokens: node.replaced_tokens.clone(),
            problems,
        };
        if let Some(keeper) = Keeper::new(settings, enrolled, parts)? {
            let task = spawn_until(&stopped, Box::pin(keeper.run()));
            node.tasks.lock().push(task);
        }
        Ok(node)
    }

    /// Starts a task that ends by itself after the stop flag is set. A server runs until then.
    pub(super) fn add_task(&self, start: impl FnOnce(&watch::Receiver<bool>) -> JoinHandle<()>) {
        self.tasks.lock().push(start(&self.stop.subscribe()));
    }

    /// Leaves the cluster gracefully.
    pub(super) async fn leave(&self) {
        match &self.role {
            Role::Server(server) => server.leave().await,
            Role::Client(_) => self.gossip.leave().await,
        }
    }

    /// Completes with the reason when the node fails permanently.
    pub(super) async fn failed(&self) -> String {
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

    /// Hands the leadership over, stops all tasks and waits until the state is on disk.
    pub(super) async fn shutdown(&self) {
        let has_stopped = *self.stop.borrow();
        if let (Role::Server(server), false) = (&self.role, has_stopped) {
            server.prepare_stop().await;
        }
        self.halt().await;
    }

    /// Like [`Self::shutdown`], without regard for the other servers.
    pub(super) async fn halt(&self) {
        if self.stop.send_replace(true) {
            return;
        }
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            if task.await.is_err() {
                tracing::error!("a task of this agent panicked");
            }
        }
        if let Role::Server(server) = &self.role {
            server.shutdown().await;
        }
        self.pool.shutdown().await;
        self.calls.shutdown().await;
        if let Some(wan) = &self.wan {
            wan.shutdown().await;
        }
        self.gossip.shutdown().await;
    }
}

/// Binds the RPC port on a server; clients have none.
fn bind_rpc(
    settings: &Settings,
    rpc_config: ListenerConfig,
    workers: &Handle,
) -> anyhow::Result<Option<rpc::Listener>> {
    if !settings.server.enabled {
        return Ok(None);
    }
    let address = (settings.network.bind_addr, settings.network.ports.server).into();
    let entered = workers.enter();
    let listener = rpc::Listener::bind_on(address, settings.network.families(address), rpc_config);
    drop(entered);
    let listener = listener.map(|listener| Some(listener.with_raft_on(Handle::current())));
    listener.with_context(|| format!("listening for RPC on {address}"))
}

/// Keeps a client's server list in sync with gossip, and rebalances it periodically.
async fn track_servers(
    gossip: Gossip,
    datacenter: String,
    servers: RemoteBackend,
    file: Option<PathBuf>,
) {
    let members = || gossip.members_count();
    tokio::select! {
        biased;
        () = agent::servers::track(gossip.clone(), datacenter, servers.clone(), file) => {}
        () = servers.rebalance(members) => {}
    }
}

/// Returns the gossip tags. A client agent adds its feature level, from which its servers know its release.
fn lan_tags(
    settings: &Settings,
    identity: &Identity,
    reported: &agent::Settings,
) -> std::collections::BTreeMap<String, String> {
    let mut tags = identity.member(reported).tags;
    tags.insert(crate::release::TAG.to_owned(), identity.build.clone());
    if settings.local.runs_external_checks {
        tags.insert(api::RUNNER_TAG.to_owned(), "1".to_owned());
    }
    if !settings.server.enabled {
        let level = rpc::FeatureLevel::NEWEST.number().to_string();
        tags.insert(rpc::FeatureLevel::TAG.to_owned(), level);
    }
    tags
}

/// Adds the configured stores to an error that advises to restore the backup.
fn with_stores(error: consensus::StartError, stores: &[String]) -> anyhow::Error {
    use consensus::StartError::{Damaged, Missing};
    if stores.is_empty() || !matches!(error, Damaged { .. } | Missing { .. }) {
        return server::StartError::Log(error).into();
    }
    let error = server::StartError::Log(error);
    anyhow::anyhow!("{error}. The setting backup.stores names {}", stores.join(" and "))
}

async fn start_server(
    settings: &Settings,
    enrolled: Option<&authority::directory::Identity>,
    place: Option<&Place>,
    gossip: &Gossip,
    wan: Option<Gossip>,
    (pool, calls): (&Pool, &netrpc::Client),
) -> anyhow::Result<Server> {
    let (disk, scratch_dir): (Arc<dyn Disk>, PathBuf) = match &settings.node.data_dir {
        Some(data_dir) => {
            let raft = data_dir.join(LOG_DIR);
            let disk = kept_files::open_log(data_dir)
                .with_context(|| format!("opening {}", raft.display()))?;
            (Arc::new(disk), data_dir.join("scratch"))
        }
        None => (Arc::new(MemoryDisk::new()), std::env::temp_dir()),
    };
    let mut config = server_config(settings, scratch_dir, enrolled);
    config.backup = server_backup::server_config(settings)?;
    config.acl.bootstrap_reset_file =
        settings.node.data_dir.as_ref().map(|dir| dir.join("acl-bootstrap-reset"));
    if settings.network.rpc_advertise.ip() != config.advertise_address {
        tracing::warn!(
            "advertise_addrs.rpc changes only the port: other members reach this server at its gossip IP address, {}",
            config.raft_address()
        );
    }
    let mut log = raft_config(settings, &config);
    log.id = place.and_then(|it| it.configure(&mut config)).unwrap_or(log.id);
    // The ticket names the first voters, whatever `bootstrap_expect` says.
    let start = place.map_or_else(|| bootstrap_mode(settings), |_| server::BootstrapMode::Join);
    let transport = Arc::new(PoolTransport::new(pool.clone()));
    if let Some(data_dir) = &settings.node.data_dir {
        let peers = data_dir.join(PEERS_FILE);
        let context = GossipContext { gossip, config: &config, start, transport: &*transport };
        let recovered = tokio::select! {
            biased;
            recovered = server::recover_with_gossip(&peers, &log, Arc::clone(&disk), context) => recovered?,
            never = join::until_dropped(settings, gossip) => match never {},
        };
        if let Some(members) = recovered {
            print_notice(&format!(
                "==> WARNING: {} replaced the Raft configuration: {}",
                peers.display(),
                members.join(", ")
            ));
        }
    }
    let dependencies = Dependencies {
        disk,
        history_disk: settings.node.data_dir.as_deref().and_then(|it| open_history(it, settings)),
        transport,
        calls: Arc::new(calls.clone()),
        clock: Arc::new(SystemClock),
        gossip: Some(gossip.clone()),
        wan,
    };
    let started = Server::start(config, log, dependencies, start).await;
    let server = started.map_err(|error| match (error, &settings.node.data_dir) {
        // An I/O error, such as a full disk, does not include the path.
        (server::StartError::Log(consensus::StartError::Io(reason)), Some(data_dir)) => {
            let log_dir = data_dir.join(LOG_DIR);
            anyhow::Error::from(reason).context(format!("opening {}", log_dir.display()))
        }
        (server::StartError::Log(error), _) => with_stores(error, &settings.backup.stores),
        (error, _) => error.into(),
    })?;
    if let Some(Err(error)) = place.map(Place::record_start) {
        server.shutdown().await;
        return Err(error);
    }
    if let Some(data_dir) = &settings.node.data_dir
        && let Err(error) =
            secured::check_state(data_dir, settings.identity.is_enrolled, &server, gossip).await
    {
        server.shutdown().await;
        return Err(error);
    }
    Ok(server)
}
