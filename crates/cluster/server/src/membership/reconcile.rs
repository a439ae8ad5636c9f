//! Reconciles the catalog with gossip: each member gets a node and a `serfHealth` check, and each
//! server gets the `consul` service.
//!
//! | member | catalog |
//! | --- | --- |
//! | alive | registered at its address, with `serfHealth` passing |
//! | failed | `serfHealth` is critical; its address and services stay |
//! | leaving | unchanged |
//! | left or reaped | deregistered |
//! | unknown, but a dead Raft member | as if it had failed |
//! | unknown, but has a `serfHealth` | deregistered |
//!
//! Nodes without a `serfHealth` are external and are never touched. Member events are handled at
//! once, and a full sweep every minute repairs anything missed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use consensus::Peer;
use gossip::{Gossip, Member, Status};
use model::{
    CONSUL, CatalogNode, Check, Command, DeregisterTarget, Deregistration, Error, HealthNode,
    HealthState, Node, NodeServices, Permissions, Registration, SERF_HEALTH, Service, Text,
    TextMap,
};
use scheduler::{Priority, offload};
use state::{Read, ReadContext, RowBudget, View, WatchSet};
use tokio::time::Instant;

use super::INTERVAL;
use super::autopilot::{self, Autopilot};
use crate::catalog::node_identity;
use crate::generation::Generations;
use crate::local::LocalServer;
use crate::local::config::Config;
use crate::local::directory::{self, ServerInfo};
use crate::metrics;
use crate::proposer::Proposer;
use crate::proposer::registration::serf_health;

/// Members that a sweep reconciles in one step of the event loop. Each costs a read of its node's
/// services and checks.
const MEMBERS_PER_STEP: usize = 32;

/// How long a member may take to confirm an address that contradicts the catalog.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(500);

/// A gossip member as the catalog should show it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CatalogMember {
    name: String,
    /// The node id that it announces; empty for none.
    id: Text,
    address: IpAddr,
    /// The RPC port, if the member is a server.
    server_port: Option<u16>,
    /// The Consul version that it announces.
    version: String,
    /// The tagged addresses, which are known only for the local server.
    tagged_addresses: Option<TextMap>,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Alive,
    Failed,
    /// Left or reaped.
    Gone,
}

impl CatalogMember {
    /// This server itself.
    fn local(config: &Config) -> Self {
        let tagged = [("lan", config.advertise_address), ("wan", config.advertise_address_wan)];
        let tagged =
            tagged.map(|(kind, address)| (Text::from(kind), Text::from(address.to_string())));
        Self {
            name: config.node_name.clone(),
            id: Text::default(),
            address: config.advertise_address,
            server_port: Some(config.server_port),
            version: String::new(),
            tagged_addresses: Some(tagged.into()),
            state: State::Alive,
        }
    }

    /// Returns the desired state of a member, or `None` if the catalog should not change.
    pub(super) fn of(member: &Member, config: &Config) -> Option<Self> {
        if !directory::is_agent_of(member, &config.datacenter) {
            return None;
        }
        let state = match member.status {
            Status::Alive => State::Alive,
            Status::Failed => State::Failed,
            Status::Left => State::Gone,
            Status::Leaving => return None,
        };
        let version = directory::version(member).to_owned();
        let id = Text::from(directory::node_id(member).unwrap_or_default());
        if member.name == config.node_name {
            // The next leader deregisters this server.
            return (state == State::Alive).then(|| Self { id, version, ..Self::local(config) });
        }
        Some(Self {
            name: member.name.clone(),
            id,
            address: member.address.ip(),
            server_port: ServerInfo::from_member(member).map(|server| server.address.port()),
            tagged_addresses: None,
            version,
            state,
        })
    }

    /// Returns the desired state of a dead Raft member that gossip doesn't know.
    fn failed_peer(peer: &Peer) -> Option<Self> {
        let address: SocketAddr = peer.address.parse().ok()?;
        Some(Self {
            name: peer.name.clone(),
            id: Text::default(),
            address: address.ip(),
            server_port: Some(address.port()),
            version: String::new(),
            tagged_addresses: None,
            state: State::Failed,
        })
    }

    /// Returns the other name under which the catalog has its id.
    fn former_name(&self, view: &View) -> Option<Text> {
        node_identity::former_name(view, &self.name.as_str().into(), &self.id)
    }

    /// Returns the desired state of a reaped member.
    pub(super) fn reaped(member: &Member, config: &Config) -> Option<Self> {
        let subject = Self::of(member, config)?;
        (member.name != config.node_name).then_some(Self { state: State::Gone, ..subject })
    }
}

/// The leader's access to the members' entries in the catalog.
pub(crate) struct Catalog<'a> {
    pub(crate) local: &'a LocalServer,
    pub(crate) proposer: &'a Proposer,
    pub(crate) generations: &'a Generations,
    pub(crate) autopilot: &'a Autopilot,
}

impl Catalog<'_> {
    /// Updates the catalog for one member.
    pub(super) async fn reconcile_member(&self, subject: &CatalogMember) -> Result<(), Error> {
        let started = Instant::now();
        // As in a current Consul, a failure creates no node. The name may be the former one of a renamed node.
        if subject.state == State::Failed
            && stored(&subject.name, &self.local.state.view()).0.is_none()
        {
            return Ok(());
        }
        let mut planned = plan(subject, &self.local.state.view());
        let (mut node_lock, mut takes_id) = (None, false);
        if planned.is_some()
            && subject.state == State::Alive
            && let Some(gossip) = &self.local.gossip
        {
            if !self.may_mark_alive(gossip, subject).await {
                return Ok(());
            }
            if subject.server_port.is_none() && gossip.requires_proof() {
                self.deregister_server_service(&subject.name).await?;
            }
            takes_id = self.free_id(subject).await?;
        }
        if let Some(Command::Register(registration)) = &planned {
            node_lock = Some(self.proposer.node_locks.of(&registration.node.name).write().await);
            planned = plan(subject, &self.local.state.view());
        }
        if let Some(Command::Register(registration)) = planned.as_mut().filter(|_| takes_id) {
            registration.node.id = subject.id.clone();
        }
        if let Some(command) = planned {
            match &command {
                Command::Register(_) if subject.state == State::Failed => {
                    tracing::info!("member '{}' failed, marking health critical", subject.name);
                }
                Command::Register(_) => {
                    tracing::info!("member '{}' joined, marking health alive", subject.name);
                }
                _ => tracing::info!("member '{}' left, deregistering", subject.name),
            }
            self.proposer.propose(command).await?;
        }
        drop(node_lock);
        metrics::record(&metrics::MEMBER, started);
        Ok(())
    }

    /// Deregisters the former name of a member with an id. Returns whether its node may have the id now.
    async fn free_id(&self, subject: &CatalogMember) -> Result<bool, Error> {
        let CatalogMember { name, id, .. } = subject;
        if id.is_empty() {
            return Ok(false);
        }
        let Some(former) = subject.former_name(&self.local.state.view()) else { return Ok(true) };
        if node_identity::is_running(self.local, &former, id).await {
            tracing::warn!("member '{name}' has conflicting node ID '{id}' with member '{former}'");
            return Ok(false);
        }
        tracing::info!("member '{former}' is now called '{name}', deregistering");
        let former = Deregistration { node: former, target: DeregisterTarget::Node };
        self.proposer.propose(Command::Deregister(former)).await.map(|_| true)
    }

    /// Whether gossip is reason enough to register this member as alive.
    async fn may_mark_alive(&self, gossip: &Gossip, subject: &CatalogMember) -> bool {
        if subject.name == self.local.config.node_name {
            return true;
        }
        if gossip.member(&subject.name).is_some_and(|member| gossip.owes_proof(&member)) {
            return false;
        }
        // An agent that restarts at another address registers there before gossip has noticed its end at the former one.
        let (node, health) = stored(&subject.name, &self.local.state.view());
        let is_disputed = match node {
            Some(row) => {
                health.is_some_and(|check| check.is_passing())
                    && row.node.address != Text::from(subject.address.to_string())
            }
            // So does one that restarts under another name.
            None => subject.former_name(&self.local.state.view()).is_some(),
        };
        !is_disputed || gossip.ping(&subject.name, CONFIRM_TIMEOUT).await
    }

    /// Removes the service `consul` from a node, so that a client agent with the name of a server doesn't inherit it.
    async fn deregister_server_service(&self, name: &str) -> Result<(), Error> {
        let (row, _) = stored(name, &self.local.state.view());
        if row.is_some_and(|row| row.services.iter().any(|service| service.id == CONSUL)) {
            let target = DeregisterTarget::Service(Text::from(CONSUL));
            self.proposer
                .propose(Command::Deregister(Deregistration { node: name.into(), target }))
                .await?;
        }
        Ok(())
    }

    /// Removes the former name of a server that is now called `name` from gossip and from the catalog, unless another agent
    /// has taken it.
    pub(super) async fn forget_former_name(
        &self,
        gossip: &Gossip,
        former: &Peer,
        name: &str,
    ) -> Result<(), Error> {
        // The catalog ignores case.
        if Text::from(name).to_lowercase() == Text::from(former.name.as_str()).to_lowercase() {
            return Ok(());
        }
        if let Some(member) = gossip.member(&former.name) {
            if ServerInfo::from_member(&member).is_none_or(|server| server.id != Some(former.id)) {
                return Ok(());
            }
            autopilot::force_leave(self.local, gossip, &former.name).await;
        }
        let address = former.address.parse().map(|it: SocketAddr| Text::from(it.ip().to_string()));
        let (row, _) = stored(&former.name, &self.local.state.view());
        if row.is_some_and(|row| address.is_ok_and(|address| row.node.address == address)) {
            tracing::info!("server '{}' is now called '{name}', deregistering", former.name);
            let (node, target) = (Text::from(former.name.as_str()), DeregisterTarget::Node);
            self.proposer.propose(Command::Deregister(Deregistration { node, target })).await?;
        }
        Ok(())
    }

    /// Deregisters a node that gossip doesn't know, unless it has joined meanwhile.
    pub(super) async fn deregister_unknown(
        &self,
        gossip: &Gossip,
        name: Text,
    ) -> Result<(), Error> {
        if !gossip.members_named(&name.to_str_lossy()).is_empty() {
            return Ok(());
        }
        tracing::info!("member '{}' is unknown, deregistering", name.to_str_lossy());
        let gone = Deregistration { node: name, target: DeregisterTarget::Node };
        self.proposer.propose(Command::Deregister(gone)).await.map(drop)
    }

    /// Whether gossip has seen a majority of the voters as alive for at least `age`.
    pub(super) fn gossip_sees_quorum(&self, gossip: &Gossip, age: Duration) -> bool {
        let servers = directory::servers(gossip, &self.local.config.datacenter);
        let is_old = |name: &str| gossip.member(name).is_some_and(|it| it.since.elapsed() >= age);
        let alive: BTreeSet<_> = servers
            .iter()
            .filter(|server| server.is_alive() && is_old(&server.name))
            .filter_map(|server| server.id)
            .collect();
        let voters = self.local.consensus.status().voters;
        let seen = voters.iter().filter(|peer| alive.contains(&peer.id)).count();
        seen * 2 > voters.len()
    }
}

/// Returns a node with its services, and its `serfHealth`.
fn stored(name: &str, view: &View) -> (Option<NodeServices>, Option<Arc<Check>>) {
    let node = Text::from(name);
    let row = (CatalogNode { node: node.clone() }).read(view, &mut WatchSet::disabled()).response;
    // A name may look like the id of another node.
    let row = row.filter(|row| row.node.name.to_lowercase() == node.to_lowercase());
    let checks = (HealthNode { node }).read(view, &mut WatchSet::disabled()).response;
    (row, checks.into_iter().find(|check| check.check_id == SERF_HEALTH))
}

/// Returns the tagged addresses of a node that has moved to `address`. Those that its agent had set to something else than
/// the node's address stay until the agent registers new ones.
fn moved_addresses(node: &Node, address: &Text) -> Option<TextMap> {
    let moved = |(kind, before): (&Text, &Text)| {
        (kind.clone(), if *before == node.address { address } else { before }.clone())
    };
    Some(node.tagged_addresses.as_ref()?.iter().map(moved).collect())
}

/// Returns the command that updates the catalog for this member, if one is needed.
///
/// Restored rows stay untouched if they are accurate.
fn plan(subject: &CatalogMember, view: &View) -> Option<Command> {
    let name = Text::from(subject.name.as_str());
    let address = Text::from(subject.address.to_string());
    let (row, health) = stored(&subject.name, view);
    let has_address = row.as_ref().is_some_and(|row| row.node.address == address);
    let service = match subject.state {
        State::Gone => {
            row?;
            return Some(Command::Deregister(Deregistration {
                node: name,
                target: DeregisterTarget::Node,
            }));
        }
        State::Failed => {
            let is_renamed = row.is_none() && subject.former_name(view).is_some();
            if is_renamed || health.is_some_and(|check| check.is_critical()) {
                return None;
            }
            None
        }
        State::Alive => {
            // Consul 0.7.1 matches the service by id only. The server's own agent keeps the port
            // current. A row from a snapshot of HashiCorp's Consul is replaced here, because agents
            // need no permission for the service there.
            let has_service = row.iter().flat_map(|row| &row.services).any(|service| {
                service.id == CONSUL && !service.meta.iter().any(|(key, _)| *key == "raft_version")
            });
            if has_address
                && health.is_some_and(|check| check.is_passing())
                && (has_service || subject.server_port.is_none())
            {
                return None;
            }
            subject.server_port.map(|port| Service {
                id: Text::from(CONSUL),
                name: Text::from(CONSUL),
                tags: Some(Vec::new()),
                port: i64::from(port),
                meta: model::server_meta(&subject.version),
                ..Service::default()
            })
        }
    };
    // Keep the fields that only the agent knows. The address of a failed member may be older than the catalog's.
    let before = row.as_ref().map(|row| &*row.node);
    let address = match before {
        Some(node) if subject.state == State::Failed => node.address.clone(),
        Some(_) | None => address,
    };
    let mut tagged_addresses = before.and_then(|node| moved_addresses(node, &address));
    if let Some(own) = &subject.tagged_addresses {
        tagged_addresses.get_or_insert_default().extend(own.clone());
    }
    let node = Node {
        name: name.clone(),
        tagged_addresses,
        address,
        id: before.map(|node| node.id.clone()).unwrap_or_default(),
        meta: before.map(|node| node.meta.clone()).unwrap_or_default(),
        ..Node::default()
    };
    Some(Command::Register(Box::new(Registration {
        node,
        service,
        checks: vec![serf_health(name, subject.state == State::Alive)],
        ..Default::default()
    })))
}

/// The periodic reconciliation of all members.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    /// When each node was first found missing from gossip, by lower-case name.
    unknown: BTreeMap<Text, Instant>,
}

impl Sweep {
    /// Reconciles all members and deregisters unknown nodes. Returns the pause until the next sweep.
    pub(super) async fn run(&mut self, catalog: &Catalog<'_>) -> Result<Duration, Error> {
        let Some(gossip) = &catalog.local.gossip else {
            catalog.reconcile_member(&CatalogMember::local(&catalog.local.config)).await?;
            return Ok(INTERVAL);
        };
        let rows_max = catalog.local.config.step_rows_max;
        let names = member_names(gossip, rows_max).await;
        for (done, name) in names.iter().enumerate() {
            if done > 0 && done.is_multiple_of(MEMBERS_PER_STEP) {
                tokio::task::yield_now().await;
            }
            // Use the current status: a refuted failure must not invalidate sessions.
            if let Some(member) = gossip.member(name)
                && let Some(subject) = CatalogMember::of(&member, &catalog.local.config)
                && !super::is_superseded(catalog.local, &member)
            {
                catalog.reconcile_member(&subject).await?;
            }
        }
        let mut unknown = find_unknown(names, catalog.local.state.view(), rows_max).await;
        let mut pause = INTERVAL;
        let status = catalog.local.consensus.status();
        for peer in status.voters.iter().chain(&status.learners) {
            let is_unlisted = unknown.remove(&Text::from(peer.name.as_str()).to_lowercase());
            let is_claimed = gossip.member(&peer.name).is_some_and(|it| gossip.owes_proof(&it));
            if !is_unlisted && !is_claimed {
                continue;
            }
            match CatalogMember::failed_peer(peer).filter(|_| catalog.autopilot.is_dead(peer)) {
                Some(subject) => catalog.reconcile_member(&subject).await?,
                None => pause = autopilot::UNKNOWN_TIMEOUT,
            }
        }
        if !catalog.gossip_sees_quorum(gossip, Duration::ZERO) {
            // Gossip may be partitioned, so a missing member proves nothing.
            self.unknown.clear();
            return Ok(pause);
        }
        for name in self.due(unknown, Instant::now()) {
            catalog.deregister_unknown(gossip, name).await?;
        }
        Ok(pause)
    }

    /// Returns the nodes that have been unknown for a full [`INTERVAL`].
    ///
    /// A newly started server does not know all members yet, and deregistration destroys a node's
    /// sessions and locks. The grace period counts time rather than sweeps, because sweeps run back
    /// to back after missed events.
    fn due(&mut self, unknown: BTreeSet<Text>, now: Instant) -> Vec<Text> {
        let before = std::mem::take(&mut self.unknown);
        let since = |name: Text| {
            let since = before.get(&name).copied().unwrap_or(now);
            (name, since)
        };
        self.unknown = unknown.into_iter().map(since).collect();
        let due = |(name, since): (&Text, &Instant)| {
            (now.saturating_duration_since(*since) >= INTERVAL).then(|| name.clone())
        };
        self.unknown.iter().filter_map(due).collect()
    }
}

/// Whether a member that is not alive has rejoined under a name that differs only in case. The
/// catalog treats both as one node.
pub(super) fn is_superseded(member: &Member, members: &[Member]) -> bool {
    if member.status == Status::Alive {
        return false;
    }
    let name = Text::from(member.name.as_str()).to_lowercase();
    let mut alive = (members.iter()).filter(|other| other.status == Status::Alive);
    alive.any(|other| {
        other.name != member.name && Text::from(other.name.as_str()).to_lowercase() == name
    })
}

/// Returns the sorted names of all members. More than `rows_max` are sorted off the event loop.
async fn member_names(gossip: &Gossip, rows_max: usize) -> Vec<String> {
    let snapshot = gossip.snapshot();
    if gossip.members_count() <= rows_max {
        return snapshot.into_names();
    }
    offload(Priority::Normal, move || snapshot.into_names()).await
}

/// Runs [`unknown`], off the event loop if there are more than `rows_max` members or checks.
pub(super) async fn find_unknown(
    members: Vec<String>,
    view: View,
    rows_max: usize,
) -> BTreeSet<Text> {
    if members.len() <= rows_max {
        let budget = RowBudget::new(rows_max);
        let nodes = unknown(&members, &view, &budget);
        if !budget.is_exceeded() {
            return nodes;
        }
    }
    // Member events wait for the sweep, so it must not queue behind the long reads of clients.
    offload(Priority::Normal, move || unknown(&members, &view, &RowBudget::unlimited())).await
}

/// Nodes that were members and that gossip doesn't know, in lower case.
fn unknown(members: &[String], view: &View, budget: &RowBudget) -> BTreeSet<Text> {
    let any = HealthState { state: Text::from("any") };
    let (watch, permissions) = (&mut WatchSet::disabled(), &Permissions::unlimited());
    let checks = any.execute(view, ReadContext { watch, permissions, budget }).response;
    let mut nodes: BTreeSet<Text> = checks
        .iter()
        .filter(|check| check.check_id == SERF_HEALTH)
        .map(|check| check.node.to_lowercase())
        .collect();
    for member in members {
        nodes.remove(&Text::from(member.as_str()).to_lowercase());
    }
    nodes
}

#[cfg(test)]
mod tests {
    use model::{LogEntry, PASSING};
    use state::Store;

    use super::*;
    use crate::local::directory::tests::member;

    const SERVER_TAGS: &[(&str, &str)] = &[("role", "consul"), ("dc", "dc1"), ("port", "8300")];
    const CLIENT_TAGS: &[(&str, &str)] = &[("role", "node"), ("dc", "dc1")];

    fn config() -> Config {
        let here = IpAddr::from([10, 0, 0, 9]);
        Config {
            datacenter: "dc1".to_owned(),
            node_name: "me".to_owned(),
            advertise_address: here,
            advertise_address_wan: here,
            server_port: 8300,
            acl: specs::Acl::default(),
            session_ttl_min: Config::RPC_HOLD_TIMEOUT,
            rpc_hold_timeout: Config::RPC_HOLD_TIMEOUT,
            scratch_dir: std::path::PathBuf::new(),
            history: journal::HistoryConfig::default(),
            kv_replication: Vec::new(),
            autopilot: model::AutopilotConfig::default(),
            is_cleanup_explicit: false,
            voters: None,
            zone: String::new(),
            awaited_takeover: None,
            compress_threads: 1,
            in_place: None,
            is_dev: false,
            capacity: crate::local::config::CapacityConfig::default(),
            snapshot_execution: crate::local::config::SnapshotExecution::InPlace,
            trust: crate::local::config::TrustConfig::default(),
            backup: crate::local::config::BackupConfig::default(),
            step_rows_max: Config::STEP_ROWS_MAX,
            level: rpc::FeatureLevel::NEWEST,
            seed: Some(1),
        }
    }

    /// A store for testing plans.
    struct Catalog {
        store: Store,
        index: u64,
    }

    impl Catalog {
        fn new() -> Self {
            Self { store: Store::new(), index: 0 }
        }

        fn view(&self) -> View {
            self.store.reader().view()
        }

        fn write(&mut self, command: Command) {
            self.index += 1;
            let entry = LogEntry::new(self.index, command);
            let applied = self.store.apply(self.index, 1, entry);
            applied.result.unwrap();
            self.store.publish();
        }

        /// Plans and applies the update for a member, and returns a short description of it.
        fn reconcile_member(
            &mut self,
            name: &str,
            address: &str,
            status: Status,
            tags: &[(&str, &str)],
        ) -> String {
            let member = member(name, address, status, tags);
            let subject = CatalogMember::of(&member, &config());
            let command = subject.and_then(|subject| plan(&subject, &self.view()));
            let word = match &command {
                None => "nothing".to_owned(),
                Some(Command::Deregister(_)) => "gone".to_owned(),
                Some(Command::Register(registration)) => format!(
                    "{}{}",
                    registration.checks[0].status.to_str_lossy(),
                    if registration.service.is_some() { " server" } else { "" }
                ),
                Some(other) => panic!("{other:?}"),
            };
            command.into_iter().for_each(|command| self.write(command));
            word
        }
    }

    #[test]
    fn the_service_of_a_server_of_hashicorp_is_replaced() {
        let mut catalog = Catalog::new();
        let at = "10.0.0.1:8301";
        catalog.reconcile_member("a", at, Status::Alive, SERVER_TAGS);
        let node = Node { name: "a".into(), address: "10.0.0.1".into(), ..Node::default() };
        let meta = [("raft_version".into(), "3".into())].into();
        let service =
            Some(Service { id: CONSUL.into(), name: CONSUL.into(), meta, ..Service::default() });
        catalog.write(Command::Register(Box::new(Registration {
            node,
            service,
            ..Default::default()
        })));
        for expected in ["passing server", "nothing"] {
            assert_eq!(catalog.reconcile_member("a", at, Status::Alive, SERVER_TAGS), expected);
        }
    }

    #[test]
    fn the_catalog_follows_the_members() {
        use Status::{Alive, Failed, Leaving, Left};
        let mut catalog = Catalog::new();
        let at = "10.0.0.1:8301";
        let moved = "10.0.0.2:8301";
        for (status, address, tags, expected) in [
            (Left, at, CLIENT_TAGS, "nothing"),
            (Alive, at, CLIENT_TAGS, "passing"),
            (Alive, at, CLIENT_TAGS, "nothing"),
            (Leaving, at, CLIENT_TAGS, "nothing"),
            (Failed, at, CLIENT_TAGS, "critical"),
            (Failed, at, CLIENT_TAGS, "nothing"),
            (Alive, at, CLIENT_TAGS, "passing"),
            (Alive, moved, CLIENT_TAGS, "passing"),
            (Failed, at, CLIENT_TAGS, "critical"),
            // It is a server by now.
            (Alive, at, SERVER_TAGS, "passing server"),
            (Alive, at, SERVER_TAGS, "nothing"),
            (Left, at, SERVER_TAGS, "gone"),
            (Left, at, SERVER_TAGS, "nothing"),
            (Failed, at, SERVER_TAGS, "critical"),
            // Of another datacenter, or no agent at all.
            (Alive, at, &[("role", "node"), ("dc", "dc2")], "nothing"),
            (Alive, at, &[("role", "else"), ("dc", "dc1")], "nothing"),
            (Alive, at, &[], "nothing"),
        ] {
            assert_eq!(
                catalog.reconcile_member("a", address, status, tags),
                expected,
                "{status} at {address} with {tags:?}"
            );
        }
        // Its name in another case is the same node.
        assert_eq!(catalog.reconcile_member("A", at, Left, CLIENT_TAGS), "gone");
    }

    #[test]
    fn the_failure_of_a_former_name_registers_nothing() {
        let id = "bbbbbbbb-0000-4000-8000-000000000001";
        let mut catalog = Catalog::new();
        let node = Node { name: "new".into(), id: id.into(), ..Node::default() };
        catalog.write(Command::Register(Box::new(Registration { node, ..Default::default() })));
        let tags = [CLIENT_TAGS, &[("id", id)]].concat();
        for (name, expected) in [("old", "nothing"), ("new", "critical")] {
            let planned = catalog.reconcile_member(name, "10.0.0.1:8301", Status::Failed, &tags);
            assert_eq!(planned, expected);
        }
    }

    #[test]
    fn unknown_nodes_get_a_grace_period() {
        let start = Instant::now();
        let names = |names: &[&str]| -> BTreeSet<Text> {
            names.iter().map(|name| Text::from(*name)).collect()
        };
        let mut sweep = Sweep::default();
        let mut due = |at: Duration, unknown: &[&str]| -> Vec<String> {
            let due = sweep.due(names(unknown), start + at);
            due.iter().map(|name| name.to_str_lossy().into_owned()).collect()
        };
        let second = Duration::from_secs(1);
        assert_eq!(due(Duration::ZERO, &["a", "b"]), [""; 0]);
        // Sweeps follow each other closely when events were missed.
        assert_eq!(due(second, &["a", "b", "c"]), [""; 0]);
        assert_eq!(due(second * 59, &["a", "c"]), [""; 0]);
        assert_eq!(due(second * 60, &["a", "b", "c"]), ["a"]);
        assert_eq!(due(second * 61, &["a", "b", "c"]), ["a", "c"]);
        assert_eq!(due(second * 120, &["b"]), ["b"]);
    }

    #[test]
    fn a_name_in_another_case_is_the_same_node() {
        use Status::{Alive, Failed, Left};
        let at = "10.0.0.1:8301";
        let web = |name: &str, status| member(name, at, status, CLIENT_TAGS);
        for gone in [Failed, Left] {
            let members = [web("Web", gone), web("other", Alive), web("web", Alive)];
            assert!(is_superseded(&members[0], &members));
            assert!(!is_superseded(&members[2], &members));
        }
        let members = [web("Web", Failed), web("web", Left)];
        assert!(members.iter().all(|member| !is_superseded(member, &members)));
    }

    #[test]
    fn the_leader_never_deregisters_itself() {
        use Status::{Alive, Failed, Leaving, Left};
        let mut catalog = Catalog::new();
        let at = "10.0.0.9:8301";
        for (status, expected) in [
            (Alive, "passing server"),
            (Leaving, "nothing"),
            (Left, "nothing"),
            (Failed, "nothing"),
            (Alive, "nothing"),
        ] {
            assert_eq!(catalog.reconcile_member("me", at, status, SERVER_TAGS), expected);
        }
        let me = member("me", at, Failed, SERVER_TAGS);
        assert_eq!(CatalogMember::reaped(&me, &config()), None);
        let other = member("a", at, Failed, SERVER_TAGS);
        let gone = CatalogMember::reaped(&other, &config()).unwrap();
        assert_eq!(gone.state, State::Gone);
    }

    #[test]
    fn a_node_keeps_what_gossip_does_not_know() {
        let mut catalog = Catalog::new();
        let tagged = |lan: &str| -> TextMap {
            [("lan".into(), lan.into()), ("wan".into(), "1.2.3.4".into())].into()
        };
        let meta: TextMap = [(Text::from("rack"), Text::from("7"))].into();
        catalog.write(Command::Register(Box::new(Registration {
            node: Node {
                name: Text::from("a"),
                address: Text::from("10.0.0.1"),
                tagged_addresses: Some(tagged("10.0.0.1")),
                meta: meta.clone(),
                ..Node::default()
            },
            ..Registration::default()
        })));
        let row = |catalog: &Catalog| {
            let request = CatalogNode { node: Text::from("a") };
            let found = request.read(&catalog.view(), &mut WatchSet::disabled());
            found.response.unwrap().node
        };
        for (status, in_gossip, expected) in [
            (Status::Alive, "10.0.0.1:8301", "10.0.0.1"),
            (Status::Failed, "10.0.0.7:8301", "10.0.0.1"),
            (Status::Alive, "10.0.0.2:8301", "10.0.0.2"),
        ] {
            catalog.reconcile_member("a", in_gossip, status, CLIENT_TAGS);
            assert_eq!(row(&catalog).address, expected);
            assert_eq!(row(&catalog).tagged_addresses, Some(tagged(expected)));
        }
        assert_eq!(row(&catalog).meta, meta);
    }

    #[tokio::test]
    async fn finds_former_members_unknown_to_gossip() {
        let mut catalog = Catalog::new();
        for name in ["a", "Stranger"] {
            catalog.reconcile_member(name, "10.0.0.1:8301", Status::Alive, CLIENT_TAGS);
        }
        catalog.write(Command::Register(Box::new(Registration {
            node: Node {
                name: Text::from("external"),
                address: Text::from("10.0.0.3"),
                ..Node::default()
            },
            checks: vec![Check {
                node: Text::from("external"),
                check_id: Text::from("web"),
                status: Text::from(PASSING),
                ..Check::default()
            }],
            ..Registration::default()
        })));
        let expected = BTreeSet::from([Text::from("stranger")]);
        for rows_max in [0, 1, Config::STEP_ROWS_MAX] {
            let found = find_unknown(vec!["A".to_owned()], catalog.view(), rows_max).await;
            assert_eq!(found, expected, "{rows_max}");
        }
    }
}
