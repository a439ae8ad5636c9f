//! A simple model of the catalog, and mock servers that serve it, for the tests of this module.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use locks::Mutex;
use model::{
    Check, Command, CommandResponse, DeregisterTarget, Error, Node, NodeServices, Operation,
    OperationResponse, ReadRequest, ReadResponse, Registration, RegistrationMode, SERF_HEALTH,
    Service, Text,
};
use rpc::{
    Backend, ByteStream, Cluster, Meta, OperateOptions, ReadOptions, RestoreOptions,
    RestoreSummary, SaveOptions, SnapshotStream, WithMeta, WriteOptions,
};

use super::differences::Catalog;

/// The catalog's entries of one node. Keys are lower-case ids.
#[derive(Debug, Clone, Default)]
pub(super) struct ModelCatalog {
    pub(super) node: Option<Node>,
    pub(super) services: BTreeMap<Text, Service>,
    pub(super) checks: BTreeMap<Text, Check>,
}

impl ModelCatalog {
    /// Applies a command, or rejects it like the servers do.
    pub(super) fn apply(&mut self, command: &Command) -> Result<(), Error> {
        match command {
            Command::Register(registration) => self.register(registration),
            Command::Deregister(deregistration) => {
                match &deregistration.target {
                    DeregisterTarget::Service(id) => {
                        let id = id.to_lowercase();
                        self.services.remove(&id);
                        self.checks.retain(|_, check| check.service_id.to_lowercase() != id);
                    }
                    DeregisterTarget::Check(id) => {
                        self.checks.remove(&id.to_lowercase());
                    }
                    DeregisterTarget::Node => *self = Self::default(),
                }
                Ok(())
            }
            other => panic!("unexpected command {other:?}"),
        }
    }

    fn register(&mut self, registration: &Registration) -> Result<(), Error> {
        let Registration { node, service, checks, mode, .. } = registration;
        if *mode == RegistrationMode::Report {
            for check in checks {
                let stored = self.checks.get_mut(&check.check_id.to_lowercase());
                let stored = stored.ok_or_else(|| Error::invalid("Unknown check"))?;
                (stored.status, stored.output) = (check.status.clone(), check.output.clone());
            }
            return Ok(());
        }
        self.node = Some(node.clone());
        if let Some(service) = service {
            self.services.insert(service.id.to_lowercase(), service.clone());
        }
        for check in checks {
            let service = self.services.get(&check.service_id.to_lowercase());
            if service.is_none() && !check.service_id.is_empty() {
                return Err(Error::invalid("Missing service registration"));
            }
            let check = Check {
                service_name: service.map(|it| it.name.clone()).unwrap_or_default(),
                ..check.clone()
            };
            self.checks.insert(check.check_id.to_lowercase(), check);
        }
        Ok(())
    }

    /// The entries as the servers return them.
    pub(super) fn catalog(&self) -> Catalog {
        let services = self.services.values().cloned().map(Arc::new);
        Catalog {
            node: self
                .node
                .clone()
                .map(|node| NodeServices { node: Arc::new(node), services: services.collect() }),
            checks: self.checks.values().cloned().map(Arc::new).collect(),
        }
    }

    /// The services and checks as text, without the leader's `serfHealth`.
    pub(super) fn lines(&self) -> Vec<String> {
        let services = self.services.values();
        let services = services.map(|service| format!("{} {}", service.id, service.port));
        let checks = self.checks.values();
        let checks = checks.filter(|check| check.check_id != SERF_HEALTH);
        let checks = checks.map(|check| format!("{} {}", check.check_id, check.status));
        services.chain(checks).collect()
    }
}

/// Mock servers with such a catalog.
#[derive(Clone, Default)]
pub(crate) struct MockServers(pub(super) Arc<Mutex<Inner>>);

/// The catalog, the configured faults, and a log of requests.
#[derive(Default)]
pub(super) struct Inner {
    pub(super) model: ModelCatalog,
    /// The error returned for every request.
    pub(super) error: Option<Error>,
    /// The token whose writes are denied.
    pub(super) refused: Option<Text>,
    /// Whether registrations with the notes, output or tag `large` are refused for room.
    pub(super) is_full: bool,
    /// The delay of writes.
    pub(super) delay: Duration,
    /// Whether the question for the leader gets no response.
    pub(super) is_silent: bool,
    /// All requests in order, with their tokens.
    pub(super) requests: Vec<String>,
}

impl MockServers {
    pub(crate) fn cluster(&self) -> Cluster {
        Cluster::new(self.clone())
    }

    /// Reads or changes the state of the servers.
    pub(super) fn with<T>(&self, access: impl FnOnce(&mut Inner) -> T) -> T {
        access(&mut self.0.lock())
    }

    /// Returns the requests since the last call.
    pub(super) fn requests(&self) -> Vec<String> {
        self.with(|inner| std::mem::take(&mut inner.requests))
    }
}

impl Inner {
    fn write(&mut self, command: &Command, token: &Text) -> Result<CommandResponse, Error> {
        let what = match command {
            Command::Register(registration) => {
                let service = registration.service.iter();
                let service = service.map(|service| service.id.to_string());
                let checks = registration.checks.iter();
                let checks = checks.map(|check| format!("check {}", check.check_id));
                let what: Vec<String> = service.chain(checks).collect();
                let is_report = registration.mode == RegistrationMode::Report;
                format!("{} {}", if is_report { "report" } else { "write" }, what.join(", "))
            }
            Command::Deregister(deregistration) => match &deregistration.target {
                DeregisterTarget::Service(id) => format!("remove {id}"),
                DeregisterTarget::Check(id) => format!("remove check {id}"),
                DeregisterTarget::Node => "remove".to_owned(),
            },
            other => format!("{other:?}"),
        };
        let source = rpc::current_source().map(|it| format!(" from {it}")).unwrap_or_default();
        self.requests.push(format!("{what} [{token}]{source}"));
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        if self.refused.as_ref() == Some(token) {
            return Err(Error::PermissionDenied.into_remote());
        }
        if let Command::Register(registration) = command
            && self.is_full
        {
            let tags =
                registration.service.iter().flat_map(|service| service.tags.iter().flatten());
            let stores_notes = registration.mode != RegistrationMode::Report;
            let notes =
                registration.checks.iter().map(|check| &check.notes).filter(|_| stores_notes);
            let outputs = registration.checks.iter().map(|check| &check.output);
            if tags.chain(notes).chain(outputs).any(|text| *text == "large") {
                return Err(Error::Full("no room".to_owned()).into_remote());
            }
        }
        self.model.apply(command).map(|()| CommandResponse::Nothing)
    }

    fn read(&mut self, request: &ReadRequest, token: &Text) -> Result<ReadResponse, Error> {
        let catalog = self.model.catalog();
        let answer = match request {
            ReadRequest::CatalogNode(_) => {
                self.requests.push(format!("read [{token}]"));
                ReadResponse::CatalogNode(catalog.node)
            }
            ReadRequest::HealthNode(_) => ReadResponse::HealthNode(catalog.checks),
            other => panic!("unexpected request {other:?}"),
        };
        self.error.clone().map_or(Ok(answer), Err)
    }
}

impl Backend for MockServers {
    fn read(
        &self,
        request: ReadRequest,
        options: ReadOptions,
    ) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>> {
        let answer = self.with(|inner| inner.read(&request, &options.token));
        let meta = Meta::default();
        Box::pin(std::future::ready(answer.map(|answer| WithMeta { response: answer, meta })))
    }

    fn write(
        &self,
        command: Command,
        options: WriteOptions,
    ) -> BoxFuture<'static, Result<CommandResponse, Error>> {
        let servers = self.clone();
        Box::pin(async move {
            let delay = servers.with(|inner| inner.delay);
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            servers.with(|inner| inner.write(&command, &options.token))
        })
    }

    fn save(&self, _: SaveOptions) -> BoxFuture<'static, Result<SnapshotStream, Error>> {
        unreachable!("the agent does not use this")
    }

    fn restore(
        &self,
        _: RestoreOptions,
        _: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, Error>> {
        unreachable!("the agent does not use this")
    }

    fn operate(
        &self,
        operation: Operation,
        _: OperateOptions,
    ) -> BoxFuture<'static, Result<OperationResponse, Error>> {
        assert_eq!(operation, Operation::Peers);
        if self.with(|inner| inner.is_silent) {
            return Box::pin(std::future::pending());
        }
        let peers = model::Peers { leader: "s1".to_owned(), servers: Vec::new(), ids: Vec::new() };
        Box::pin(std::future::ready(Ok(OperationResponse::Peers(peers))))
    }
}
