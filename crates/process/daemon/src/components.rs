//! Builds the agent and its API on top of a node that has started.

use std::sync::Arc;

use agent::{
    Agent, ControlRequest, EventBuffer, GossipPool, LocalState, Parts, RemoteExec, TokenKind,
};
use api::Router;
use client::Client;
use config::Settings;
use examiner::{Examiner, Limits, Protection, RecentFolders};
use identity::tokens::TokenStore;
use interop::handover::{Handover, Release};
use interop::trial;
use locks::watch;
use rpc::copies::{Copies, CopiesFile};
use runtime::tasks::spawn_until;
use runtime::{memory, open_files};
use server::Server;
use spans::Tracer;
use tls::Tls;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::local::{self, LocalTasks};
use crate::loopback::Loopback;
use crate::node::Node;
use crate::process::Process;
use crate::reports::{readiness, stats, status};
use crate::{describe, outage, outage_copies};

/// The capacity of the queue of leave and reload requests. Senders wait while it is full.
const CONTROL_REQUESTS_MAX: usize = 16;

/// The components of an agent that has started.
pub(super) struct Components {
    pub(super) node: Node,
    pub(super) local_tasks: LocalTasks,
    pub(super) agent: Agent,
    pub(super) tokens: TokenStore,
    pub(super) api: Router,
    pub(super) http: Arc<http_server::Server<Router>>,
    /// Leave and reload requests from the HTTP API.
    pub(super) requests: mpsc::Receiver<ControlRequest>,
    /// Requests to leave the data directory to HashiCorp's program.
    pub(super) releases: mpsc::Receiver<Release>,
    /// Receives user events. It outlives a graceful leave, which a remote exec job may have requested.
    pub(super) user_events: JoinHandle<()>,
    /// Stops the HTTP and DNS servers and `user_events`.
    pub(super) stop: watch::Sender<bool>,
}

impl Components {
    /// Starts the components. If that fails, it shuts the node down.
    pub(super) async fn start(
        settings: &Settings,
        tls: &Tls,
        node: Node,
        tokens: TokenStore,
        copies_file: Option<CopiesFile>,
        process: &Process<'_>,
    ) -> anyhow::Result<Self> {
        let identity = describe::identity(settings);
        let (local, state_task) = LocalState::new(local::config(settings, &identity, &tokens, tls));
        let local_tasks = match LocalTasks::start(settings, &node, &local, state_task).await {
            Ok(local_tasks) => local_tasks,
            Err(error) => {
                node.shutdown().await;
                return Err(error);
            }
        };
        local::end_former_sessions(&local, &identity, &node, &tokens);

        let shares = memory::shares(settings.server.enabled);
        model::CachedJson::limit_to(shares.bytes(model::Buffer::CachedJson));
        let (control, requests) = mpsc::channel(CONTROL_REQUESTS_MAX);
        let events = EventBuffer::default();
        let parts = Parts {
            membership: Box::new(membership(settings, &node)),
            log_buffer: process.log.buffer().clone(),
            control,
            stats: Box::new(stats::collector(&node, settings, &local)),
            metrics: Box::new(process.metrics.clone()),
            acl: local::acl_resolver(settings, &tokens, &node, &local),
            local,
            events: events.clone(),
        };
        let agent = Agent::new(identity, describe::agent_settings(settings), parts);
        let copies = outage_copies::start(settings, copies_file, &tokens, &node, &agent).await;

        let limits = http_limits(settings, process.resources.open_files);
        let examiner = examiner(settings, &node, &agent, &tokens, copies, &limits);
        node.tasks.spawn(outage::log_causes(node.outage.clone(), Arc::clone(&examiner)));
        let (release, releases) = mpsc::channel(1);
        let tracer = process.resources.tracer.clone();
        let config = api_config(settings, tls, &node, &tokens, examiner, release, tracer);
        let api = router(&node, &agent, config);
        let http = http_server::Server::new(api.clone(), limits);

        local::start_external_checks(settings, &node, &tokens, tls);
        start_backups(settings, &node, &agent);
        let (stop, stopped) = watch::channel(false);
        let exec =
            RemoteExec::new(local::remote_exec_config(settings, &tokens), node.cluster.clone());
        let receive =
            agent::events::receive(node.network.lan.clone(), agent.local().clone(), events, exec);
        let user_events = spawn_until(&stopped, receive);
        Ok(Self {
            node,
            local_tasks,
            agent,
            tokens,
            api,
            http,
            requests,
            releases,
            user_events,
            stop,
        })
    }
}

fn membership(settings: &Settings, node: &Node) -> GossipPool {
    let ports = &settings.network.ports;
    let wan = node.network.wan.clone().map(|wan| GossipPool::new(wan, ports.serf_wan));
    GossipPool::new(node.network.lan.clone(), ports.serf_lan).with_wan(wan)
}

fn http_limits(settings: &Settings, descriptors: usize) -> http_server::Config {
    let mut limits =
        open_files::http_config(descriptors, settings.server.enabled, settings.api.connections_max);
    open_files::limit_clients(&mut limits, settings.api.limits.client_connections);
    limits
}

fn examiner(
    settings: &Settings,
    node: &Node,
    agent: &Agent,
    tokens: &TokenStore,
    copies: Copies,
    limits: &http_server::Config,
) -> Arc<Examiner> {
    Arc::new(Examiner {
        reporter: Arc::clone(&node.reporter),
        cluster: node.cluster.clone(),
        remote: node.role.remote().cloned(),
        agent: agent.clone(),
        copies,
        recent_folders: RecentFolders::default(),
        limits: Limits::new(settings, limits),
        protection: Protection::new(
            settings,
            node.network.lan.keyring().is_some(),
            tokens.shared(TokenKind::Dns),
            tokens.shared(TokenKind::Agent),
            tokens.node_token(),
        ),
    })
}

/// Returns the configuration of the API, with the functions behind the endpoints that other crates answer.
fn api_config(
    settings: &Settings,
    tls: &Tls,
    node: &Node,
    tokens: &TokenStore,
    examiner: Arc<Examiner>,
    releases: mpsc::Sender<Release>,
    tracer: Option<Tracer>,
) -> api::Config {
    let mut config = describe::api_config(settings, tokens);
    if let (Some(server), Some(data_dir)) = (node.role.server(), &settings.node.data_dir) {
        config.handover = Some(Arc::new(Handover::new(data_dir, Arc::clone(server), releases)));
    }
    config.tracer = tracer;
    config.keep_generation = node.role.server().cloned().map(keep_generation);
    config.authorize_recovery = node.role.server().cloned().map(authorize_recovery);
    if let Some(recovery) = node.recovery.clone() {
        config.recover = Some(Arc::new(move |request| recovery.request(request)));
    }
    config.diagnose = Some(examiner.into_endpoint());
    config.try_connection =
        trial::endpoint(settings, tls, &node.network.lan, node.network.wan.as_ref());
    config.readiness = Some(readiness::endpoint(node));
    config
}

/// Returns a server's function behind `/v1/operator/generation/keep`.
fn keep_generation(server: Arc<Server>) -> api::KeepGeneration {
    Arc::new(move |id| {
        let server = Arc::clone(&server);
        Box::pin(async move {
            let id = id.parse::<protocol::GenerationId>().map_err(|error| error.to_string())?;
            server.keep_generation(id).await.map_err(|error| error.to_string())
        })
    })
}

/// Returns a server's check of the token of `/v1/operator/recovery`.
fn authorize_recovery(server: Arc<Server>) -> api::AuthorizeRecovery {
    Arc::new(move |token| {
        let server = Arc::clone(&server);
        Box::pin(async move { server.authorize_recovery(token).await })
    })
}

/// Returns the API. Its report of the status sends requests to a second router, which lacks only that endpoint.
fn router(node: &Node, agent: &Agent, mut config: api::Config) -> Router {
    let inner = api::service(node.cluster.clone(), agent.clone(), config.clone());
    config.report_status = Some(status::endpoint(inner));
    api::service(node.cluster.clone(), agent.clone(), config)
}

/// Starts an agent's work on backups, which ends with its node.
fn start_backups(settings: &Settings, node: &Node, agent: &Agent) {
    let local = agent.local().clone();
    let Some(server) = node.role.server() else {
        return node.tasks.spawn(local.remove_superseded(node.cluster.clone()));
    };
    let backups = server.backups();
    node.tasks.spawn(local.remove_superseded(backups.cluster()));
    let agent = agent.clone();
    let connect = move || {
        let config =
            api::Config { own_caller: Some("the servers' backup"), ..api::Config::default() };
        let api = api::service(backups.cluster(), agent.clone(), config);
        Ok(Client::with_transport(Loopback(api), client::Config::default())?)
    };
    server_backup::start(settings, server.backups(), Box::new(connect), &node.tasks);
}
