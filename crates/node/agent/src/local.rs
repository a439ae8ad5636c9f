//! The local state: services and checks registered with this agent, and their synchronisation with
//! the catalog.
//!
//! [`LocalState`] is the handle for the HTTP API, and [`LocalStateTask`] the only task that changes
//! the state.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use locks::{RwLock, RwLockReadGuard};
use model::{Access, Check, MemoryShares, Resource, Service, Text, TextMap};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::acl::Authorization;
use crate::checks;
pub use crate::definition::Definitions;
use crate::definition::{CheckDefinition, ServiceDefinition, Status};
use crate::{Boot, SharedToken};

mod alias;
mod authorize;
mod backlog;
mod differences;
mod fallback;
mod files;
mod lookup;
#[cfg(test)]
pub(crate) mod mock_servers;
mod rejections;
mod results;
mod schedule;
mod served;
mod silence;
mod state;
mod subjects;
mod superseded;
mod sync;
mod task;
mod unregistered;

pub(crate) use files::fuzz as fuzz_files;
pub use lookup::ServiceHealth;
pub use rejections::Rejection;
pub use subjects::Subject;
pub use task::LocalStateTask;
pub use unregistered::{Registrations, ServiceSync, TokenSetting, Unregistered};

use state::{Requester, State};

/// The number of requests that may wait for the [`LocalStateTask`]. Further requesters wait for
/// capacity.
const REQUESTS_MAX: usize = 256;

/// The configuration of the local state.
#[derive(Clone, Default)]
pub struct LocalConfig {
    /// The node's name.
    pub node: Text,
    /// The node's address.
    pub address: Text,
    /// The tagged addresses, `lan` and `wan`.
    pub tagged_addresses: TextMap,
    /// The node id; empty if there is none.
    pub node_id: Text,
    /// The node's metadata. Only this field can change on a reload.
    pub node_meta: TextMap,
    /// The ACL token for services and checks that were registered without one.
    pub token: SharedToken,
    /// Replaces `token` for those from configuration files, unless it is empty.
    pub file_token: SharedToken,
    /// The ACL token for the node's own entry, for reading the catalog, and for removing unknown
    /// entries from it.
    pub agent_token: SharedToken,
    /// How long an update is deferred that changes only the output of a check: between half and one
    /// and a half of this. Zero disables the delay.
    pub check_update_interval: Duration,
    /// The directory for registrations made over the API; `None` keeps them in memory only.
    pub data_dir: Option<PathBuf>,
    /// Whether the machine has rebooted since the agent's last run.
    pub boot: Boot,
    /// The agent's own service: `consul` on servers. Clients of the agent don't see it, and can't deregister it.
    pub own_service: Option<Service>,
    /// Whether script checks registered over the API are run.
    pub api_scripts: ApiScripts,
    /// Whether script checks in configuration files stay critical instead of being run.
    pub disables_file_scripts: bool,
    /// The configuration shared by all checks.
    pub checks: checks::Config,
    /// Bounds the memory of the registrations over the API.
    pub memory: MemoryShares,
    /// Seeds the random generators.
    pub seed: u64,
}

/// Omits the tokens.
impl fmt::Debug for LocalConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalConfig")
            .field("node", &self.node)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// Whether script checks registered over the API are run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ApiScripts {
    /// They are run.
    Allowed,
    /// Their registration is rejected.
    #[default]
    Refused,
}

/// What the registration of a service does to the checks that it has already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RegisterOptions {
    /// Whether those that the definition doesn't contain are deregistered. Maintenance mode stays.
    pub replaces_checks: bool,
    /// Whether one that gets another kind or target loses its status, and begins like a new check.
    pub resets_changed_checks: bool,
}

/// The numbers of services and checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LocalCounts {
    /// Script checks.
    pub check_monitors: usize,
    /// TTL checks.
    pub check_ttls: usize,
    /// All checks.
    pub checks: usize,
    /// All services.
    pub services: usize,
}

/// Errors of the local state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LocalError {
    /// The service does not exist.
    #[error("No service registered with ID \"{0}\"")]
    UnknownService(Text),
    /// The service of a check does not exist.
    #[error("ServiceID \"{0}\" does not exist")]
    UnknownServiceOfCheck(Text),
    /// The check of this name in the configuration cannot be registered, for this reason.
    #[error("Failed to register check '{0}': {1}")]
    ConfiguredCheck(Text, Box<Self>),
    /// There is no TTL check of this id.
    #[error("CheckID \"{0}\" does not have associated TTL")]
    NotTtl(Text),
    /// The request is invalid.
    #[error("{0}")]
    Refused(String),
    /// The catalog or this agent has no room for the registration. Nothing was changed.
    #[error("{0}")]
    Full(String),
    /// The id is unknown, and ACLs are enforced or the caller requires it.
    #[error("Unknown {kind} \"{id}\"")]
    Unknown {
        /// `service` or `check`.
        kind: &'static str,
        /// The requested id.
        id: Text,
    },
    /// An ACL rule is missing.
    #[error(transparent)]
    Denied(#[from] model::Error),
    /// The registration contains a script, and scripts from the API are disabled.
    #[error(
        "script checks registered over the HTTP API are disabled; define the check in a configuration file and set \
         enable_local_script_checks = true, or set enable_script_checks = true to accept scripts over HTTP too"
    )]
    ScriptsDisabled,
    /// The change is active, but could not be written to disk and is lost when the agent stops.
    #[error("failed to write the change to disk: {0}")]
    NotPersisted(String),
    /// The agent is shutting down, or has not started.
    #[error("the agent is shutting down")]
    Stopping,
}

/// A handle to this node's services and checks. Clones share the state.
///
/// All operations are unrestricted unless [`LocalState::authorized_as`] sets an authorization.
#[derive(Clone)]
pub struct LocalState {
    requests: mpsc::Sender<Request>,
    shared: Arc<Shared>,
    authorization: Authorization,
    /// The token of the client that this handle acts for.
    requester_token: Option<Text>,
}

/// State shared by the handles and the task.
struct Shared {
    boot: Boot,
    /// Written only by the task, and never locked across an await.
    state: RwLock<State>,
    /// Notified when a server has joined or a leader was elected.
    servers_changed: Notify,
    /// Notified when the servers have gone back to an earlier state.
    catalog_replaced: Notify,
    /// Notified when other members have taken this agent for dead or gone.
    departure_refuted: Notify,
    /// Wakes all waiters when a service or the status of a check may have changed.
    changed: Notify,
    /// Notified when one of the agent's tokens was replaced.
    tokens_changed: Notify,
    /// Notified when the tokens of the registrations may have changed.
    registrations_changed: Notify,
}

impl Shared {
    fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }
}

/// A request from a handle, with the channel for its result.
struct Request {
    change: Change,
    authorization: Authorization,
    requester: Option<Requester>,
    reply: oneshot::Sender<Result<(), LocalError>>,
}

/// The changes that a handle can request.
enum Change {
    RegisterService(Box<ServiceDefinition>),
    RegisterServiceWith(Box<ServiceDefinition>, RegisterOptions),
    DeregisterService(Text),
    RegisterCheck(Box<CheckDefinition>),
    DeregisterCheck(Text),
    UpdateTtl { id: Text, status: Status, output: Text },
    NodeMaintenance(Maintenance),
    ServiceMaintenance { id: Text, maintenance: Maintenance },
    Reload { definitions: Box<Definitions>, node_meta: TextMap },
    // Changes nothing, and completes when no request to the servers is due or in progress.
    AwaitSync,
}

/// Enables or disables maintenance mode.
enum Maintenance {
    Begin { reason: Option<Text>, token: Text },
    End,
}

impl Maintenance {
    fn new(reason: Option<Text>, enable: bool, token: Text) -> Self {
        if enable { Self::Begin { reason, token } } else { Self::End }
    }
}

impl LocalState {
    /// Creates the local state with only the agent's own service, and the task that must run to
    /// change it.
    pub fn new(config: LocalConfig) -> (Self, LocalStateTask) {
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        let shared = Arc::new(Shared {
            boot: config.boot.clone(),
            state: RwLock::new(State::new(&config)),
            servers_changed: Notify::new(),
            catalog_replaced: Notify::new(),
            departure_refuted: Notify::new(),
            changed: Notify::new(),
            tokens_changed: Notify::new(),
            registrations_changed: Notify::new(),
        });
        let task = LocalStateTask::new(config, receiver, Arc::clone(&shared));
        let authorization = Authorization::Unenforced;
        let local = Self { requests, shared, authorization, requester_token: None };
        (local, task)
    }

    /// Returns a handle that sees and changes only what this authorization allows.
    #[must_use]
    pub fn authorized_as(&self, authorization: Authorization) -> Self {
        Self { authorization, ..self.clone() }
    }

    /// Returns a handle whose changes reach the catalog with this token, and with the source of the running request.
    ///
    /// History names both as the author. An empty token stands for the agent's default token.
    #[must_use]
    pub fn requested_by(self, token: Text) -> Self {
        Self { requester_token: Some(token), ..self }
    }

    /// Whether the machine has rebooted since the agent's last run.
    pub fn boot(&self) -> &Boot {
        &self.shared.boot
    }

    /// The services by id.
    pub fn services(&self) -> BTreeMap<Text, Arc<Service>> {
        self.visible_services().0
    }

    /// The services by id, and whether the authorization hides others.
    pub fn visible_services(&self) -> (BTreeMap<Text, Arc<Service>>, bool) {
        let mut services = self.shared.state().services();
        let total = services.len();
        services.retain(|_, service| {
            let name = &service.name;
            self.authorization.allows(Resource::Service, name, Access::Read)
        });
        let is_filtered = services.len() < total;
        (services, is_filtered)
    }

    /// The checks by id.
    pub fn checks(&self) -> BTreeMap<Text, Arc<Check>> {
        self.visible_checks().0
    }

    /// The checks by id, and whether the authorization hides others.
    pub fn visible_checks(&self) -> (BTreeMap<Text, Arc<Check>>, bool) {
        let mut checks = self.shared.state().checks();
        let total = checks.len();
        checks.retain(|_, check| {
            let (resource, name) = if check.service_id.is_empty() {
                (Resource::Node, &check.node)
            } else {
                (Resource::Service, &check.service_name)
            };
            self.authorization.allows(resource, name, Access::Read)
        });
        let is_filtered = checks.len() < total;
        (checks, is_filtered)
    }

    /// The interval and timeout of each check that runs, by id.
    pub fn timings(&self) -> BTreeMap<Text, crate::definition::Timing> {
        self.shared.state().timings()
    }

    /// The numbers of services and checks.
    pub fn counts(&self) -> LocalCounts {
        self.shared.state().counts()
    }

    /// Registers or updates a service on behalf of an API client. The registration is persisted.
    ///
    /// Returns after the catalog has been updated, or after that has failed for now. Existing
    /// checks of the same id keep their status, and checks that the definition doesn't contain stay
    /// registered.
    ///
    /// # Errors
    /// If the service cannot be registered. Nothing has changed in that case, except after
    /// [`LocalError::NotPersisted`].
    pub async fn register_service(&self, definition: ServiceDefinition) -> Result<(), LocalError> {
        self.request(Change::RegisterService(Box::new(definition))).await
    }

    /// Like [`register_service`](Self::register_service), with options for the checks that exist.
    ///
    /// # Errors
    /// Those of [`register_service`](Self::register_service).
    pub async fn register_service_with(
        &self,
        definition: ServiceDefinition,
        options: RegisterOptions,
    ) -> Result<(), LocalError> {
        self.request(Change::RegisterServiceWith(Box::new(definition), options)).await
    }

    /// Deregisters a service and its checks. An unknown id is no error.
    ///
    /// # Errors
    /// If it is the agent's own service.
    pub async fn deregister_service(&self, id: Text) -> Result<(), LocalError> {
        self.request(Change::DeregisterService(id)).await
    }

    /// Registers or updates a check on behalf of an API client. The registration is persisted, and an existing check
    /// keeps its status.
    ///
    /// # Errors
    /// If the check cannot be registered. Nothing has changed in that case, except after
    /// [`LocalError::NotPersisted`].
    pub async fn register_check(&self, definition: CheckDefinition) -> Result<(), LocalError> {
        self.request(Change::RegisterCheck(Box::new(definition))).await
    }

    /// Deregisters a check. An unknown id is no error.
    ///
    /// # Errors
    /// If the id is empty.
    pub async fn deregister_check(&self, id: Text) -> Result<(), LocalError> {
        self.request(Change::DeregisterCheck(id)).await
    }

    /// Updates the status of a TTL check.
    ///
    /// Outputs that are clearly longer than [`output_max`](Self::output_max) are truncated to that size.
    ///
    /// # Errors
    /// If there is no such TTL check.
    pub async fn update_ttl(
        &self,
        id: Text,
        status: Status,
        output: Text,
    ) -> Result<(), LocalError> {
        let change = Change::UpdateTtl { id, status, output };
        self.request(change).await
    }

    /// Enables or disables maintenance mode of the node.
    ///
    /// # Errors
    /// If the change could not be persisted.
    pub async fn node_maintenance(
        &self,
        reason: Option<Text>,
        enable: bool,
        token: Text,
    ) -> Result<(), LocalError> {
        let maintenance = Maintenance::new(reason, enable, token);
        self.request(Change::NodeMaintenance(maintenance)).await
    }

    /// Enables or disables maintenance mode of a service.
    ///
    /// # Errors
    /// [`LocalError::UnknownService`] if it does not exist.
    pub async fn service_maintenance(
        &self,
        id: Text,
        reason: Option<Text>,
        enable: bool,
        token: Text,
    ) -> Result<(), LocalError> {
        let maintenance = Maintenance::new(reason, enable, token);
        self.request(Change::ServiceMaintenance { id, maintenance }).await
    }

    /// Applies the definitions of changed configuration files.
    ///
    /// Checks that remain keep their status. Registrations made over the API remain, unless a file
    /// defines the same id.
    ///
    /// # Errors
    /// If a definition is invalid. Nothing has changed in that case.
    pub async fn reload(
        &self,
        definitions: Definitions,
        node_meta: TextMap,
    ) -> Result<(), LocalError> {
        let definitions = Box::new(definitions);
        self.request(Change::Reload { definitions, node_meta }).await
    }

    /// Signals that a server has joined or a leader was elected, so that failed updates are retried
    /// soon.
    pub fn servers_changed(&self) {
        self.shared.servers_changed.notify_one();
        self.shared.registrations_changed.notify_one();
    }

    /// Signals a restore, a rebuild or a recovery, so that the catalog is compared within seconds.
    pub fn catalog_replaced(&self) {
        self.shared.catalog_replaced.notify_one();
    }

    /// Signals that the leader may have removed this node with its services, so that the catalog is compared within seconds.
    pub fn departure_refuted(&self) {
        self.shared.departure_refuted.notify_one();
    }

    /// Starts a full comparison with the catalog, which retries what the former tokens were denied.
    pub fn tokens_changed(&self) {
        self.shared.tokens_changed.notify_one();
        self.shared.registrations_changed.notify_one();
    }

    async fn request(&self, change: Change) -> Result<(), LocalError> {
        let (reply, response) = oneshot::channel();
        let authorization = self.authorization.clone();
        let requester = (self.requester_token.clone())
            .map(|token| Requester { token: Some(token), source: rpc::current_source() });
        let request = Request { change, authorization, requester, reply };
        let sent = self.requests.send(request).await;
        sent.map_err(|_| LocalError::Stopping)?;
        response.await.unwrap_or(Err(LocalError::Stopping))
    }
}

impl fmt::Debug for LocalState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LocalState")
    }
}
