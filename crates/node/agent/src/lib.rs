//! The local agent: its identity, its view of the cluster's members, and its services and checks.
//!
//! [`Agent`] is a cheap handle for the HTTP API and the DNS server, and [`LocalState`] is the
//! handle through which they change services and checks. Neither depends on HTTP, JSON or the
//! server's internals: statistics of a server arrive through [`Stats`], and the catalog is reached
//! through `rpc::Cluster`. What only the whole process can do, such as leaving the cluster, is sent
//! as a [`ControlRequest`].
//!
//! Start with [`Agent`]. To expose further data, add a field to [`Identity`] or [`Settings`].
//!
//! # Services and checks
//!
//! [`LocalStateTask`] is the only task that changes them. `local.rs` is the handle to it, and its
//! submodules are:
//!
//! - `state.rs`: the services and checks, and the effects of each change, without clock or disk;
//! - `sync.rs`: anti-entropy, that is, which changes to send to the catalog and when;
//! - `files.rs`: the registrations persisted across restarts;
//! - `alias.rs`: the checks that follow other services or nodes;
//! - `task.rs`: the event loop that drives the others.
//!
//! [`checks`] runs the checks and reports their results.
//!
//! To add a kind of check: add a variant to [`definition::CheckKind`] and its fields to
//! [`definition::KindFields`], and a file in `checks/` that runs the check once. The compiler
//! reports the other places.
//! Thresholds, deferred updates, persistence and anti-entropy work for every kind.
//!
//! ```
//! use agent::{Agent, BootstrapMode, Identity, Role, Section, Sections, Settings};
//! # use agent::{JoinError, Member, Membership, Parts};
//! # struct NoMembers;
//! # impl Membership for NoMembers {
//! #     fn members(&self) -> Vec<Member> { Vec::new() }
//! #     fn coordinate(&self) -> Option<model::Coordinate> { None }
//! #     fn join(&self, _: Vec<String>) -> futures::future::BoxFuture<'static, Result<usize, JoinError>> {
//! #         Box::pin(async { Ok(0) })
//! #     }
//! #     fn force_leave(&self, _: String) -> futures::future::BoxFuture<'static, ()> { Box::pin(async {}) }
//! # }
//!
//! let identity = Identity {
//!     node: "n1".to_owned(),
//!     datacenter: "dc1".to_owned(),
//!     id: String::new(),
//!     address: [10, 0, 0, 1].into(),
//!     address_wan: [10, 0, 0, 1].into(),
//!     role: Role::Server(BootstrapMode::Bootstrap),
//!     version: "1.8.0".to_owned(),
//!     prerelease: String::new(),
//!     revision: String::new(),
//!     build: "1.0.0".to_owned(),
//! };
//! let raft = || Sections::from([("raft".to_owned(), Section::new())]);
//! let (control, _requests) = tokio::sync::mpsc::channel(1);
//! let agent = Agent::new(
//!     identity,
//!     Settings::default(),
//!     Parts {
//!         membership: Box::new(NoMembers),
//!         log_buffer: agent::LogBuffer::default(),
//!         control,
//!         stats: Box::new(raft),
//!         metrics: Box::new(agent::MetricsSnapshot::default),
//!         local: agent::LocalState::new(agent::LocalConfig::default()).0,
//!         acl: agent::AclResolver::unenforced(),
//!         events: agent::EventBuffer::default(),
//!     },
//! );
//! assert_eq!(agent.member().tags["role"], "consul");
//! ```

pub mod acl;
pub mod callers;
pub mod checks;
pub mod coordinates;
pub mod events;
pub mod exec;
pub mod external;
pub mod host;
pub mod local;
pub mod member_events;
pub mod process;
pub mod servers;

mod boot;
mod control;
mod gossip_pool;
mod membership;
mod settings;
mod stats;
mod tokens;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use locks::RwLock;
use model::member_tags::{CLIENT, DATACENTER, PORT, ROLE, SERVER};
use tokio::sync::{mpsc, oneshot};

pub use acl::{AclResolver, Authorization};
pub use boot::Boot;
pub use control::{ControlError, ControlReply, ControlRequest};
pub use discovery::join;
pub use events::{EventBuffer, EventList};
pub use exec::{RemoteExec, RemoteExecConfig};
pub use gossip::Versions;
pub use gossip_pool::{GossipPool, join_through};
pub use local::{
    ApiScripts, Definitions, LocalConfig, LocalCounts, LocalError, LocalState, LocalStateTask,
    RegisterOptions, Registrations, ServiceSync, TokenSetting, Unregistered,
};
pub use membership::{JoinError, MemberVisitor, Membership};
pub use readings::{
    Gauge, Labels, LogBuffer, LogStream, METRICS_INTERVAL_SECONDS, MetricsSnapshot, MetricsSource,
    SampledValue, Severity, Total, Totals, log_json,
};
pub use settings::{Ports, Settings};
pub use specs::{PROTOCOL_DEFAULT, PROTOCOL_MAX, PROTOCOL_MIN, TokenKind, definition};
pub use stats::{Section, Sections, Stats};
pub use tokens::SharedToken;

/// The date that stands for none where clients expect one. Builds of this program record no date.
pub const UNKNOWN_BUILD_DATE: &str = "1970-01-01T00:00:01Z";

/// Entry points for the fuzz targets.
#[doc(hidden)]
pub mod fuzzing {
    /// Parses a file of the data directory, and encodes it again.
    ///
    /// # Panics
    /// If the encoded file does not parse to the same value.
    pub fn read_file(bytes: &[u8]) {
        crate::local::fuzz_files(bytes);
    }

    /// Parses responses of a Docker engine.
    ///
    /// # Panics
    /// If the result depends on how the bytes are split into chunks.
    pub fn read_docker(bytes: &[u8]) {
        crate::checks::fuzz_docker(bytes);
    }

    /// Reads what a service sends to an HTTP check, and returns the status of a complete response.
    pub fn read_check_response(bytes: &[u8]) -> Option<u16> {
        crate::checks::fuzz_response(bytes)
    }

    /// Decodes a user event as received from gossip, and the remote exec payload in it.
    ///
    /// # Panics
    /// If the event does not encode to the same bytes again.
    pub fn read_event(name: &str, envelope: &[u8]) {
        crate::events::fuzz(name, envelope);
    }
}

/// A handle to the local agent, for the HTTP API and the DNS server.
#[derive(Clone)]
pub struct Agent(Arc<Inner>);

struct Inner {
    identity: Identity,
    settings: RwLock<Arc<Settings>>,
    parts: Parts,
}

/// The components of an [`Agent`].
pub struct Parts {
    /// The members of the LAN gossip pool.
    pub membership: Box<dyn Membership>,
    /// The recent log lines, for `/v1/agent/monitor`.
    pub log_buffer: LogBuffer,
    /// The channel for requests that concern the whole process.
    pub control: mpsc::Sender<ControlRequest>,
    /// Statistics of the components, for `/v1/agent/self`.
    pub stats: Box<dyn Stats>,
    /// The telemetry of this process, for `/v1/agent/metrics`.
    pub metrics: Box<dyn MetricsSource>,
    /// The services and checks registered with this agent.
    pub local: LocalState,
    /// Resolves ACL tokens for requests that this agent answers itself.
    pub acl: AclResolver,
    /// The user events received by this node.
    pub events: EventBuffer,
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts").finish_non_exhaustive()
    }
}

/// The identity of this node. It is constant while the agent runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The node's name.
    pub node: String,
    /// The datacenter of the node.
    pub datacenter: String,
    /// The node id, or empty if none is set.
    pub id: String,
    /// The advertised LAN address.
    pub address: IpAddr,
    /// The advertised WAN address.
    pub address_wan: IpAddr,
    /// Whether the agent is a server or a client.
    pub role: Role,
    /// The version of Consul that this agent is compatible with, such as `1.8.0`.
    pub version: String,
    /// The pre-release suffix of the version; empty for a release.
    pub prerelease: String,
    /// The git revision that this program was built from; may be empty.
    pub revision: String,
    /// The version of this implementation, for display.
    pub build: String,
}

/// The role of an agent in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Takes part in Raft and stores the state.
    Server(BootstrapMode),
    /// Forwards requests to the servers.
    Client,
}

/// How a server forms or joins the Raft cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BootstrapMode {
    /// It is the first server, and elects itself (`bootstrap`).
    Bootstrap,
    /// It waits for this many servers (`bootstrap_expect`).
    Expect(u32),
    /// It is added to an existing cluster.
    Join,
}

/// A member of the gossip pool, as `/v1/agent/members` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node's name.
    pub name: String,
    /// The address of its gossip listener.
    pub address: IpAddr,
    /// The port of its gossip listener.
    pub port: u16,
    /// The gossip tags that it announces.
    pub tags: BTreeMap<String, String>,
    /// Its status.
    pub status: MemberStatus,
    /// The versions of the gossip protocol (memberlist) that it supports.
    pub protocol: Versions,
    /// The versions of the delegate protocol (Serf) that it supports.
    pub delegate: Versions,
}

/// The status of a gossip member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberStatus {
    /// The member responds to probes.
    Alive,
    /// The member has announced that it leaves.
    Leaving,
    /// The member has left gracefully, or was forced to leave.
    Left,
    /// The member does not respond to probes.
    Failed,
}

impl Agent {
    /// Creates a handle to the local agent.
    pub fn new(identity: Identity, settings: Settings, parts: Parts) -> Self {
        Self(Arc::new(Inner { identity, settings: RwLock::new(Arc::new(settings)), parts }))
    }

    /// The identity of this node.
    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    /// The active configuration, without secrets.
    pub fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.0.settings.read())
    }

    /// Replaces the active configuration after a reload.
    pub fn set_settings(&self, settings: Settings) {
        let mut current = self.0.settings.write();
        *current = Arc::new(settings);
    }

    /// The members of the LAN gossip pool.
    pub fn membership(&self) -> &dyn Membership {
        &*self.0.parts.membership
    }

    /// The services and checks registered with this agent.
    pub fn local(&self) -> &LocalState {
        &self.0.parts.local
    }

    /// The user events received by this node.
    pub fn events(&self) -> &EventBuffer {
        &self.0.parts.events
    }

    /// Resolves ACL tokens for requests that this agent answers itself.
    pub fn acl(&self) -> &AclResolver {
        &self.0.parts.acl
    }

    /// The recent log lines, for `/v1/agent/monitor`.
    pub fn log_buffer(&self) -> &LogBuffer {
        &self.0.parts.log_buffer
    }

    /// Leaves the cluster gracefully and shuts down. Returns once the leave has been announced.
    ///
    /// # Errors
    /// Why the agent could not leave gracefully. It shuts down all the same.
    pub async fn leave(&self) -> Result<(), ControlError> {
        self.request(ControlRequest::Leave).await
    }

    /// Reloads the configuration and applies the settings that can change at run time.
    ///
    /// # Errors
    /// What is wrong with the configuration. Nothing has changed in that case.
    pub async fn reload(&self) -> Result<(), ControlError> {
        self.request(ControlRequest::Reload).await
    }

    /// Replaces one of the agent's own tokens.
    ///
    /// # Errors
    /// Why it could not be persisted. Nothing has changed in that case.
    pub async fn set_token(
        &self,
        kind: TokenKind,
        token: model::TokenId,
    ) -> Result<(), ControlError> {
        self.request(|reply| ControlRequest::SetToken(kind, token, reply)).await
    }

    async fn request(
        &self,
        request: impl FnOnce(ControlReply) -> ControlRequest,
    ) -> Result<(), ControlError> {
        let (reply, response) = oneshot::channel();
        let sent = self.0.parts.control.send(request(reply)).await;
        sent.map_err(|_| ControlError::Stopping)?;
        response.await.map_err(|_| ControlError::Stopping)?.map_err(ControlError::Failed)
    }

    /// The node's name.
    pub fn node(&self) -> &str {
        &self.0.identity.node
    }

    /// The datacenter of the node.
    pub fn datacenter(&self) -> &str {
        &self.0.identity.datacenter
    }

    /// The current statistics of all components, and the version of this build.
    pub fn stats(&self) -> Sections {
        let mut sections = self.0.parts.stats.sections();
        let identity = self.identity();
        // Consul shows eight digits of the revision, and tools that print it as a table expect
        // that.
        let revision: String = identity.revision.chars().take(8).collect();
        sections.insert(
            "build".to_owned(),
            Section::from([
                ("prerelease".to_owned(), identity.prerelease.clone()),
                ("revision".to_owned(), revision),
                ("version".to_owned(), identity.version.clone()),
            ]),
        );
        sections
    }

    /// The telemetry of this process, for `/v1/agent/metrics`.
    pub fn metrics(&self) -> &dyn MetricsSource {
        &*self.0.parts.metrics
    }

    /// This node as a member of the LAN gossip pool.
    pub fn member(&self) -> Member {
        let this = self.membership().member(self.node());
        this.unwrap_or_else(|| self.identity().member(&self.settings()))
    }
}

impl Identity {
    /// This node as a gossip member, as its configuration describes it: the tags to announce.
    pub fn member(&self, settings: &Settings) -> Member {
        let Self { node, datacenter, id, address, role, version, prerelease, revision, .. } = self;
        let revision: String = revision.chars().take(8).collect();
        let mut tags = BTreeMap::from([
            (DATACENTER.to_owned(), datacenter.clone()),
            ("segment".to_owned(), String::new()),
            ("vsn".to_owned(), settings.protocol.to_string()),
            ("vsn_min".to_owned(), PROTOCOL_MIN.to_string()),
            ("vsn_max".to_owned(), PROTOCOL_MAX.to_string()),
            ("build".to_owned(), format!("{version}{prerelease}:{revision}")),
        ]);
        if !id.is_empty() {
            tags.insert("id".to_owned(), id.clone());
        }
        match role {
            Role::Client => {
                tags.insert(ROLE.to_owned(), CLIENT.to_owned());
            }
            Role::Server(start) => {
                tags.insert(ROLE.to_owned(), SERVER.to_owned());
                tags.insert(PORT.to_owned(), settings.ports.server.to_string());
                match start {
                    BootstrapMode::Bootstrap => {
                        tags.insert("bootstrap".to_owned(), "1".to_owned());
                    }
                    BootstrapMode::Expect(count) => {
                        tags.insert("expect".to_owned(), count.to_string());
                    }
                    BootstrapMode::Join => {}
                }
            }
        }
        Member {
            name: node.clone(),
            address: *address,
            port: settings.ports.serf_lan,
            tags,
            status: MemberStatus::Alive,
            protocol: Versions::PROTOCOL,
            delegate: Versions::DELEGATE,
        }
    }
}

impl fmt::Debug for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Agent").field(&self.0.identity.node).finish()
    }
}

#[cfg(test)]
mod tests;
