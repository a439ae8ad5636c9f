//! A client agent with copies, and a server that can be cut off from it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use locks::{Mutex, MutexGuard};
use model::{
    Check, Command, CommandResponse, Error, LastPurges, Node, Registration, Service, Text,
    TypedRead,
};
use rpc::copies::{Accepted, Copies, CopiesFile, Host, Interface, Member, Rights, Settings};
use rpc::{Cluster, Consistency, ReadOptions, WithMeta, WriteOptions};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::access::token;
use crate::federation::Federation;
use crate::servers::address;

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// The time for which the agent takes rights as fresh.
pub(super) const TTL: Duration = Duration::from_secs(10);

/// What the agent knows by itself. It outlasts a restart.
#[derive(Default)]
pub(super) struct Knowledge {
    rights: BTreeMap<Text, Rights>,
    purges: Option<LastPurges>,
    pub(super) services: Vec<Service>,
    pub(super) checks: Vec<Check>,
    pub(super) members: Vec<Member>,
}

struct Machine {
    cluster: Cluster,
    knowledge: Arc<Mutex<Knowledge>>,
}

impl Host for Machine {
    fn rights(&self, token: &Text) -> Option<Rights> {
        self.knowledge.lock().rights.get(token).cloned()
    }

    fn refresh(&self, token: &Text) -> BoxFuture<'static, Result<Duration, Error>> {
        let (cluster, token) = (self.cluster.clone(), token.clone());
        let knowledge = Arc::clone(&self.knowledge);
        Box::pin(async move {
            let resolved = cluster.resolve_token(token.clone()).await?;
            let mut knowledge = knowledge.lock();
            knowledge.purges = Some(resolved.server.purges);
            let earlier = knowledge.rights.remove(&token);
            let permissions = resolved.grant.permissions(true)?;
            let same = earlier.filter(|earlier| earlier.permissions == permissions);
            let version = same.map_or(resolved.server.index, |same| same.version);
            let needs_list = resolved.server.needs_list;
            knowledge.rights.insert(token, Rights { permissions, version, needs_list });
            Ok(TTL)
        })
    }

    fn purges(&self) -> Option<LastPurges> {
        self.knowledge.lock().purges
    }

    fn own_tokens(&self) -> Vec<Text> {
        vec![Text::default()]
    }

    fn own_service(&self, id: &Text) -> Option<Service> {
        self.knowledge.lock().services.iter().find(|service| service.id == *id).cloned()
    }

    fn own_checks(&self, service_id: &Text) -> Vec<Check> {
        let checks = self.knowledge.lock().checks.clone();
        checks.into_iter().filter(|check| check.service_id == *service_id).collect()
    }

    fn members(&self) -> Vec<Member> {
        self.knowledge.lock().members.clone()
    }

    fn origin(&self) -> Option<String> {
        None
    }
}

/// The agent of the node `own`.
pub(super) struct Agent {
    pub(super) cluster: Cluster,
    pub(super) copies: Copies,
    knowledge: Arc<Mutex<Knowledge>>,
    stop: oneshot::Sender<()>,
    upkeep: JoinHandle<()>,
}

/// Returns settings that follow `config/`.
pub(super) fn settings(file: Option<&Path>) -> Settings {
    Settings {
        node: "own".into(),
        datacenter: "dc1".into(),
        key_prefixes: vec!["config/".into()],
        file: file.map(|path| CopiesFile { path: path.to_owned(), cluster: Vec::new() }),
        ..Settings::default()
    }
}

impl Agent {
    pub(super) fn start(env: &Federation, settings: Settings) -> Self {
        Self::start_knowing(env.client_agent(1), settings, Arc::default())
    }

    /// Starts the agent of a server.
    pub(super) fn start_at(server: Cluster, settings: Settings) -> Self {
        Self::start_knowing(server, settings, Arc::default())
    }

    fn start_knowing(
        cluster: Cluster,
        settings: Settings,
        knowledge: Arc<Mutex<Knowledge>>,
    ) -> Self {
        let hearing = Arc::clone(&knowledge);
        cluster.on_unknown_token(move |token, _| drop(hearing.lock().rights.remove(token)));
        let host = Machine { cluster: cluster.clone(), knowledge: Arc::clone(&knowledge) };
        let copies = Copies::open(settings, &cluster, Box::new(host));
        let (stop, stopped) = oneshot::channel();
        let upkeep = tokio::spawn(copies.clone().run(stopped.map(drop).boxed()));
        let accepted = Accepted { interface: Interface::Http, age_max: Duration::MAX };
        Self { cluster: cluster.accepting_copies(accepted), copies, knowledge, stop, upkeep }
    }

    pub(super) async fn restart(self, env: &Federation, settings: Settings) -> Self {
        self.stop.send(()).unwrap();
        self.upkeep.await.unwrap();
        Self::start_knowing(env.client_agent(1), settings, self.knowledge)
    }

    pub(super) fn knows(&self) -> MutexGuard<'_, Knowledge> {
        self.knowledge.lock()
    }

    /// Reads as the HTTP API does.
    pub(super) async fn read<Q: TypedRead>(
        &self,
        request: Q,
        options: ReadOptions,
    ) -> Result<WithMeta<Q::Response>, Error> {
        self.cluster.read_list(request, options, None).await?.into_own::<Q>().await
    }
}

pub(super) fn default(token: &str) -> ReadOptions {
    ReadOptions { token: token.into(), ..ReadOptions::default() }
}

pub(super) fn stale(token: &str) -> ReadOptions {
    ReadOptions { consistency: Consistency::Stale, ..default(token) }
}

/// Cuts the agent off, after it has had the time to fetch what it follows.
pub(super) async fn begin_outage(env: &Federation) {
    sleep(2 * SECOND).await;
    for id in env.ids(1) {
        env.rpc_network.cut(address(10), address(id));
    }
}

pub(super) async fn end_outage(env: &Federation) {
    env.rpc_network.heal();
    sleep(TTL + 2 * SECOND).await;
}

pub(super) async fn write(env: &Federation, command: Command) -> CommandResponse {
    let root = WriteOptions { token: "root".into(), ..WriteOptions::default() };
    env.cluster(11).write(command, root).await.unwrap()
}

pub(super) async fn set_rules(env: &Federation, id: &str, rules: &str) {
    write(env, Command::AclSet(Box::new(token(id, rules)))).await;
}

/// Returns an instance with one check. Its id is its name.
pub(super) fn instance(node: &str, name: &str, tag: &str, status: &str) -> Registration {
    let tags = Some(vec![tag.into()]);
    let service = Service { id: name.into(), name: name.into(), tags, ..Service::default() };
    let (check_id, service_id) = (name.into(), name.into());
    let check = Check { check_id, service_id, status: status.into(), ..Check::default() };
    let node = Node { name: node.into(), address: "10.1.0.1".into(), ..Node::default() };
    Registration { node, service: Some(service), checks: vec![check], ..Registration::default() }
}

pub(super) async fn register(env: &Federation, registration: Registration) {
    write(env, Command::Register(Box::new(registration))).await;
}
