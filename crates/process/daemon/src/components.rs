//! Starts the agent's components and connects them to each other.

use std::sync::Arc;

use agent::{Agent, ControlRequest, EventBuffer, GossipPool, LocalState, Parts, RemoteExec};
use api::Router;
use client::Client;
use config::Settings;
use examiner::{Examiner, Limits, Protection, RecentFolders};
use identity::tokens::TokenStore;
use interop::handover::{Handover, Release};
use interop::trial;
use locks::watch;
use runtime::open_files::{http_config, limit_clients, rpc_config};
use runtime::tasks::spawn_until;
use tls::Tls;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::local::{self, LocalTasks};
use crate::loopback::Loopback;
use crate::node::{Node, Role};
use crate::reports::{readiness, stats, status};
use crate::run::Process;
use crate::{describe, dns_copies, outage};

/// The capacity of the queue of leave and reload requests. Senders wait while it is full.
const CONTROL_REQUESTS_MAX: usize = 16;

/// The components of an agent that has started.
pub(super) struct Components {
    pub(super) node: Node,
    pub(super) local_tasks: LocalTasks,
    pub(super) agent: Agent,
    pub(super) tokens: TokenStore,
    pub(super) dns_copies: dns::Copies,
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
    /// Starts the components. Returns `None` if a stop signal interrupts that.
    pub(super) async fn start(
        settings: &Settings,
        tls: &Tls,
        enrolled: Option<authority::directory::Identity>,
        process: &mut Process<'_>,
    ) -> anyhow::Result<Option<Self>> {
        let (identity, reported) =
            (describe::identity(settings), describe::agent_settings(settings));
        let mut tokens = TokenStore::open(&settings.acl, settings.node.data_dir.as_deref())?;
        let copies_file = dns_copies::file(settings, enrolled.as_ref());
        let starting = Node::start(
            settings,
            &identity,
            &reported,
            (tls, enrolled),
            &mut tokens,
            (rpc_config(process.open_files), process.workers.handle()),
            process.tracer.clone(),
        );
        // An interrupted start leaves the same state as a crash, which the node must survive anyway.
        let Some(node) = interruptible(process, Box::pin(starting)).await.transpose()? else {
            return Ok(None);
        };
        let (local, state_task) = LocalState::new(local::config(settings, &identity, &tokens, tls));
        let local_tasks = match LocalTasks::start(settings, &node, &local, state_task).await {
            Ok(local_tasks) => local_tasks,
            Err(error) => {
                node.shutdown().await;
                return Err(error);
            }
        };
        local::end_former_sessions(&local, &identity, &node, &tokens);
        let (control, requests) = mpsc::channel(CONTROL_REQUESTS_MAX);
        let events = EventBuffer::default();
        let shares = runtime::memory::shares(settings.server.enabled);
        model::CachedJson::limit_to(shares.bytes(model::Buffer::CachedJson));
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
        let agent = Agent::new(identity, reported, parts);
        let dns_token = tokens.shared(agent::TokenKind::Dns);
        let dns_copies = dns_copies::open(copies_file, dns_token, &node, &agent).await;
        let mut limits =
            http_config(process.open_files, settings.server.enabled, settings.api.connections_max);
        limit_clients(&mut limits, settings.api.limits.client_connections);
        let examiner = Arc::new(Examiner {
            reporter: Arc::clone(&node.reporter),
            cluster: node.cluster.clone(),
            remote: match &node.role {
                Role::Client(remote) => Some(remote.clone()),
                Role::Server(_) => None,
            },
            agent: agent.clone(),
            dns_copies: dns_copies.clone(),
            recent_folders: RecentFolders::default(),
            limits: Limits::new(settings, &limits),
            protection: Protection::new(
                settings,
                node.gossip.keyring().is_some(),
                tokens.shared(agent::TokenKind::Dns),
                tokens.shared(agent::TokenKind::Agent),
            ),
        });
        let causes = outage::log_causes(node.outage.clone(), Arc::clone(&examiner));
        node.add_task(|stop| spawn_until(stop, causes));
        let mut config = describe::api_config(settings, &tokens);
        let (release, releases) = mpsc::channel(1);
        if let (Role::Server(server), Some(dir)) = (&node.role, &settings.node.data_dir) {
            config.handover = Some(Arc::new(Handover::new(dir, Arc::clone(server), release)));
        }
        config.tracer = process.tracer.clone();
        config.keep_generation = node.role.keep_generation();
        config.diagnose = Some(examiner.into_endpoint());
        config.try_connection = trial::endpoint(settings, tls, &node.gossip, node.wan.as_ref());
        config.readiness = Some(readiness::endpoint(&node));
        let own_api = api::service(node.cluster.clone(), agent.clone(), config.clone());
        config.report_status = Some(status::endpoint(own_api));
        let api = api::service(node.cluster.clone(), agent.clone(), config);
        let http = http_server::Server::new(api.clone(), limits);

        local::start_external_checks(settings, &node, &tokens, tls);
        start_backups(settings, &node, &agent);

        let (stop, stopped) = watch::channel(false);
        let exec =
            RemoteExec::new(local::remote_exec_config(settings, &tokens), node.cluster.clone());
        let receive =
            agent::events::receive(node.gossip.clone(), agent.local().clone(), events, exec);
        let user_events = spawn_until(&stopped, receive);
        Ok(Some(Self {
            node,
            local_tasks,
            agent,
            tokens,
            dns_copies,
            api,
            http,
            requests,
            releases,
            user_events,
            stop,
        }))
    }
}

/// Starts an agent's work on backups, which ends with its node.
fn start_backups(settings: &Settings, node: &Node, agent: &Agent) {
    let tidy = |cluster| {
        node.add_task(|stop| spawn_until(stop, agent.local().clone().remove_superseded(cluster)));
    };
    let Role::Server(server) = &node.role else { return tidy(node.cluster.clone()) };
    let backups = server.backups();
    tidy(backups.cluster());
    let (own, agent) = (backups.clone(), agent.clone());
    let connect = move || {
        let config =
            api::Config { own_caller: Some("the servers' backup"), ..api::Config::default() };
        let api = api::service(own.cluster(), agent.clone(), config);
        Ok(Client::with_transport(Loopback(api), client::Config::default())?)
    };
    for task in server_backup::start(settings, backups, Box::new(connect), &node.stop.subscribe()) {
        node.add_task(|_| task);
    }
}

fn membership(settings: &Settings, node: &Node) -> GossipPool {
    let ports = &settings.network.ports;
    let wan = node.wan.clone().map(|wan| GossipPool::new(wan, ports.serf_wan));
    GossipPool::new(node.gossip.clone(), ports.serf_lan).with_wan(wan)
}

/// Runs a slow startup step while keeping the service manager informed. Returns `None` on a stop signal.
async fn interruptible<T>(process: &mut Process<'_>, step: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = process.signals.stop() => None,
        output = process.notifier.starting(step) => Some(output),
    }
}
