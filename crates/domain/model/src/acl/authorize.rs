//! Authorization of commands, read requests and operations against the permissions of the caller's token.
//!
//! Rules for nodes and sessions are enforced only in version 8. Before that, [`Permissions`] allow all access to them.

use std::sync::Arc;

use uuid::Uuid;

use crate::acl::permissions::denied_by_id;
use crate::history::{UndoRequest, UndoScope};
use crate::{
    Access, CONSUL, Check, Command, CommandResponse, DeregisterTarget, Deregistration, Error,
    Filter, KeyringVerb, KvOp, KvVerb, Node, NodeAccess, Operation, Permissions, PreparedQuery,
    Presence, ReadRequest, ReadResponse, Registration, RegistrationMode, Resource, Service,
    Session, Text, TxnError, TxnOutcome,
};

/// Lookups in the current state that authorization needs. Node names, and the ids of services and checks, ignore case.
pub trait StateLookup {
    /// Returns the node with this name.
    fn node(&self, name: &Text) -> Option<Arc<Node>>;
    /// Returns the service with this id on this node.
    fn service(&self, node: &Text, id: &Text) -> Option<Arc<Service>>;
    /// Returns the check with this id on this node.
    fn check(&self, node: &Text, id: &Text) -> Option<Arc<Check>>;
    /// Returns the session with this id.
    fn session(&self, id: Uuid) -> Option<Arc<Session>>;
    /// Returns the prepared query with this id.
    fn query(&self, id: Uuid) -> Option<Arc<PreparedQuery>>;
}

impl Command {
    /// Checks that the sender's token allows the command.
    ///
    /// `Ok(Some(response))` rejects the command with that response: a transaction reports the missing rule for each
    /// operation.
    ///
    /// # Errors
    /// The missing rule.
    pub fn authorize(
        &self,
        permissions: &Permissions,
        state: &dyn StateLookup,
    ) -> Result<Option<CommandResponse>, Error> {
        if permissions.is_unlimited() {
            return Ok(None);
        }
        match self {
            Self::Register(registration) => {
                authorize_registration(registration, permissions, state)?
            }
            Self::Deregister(deregistration) => {
                authorize_deregistration(deregistration, permissions, state)?;
            }
            Self::KeepUnchanged(command) => return command.authorize(permissions, state),
            Self::Kv(op) => match op.verb {
                KvVerb::DeleteTree => {
                    permissions.require_prefix(Resource::Key, &op.key, Access::Write)?
                }
                _ => permissions.require(Resource::Key, &op.key, Access::Write)?,
            },
            Self::CatalogTxn(ops) => {
                let denials = crate::catalog::txn::write_denials(ops, permissions, state);
                return Ok(denials.map(CommandResponse::CatalogTxn));
            }
            Self::Txn(ops) => {
                return Ok(txn_denials(ops, TxnKind::Write, permissions).map(CommandResponse::Txn));
            }
            Self::LimitsSet(_) | Self::FinishUpgrade(_) | Self::AutopilotSet(_) => {
                permissions.require(Resource::Operator, b"", Access::Write)?
            }
            Self::KvReplication(op) => op.authorize(permissions)?,
            Self::SessionCreate(session) => {
                authorize_node(Resource::Session, &session.node, permissions, state)?;
            }
            // Destroying a session that doesn't exist has no effect, so it needs no permission.
            Self::SessionDestroy(id) => {
                if let Some(session) = state.session(*id) {
                    authorize_session(&session, permissions)?;
                }
            }
            Self::QuerySet(set) => {
                authorize_query(&set.query, permissions)?;
                if let Some(before) = state.query(set.query.id).filter(|_| !set.create) {
                    authorize_stored_query(&before, permissions)?;
                }
            }
            Self::QueryDelete(id) => {
                if let Some(before) = state.query(*id) {
                    authorize_stored_query(&before, permissions)?;
                }
            }
            // The leader refuses it while a management token exists.
            Self::Acl(op) if op.is_bootstrap() => {}
            Self::Acl(_)
            | Self::AclSet(_)
            | Self::AclDelete(_)
            | Self::AclReplicate(_)
            | Self::History(_)
            | Self::Trust(_)
            | Self::BackupSet(_)
            | Self::BackupRows(_)
            | Self::Takeover(_)
            | Self::RestoreBegin(_)
            | Self::RestoreChunk(_)
            | Self::RestoreCommit(_) => permissions.require_management()?,
            // Servers authorize each coordinate on receipt, before they batch them. Only the leader proposes the others.
            Self::Coordinates(_)
            | Self::SessionExpire { .. }
            | Self::LockDelaysBegin(_)
            | Self::TombstoneReap(_) => {}
        }
        Ok(None)
    }
}

impl Filter for CommandResponse {
    /// Filters the results of a transaction, which may contain keys that the sender may not read.
    fn filter(&mut self, permissions: &Permissions) {
        match self {
            Self::CatalogTxn(outcome) => outcome.filter(permissions),
            Self::Txn(outcome) => outcome.filter(permissions),
            Self::Nothing
            | Self::Applied(_)
            | Self::Id(_)
            | Self::Acl(_)
            | Self::Reverted(_)
            | Self::Restored(_) => {}
        }
    }
}

impl ReadRequest {
    /// Returns whether it asks for a node or for the servers, which every token may read before version 8.
    fn is_open_before_version_8(&self) -> bool {
        match self {
            Self::NodeLookup(_)
            | Self::ReverseLookup(_)
            | Self::CatalogNode(_)
            | Self::HealthNode(_) => true,
            Self::CatalogService(request) => request.service == CONSUL,
            Self::HealthService(request) => request.service == CONSUL,
            Self::ServiceLookup(request) => request.service == CONSUL,
            _ => false,
        }
    }

    /// Checks that the caller's token allows the request. Rows that the caller may not read are removed from the response
    /// later, by its [`Filter`](crate::Filter).
    ///
    /// `Ok(Some(response))` rejects the request with that response.
    ///
    /// # Errors
    /// The missing rule.
    pub fn authorize(&self, permissions: &Permissions) -> Result<Option<ReadResponse>, Error> {
        // A filtered response would claim that the keys or instances are gone.
        if let Some(error) = permissions.unresolved_denial()
            && (permissions.enforces_version_8() || !self.is_open_before_version_8())
        {
            return Err(error);
        }
        match self {
            Self::CatalogTxnRead(read) => {
                Ok(read.denials(permissions).map(ReadResponse::CatalogTxnRead))
            }
            Self::TxnRead(read) => {
                Ok(txn_denials(&read.ops, TxnKind::Read, permissions).map(ReadResponse::TxnRead))
            }
            Self::TokenGet(_)
            | Self::TokenList(_)
            | Self::PolicyGet(_)
            | Self::PolicyList(_)
            | Self::AuthMethodGet(_)
            | Self::AuthMethodList(_)
            | Self::BindingRuleGet(_)
            | Self::BindingRuleList(_)
            | Self::RoleGet(_)
            | Self::RoleList(_) => {
                permissions.require(Resource::Acl, b"", Access::Read).map(|()| None)
            }
            Self::AclList(_) | Self::AclObjects(_) | Self::HistoryExport(_) => {
                permissions.require_management().map(|()| None)
            }
            // The status is the response to a change of the settings, and the snapshot agent reads it.
            Self::HistoryStatus(_) if permissions.unobserved().is_management() => Ok(None),
            Self::CatalogUsage(_) | Self::HistoryStatus(_) => {
                permissions.require(Resource::Operator, b"", Access::Read).map(|()| None)
            }
            Self::HistoryKv(read) => {
                authorize_past(&read.key, read.recurse, permissions).map(|()| None)
            }
            Self::KvChanges(read) => read.source.authorize(permissions).map(|()| None),
            Self::ListChanges(read) => Self::from(read.query.clone()).authorize(permissions),
            // The responses to these are filtered row by row; a list, before it is divided into pages.
            Self::ListPage(_)
            | Self::KvGet(_)
            | Self::KvList(_)
            | Self::KvKeys(_)
            | Self::KvListPage(_)
            | Self::KvUsage(_)
            | Self::CatalogNodes(_)
            | Self::CatalogServices(_)
            | Self::CatalogService(_)
            | Self::CatalogNode(_)
            | Self::HealthNode(_)
            | Self::HealthChecks(_)
            | Self::HealthState(_)
            | Self::HealthService(_)
            | Self::SessionInfo(_)
            | Self::SessionList(_)
            | Self::SessionNode(_)
            | Self::AclInfo(_)
            | Self::TokenSelf(_)
            | Self::TokenLinks(_)
            | Self::QueryGet(_)
            | Self::QueryList(_)
            | Self::QueryExecute(_)
            | Self::QueryExecuteRemote(_)
            | Self::QueryExplain(_)
            | Self::CoordinateNodes(_)
            | Self::ServiceSummaries(_)
            | Self::HealthServices(_)
            | Self::HealthRows(_)
            | Self::NodeSummaries(_)
            | Self::FailingChecks(_)
            | Self::MatchingServices(_)
            | Self::MatchingChecks(_)
            | Self::KeySummaries(_)
            | Self::HistoryChanges(_)
            | Self::HistoryKeyCount(_)
            | Self::CoordinateLookup(_)
            | Self::NodeLookup(_)
            | Self::AddressLookup(_)
            | Self::ReverseLookup(_)
            | Self::ServiceLookup(_) => Ok(None),
        }
    }
}

impl Operation {
    /// Checks that the caller's token allows the operation.
    ///
    /// # Errors
    /// The missing rule.
    pub fn authorize(
        &self,
        permissions: &Permissions,
        state: &dyn StateLookup,
    ) -> Result<(), Error> {
        match self {
            // Most of these reveal nothing that the caller can't get in other ways. The leader authorizes the renewal of
            // a session itself, because the state here may be older than the session.
            Self::Peers
            | Self::Datacenters
            | Self::DatacenterCoordinates
            | Self::Probe
            | Self::ResolveToken
            | Self::ResolveRules(_)
            | Self::AclVersion(_)
            | Self::AclReplication
            | Self::BootstrapPromise { .. }
            | Self::RequestDigests(_)
            | Self::ReportDigests(_)
            | Self::Login(_)
            | Self::Logout
            | Self::SessionRenew(_) => Ok(()),
            Self::Trust(request) if request.is_open() => Ok(()),
            Self::RunExternalChecks(heartbeat) => heartbeat.authorize(permissions),
            // The response is filtered.
            Self::UnattendedChecks => permissions.unresolved_denial().map_or(Ok(()), Err),
            // The status is also the response to a change of the settings.
            Self::Backup(request) => match request.operator_access() {
                Some(access) if !permissions.unobserved().is_management() => {
                    permissions.require(Resource::Operator, b"", access)
                }
                Some(_) | None => permissions.require_management(),
            },
            Self::Trust(_) | Self::AclReplicationAcceptLoss | Self::ReportArchives(_) => {
                permissions.require_management()
            }
            Self::Revert(request) => {
                authorize_undo(&UndoRequest::from(&**request).scope, permissions)
            }
            Self::Undo(request) => authorize_undo(&request.scope, permissions),
            Self::FireEvent(event) => {
                permissions.require(Resource::Event, &event.name, Access::Write)
            }
            Self::UpdateCoordinate(coordinate) => {
                authorize_node(Resource::Node, &coordinate.node, permissions, state)
            }
            Self::RaftConfiguration
            | Self::KvReplication
            | Self::AutopilotConfig
            | Self::Limits
            | Self::Takeover
            | Self::Upgrade
            | Self::Capacity
            | Self::Top(_)
            | Self::RecoveryStatus
            | Self::CompareStates
            | Self::AutopilotHealth => permissions.require(Resource::Operator, b"", Access::Read),
            Self::RaftRemovePeer(_) | Self::TransferLeader(_) | Self::AcknowledgeRecoveries => {
                permissions.require(Resource::Operator, b"", Access::Write)
            }
            Self::Keyring(verb) | Self::PoolKeyring { verb, .. } => {
                let access = if *verb == KeyringVerb::List { Access::Read } else { Access::Write };
                permissions.require(Resource::Keyring, b"", access)
            }
        }
    }
}

/// Earlier versions of keys need write access, so that a reader never sees a password that was replaced.
fn authorize_past(key: &Text, is_prefix: bool, permissions: &Permissions) -> Result<(), Error> {
    if is_prefix {
        permissions.require_prefix(Resource::Key, key, Access::Write)
    } else {
        permissions.require(Resource::Key, key, Access::Write)
    }
}

fn authorize_undo(scope: &UndoScope, permissions: &Permissions) -> Result<(), Error> {
    match scope {
        UndoScope::Keys { key, recurse, .. } => authorize_past(key, *recurse, permissions),
        // The leader authorizes each object when it has read the records.
        UndoScope::Record(_) | UndoScope::Author { .. } => {
            permissions.unresolved_denial().map_or(Ok(()), Err)
        }
    }
}

/// Checks that the caller may create, renew or destroy this session.
///
/// # Errors
/// The missing rule.
pub fn authorize_session(session: &Session, permissions: &Permissions) -> Result<(), Error> {
    permissions.require_stored(Resource::Session, &session.node, || {
        denied_by_id(Access::Write, "the session with id", session.id)
    })
}

/// Checks that the caller may write this query. Rules apply only to templates and queries with a name; any caller that
/// knows the id may write the others.
fn authorize_query(query: &PreparedQuery, permissions: &Permissions) -> Result<(), Error> {
    if query.is_acl_protected() {
        permissions.require(Resource::Query, &query.name, Access::Write)
    } else {
        Ok(())
    }
}

/// Like [`authorize_query`], for the query that is replaced or deleted.
fn authorize_stored_query(query: &PreparedQuery, permissions: &Permissions) -> Result<(), Error> {
    if !query.is_acl_protected() {
        return Ok(());
    }
    permissions.require_stored(Resource::Query, &query.name, || {
        denied_by_id(Access::Write, "the query with id", query.id)
    })
}

/// Whether a transaction goes through the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TxnKind {
    Read,
    /// Every server executes it without the token, so a `get` fails on exactly the rows that are missing.
    Write,
}

/// Returns an error for each operation of a transaction that is not allowed; `None` if all are allowed.
///
/// Reads are filtered by their results instead. Conditions need read access, because their outcome reveals the key's state.
pub(crate) fn txn_denials(
    ops: &[KvOp],
    kind: TxnKind,
    permissions: &Permissions,
) -> Option<TxnOutcome> {
    if permissions.is_unlimited() {
        return None;
    }
    let mut is_denied = false;
    let mut errors = Vec::new();
    for (op_index, op) in ops.iter().enumerate() {
        if op.key.is_empty() && op.verb != KvVerb::DeleteTree {
            // Consul 0.7.1 reports missing keys together with missing permissions.
            errors.push(TxnError { op_index, what: "Must provide key".to_owned() });
            continue;
        }
        let allowed = match op.verb {
            KvVerb::Get if kind == TxnKind::Read => Ok(()),
            KvVerb::GetOrEmpty | KvVerb::GetTree => Ok(()),
            KvVerb::Get
            | KvVerb::CheckIndex(_)
            | KvVerb::CheckSession(_)
            | KvVerb::CheckNotExists => permissions.require(Resource::Key, &op.key, Access::Read),
            KvVerb::DeleteTree => permissions.require_prefix(Resource::Key, &op.key, Access::Write),
            KvVerb::Set
            | KvVerb::Cas(_)
            | KvVerb::Lock(_)
            | KvVerb::Unlock(_)
            | KvVerb::Delete
            | KvVerb::DeleteCas(_) => permissions.require(Resource::Key, &op.key, Access::Write),
        };
        if let Err(error) = allowed {
            is_denied = true;
            errors.push(TxnError { op_index, what: error.to_string() });
        }
    }
    is_denied.then(|| TxnOutcome { results: Vec::new(), errors })
}

fn authorize_registration(
    registration: &Registration,
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> Result<(), Error> {
    let Registration { node, service, checks, .. } = registration;
    if !permissions.enforces_version_8() {
        return match service.as_ref().filter(|service| service.name != CONSUL) {
            Some(service) => permissions.require(Resource::Service, &service.name, Access::Write),
            None => Ok(()),
        };
    }
    let access = NodeAccess::in_catalog(permissions, &node.name, state);
    if registration.mode == RegistrationMode::Report {
        // This permission also allows the removal of the node with all its services.
        return access.write(Resource::Node);
    }
    let mut service_id = None;
    if let Some(service) = service {
        // The leader fills in missing ids only after authorization.
        let id = non_empty_or(&service.id, &service.name);
        access.set_service(id, &service.name)?;
        service_id = Some(id.to_lowercase());
    }
    // A denial takes precedence over it.
    let mut known = Ok(());
    for check in checks {
        let check_id = non_empty_or(&check.check_id, &check.name);
        if !check.node.is_empty() && check.node != node.name {
            return Err(Error::invalid(format!(
                "Node '{}' for check '{check_id}' doesn't match register request node '{}'",
                check.node, node.name
            )));
        }
        access.define_check(check)?;
        if !check.service_id.is_empty() && service_id == Some(check.service_id.to_lowercase()) {
            access.take_check_id(check_id, &check.service_id)?;
        } else if access.set_check(check_id, &check.service_id)? == Presence::Missing {
            known = known.and(Err(unknown_service(&check.service_id, check_id)));
        }
    }
    // The node comes last, so that a token without rights is denied whether or not the node exists.
    if keeps_node(registration, permissions, state) {
        return known;
    }
    access.write(Resource::Node)?;
    // A name that differs only in case is a change, too.
    permissions.require(Resource::Node, &node.name, Access::Write).and(known)
}

/// Returns whether a registration needs no permission for its node. Agents send their node with every registration.
fn keeps_node(
    registration: &Registration,
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> bool {
    let Some(stored) = state.node(&registration.node.name) else { return false };
    let is_empty = registration.service.is_none() && registration.checks.is_empty();
    // The success of a registration without any effect would only reveal the node.
    let is_probe = || is_empty && !permissions.allows(Resource::Node, &stored.name, Access::Read);
    match registration.mode {
        RegistrationMode::SkipUnchanged => is_same_node(&registration.node, &stored),
        RegistrationMode::Write => is_same_node(&registration.node, &stored) && !is_probe(),
        RegistrationMode::KeepNode | RegistrationMode::Report => !is_probe(),
    }
}

/// Creates the error for a check whose service doesn't exist.
pub(crate) fn unknown_service(service_id: &Text, check_id: &Text) -> Error {
    Error::invalid(format!("Unknown service '{service_id}' for check '{check_id}'"))
}

/// Checks write access to a node, or to what its name controls.
fn authorize_node(
    resource: Resource,
    given: &Text,
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> Result<(), Error> {
    NodeAccess::in_catalog(permissions, given, state).write(resource)
}

fn non_empty_or<'a>(given: &'a Text, otherwise: &'a Text) -> &'a Text {
    if given.is_empty() { otherwise } else { given }
}

/// Returns whether the registered node equals the known one.
fn is_same_node(given: &Node, known: &Node) -> bool {
    given.name == known.name
        && given.address == known.address
        && given.tagged_addresses == known.tagged_addresses
        && given.id == known.id
        && given.meta == known.meta
}

fn authorize_deregistration(
    deregistration: &Deregistration,
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> Result<(), Error> {
    if !permissions.enforces_version_8() {
        return Ok(());
    }
    // Either permission below suffices, so losing only one is not reported.
    if let Some(enforced) = permissions.if_enforced()
        && authorize_target(deregistration, &enforced, state).is_ok()
    {
        return Ok(());
    }
    let node = &deregistration.node;
    // As in a current Consul, so that a node identity can remove a service whose token is gone.
    if permissions.policy().is_some_and(|policy| policy.is_merged)
        && authorize_node(Resource::Node, node, permissions, state).is_ok()
    {
        return Ok(());
    }
    authorize_target(deregistration, permissions, state)
}

/// Checks write access to the node, service or check that is deregistered.
fn authorize_target(
    Deregistration { node, target }: &Deregistration,
    permissions: &Permissions,
    state: &dyn StateLookup,
) -> Result<(), Error> {
    let access = NodeAccess::in_catalog(permissions, node, state);
    let (presence, kind, id) = match target {
        DeregisterTarget::Node => return access.write(Resource::Node),
        DeregisterTarget::Service(id) => (access.change_service(id)?, "service", id),
        DeregisterTarget::Check(id) => (access.change_check(id)?, "check", id),
    };
    match presence {
        Presence::Found => Ok(()),
        Presence::Missing => Err(Error::invalid(format!("Unknown {kind} '{id}'"))),
    }
}
