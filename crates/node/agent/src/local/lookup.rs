//! Reads of single services of the local state, and of their health.

use std::sync::Arc;

use gocompat::go_quoted;
use model::{Access, Check, Error, Resource, Service, Text};

use super::state::{State, is_maintenance};
use super::{LocalError, LocalState};
use crate::acl::Authorization;
use crate::definition::Status;

/// The health of a service on this node.
#[derive(Debug, Clone)]
pub struct ServiceHealth {
    /// The service.
    pub service: Arc<Service>,
    /// The checks of the service, and those of the node if the authorization may read it.
    pub checks: Vec<Arc<Check>>,
    /// The worst status of all checks of the service and the node.
    pub status: Status,
    /// Whether the service or the node is in maintenance mode.
    pub is_in_maintenance: bool,
}

impl LocalState {
    /// Returns the service with this id, ignoring case.
    ///
    /// # Errors
    /// If the authorization may read no service.
    pub fn service(&self, id: &Text) -> Result<Option<Arc<Service>>, Error> {
        let state = self.shared.state();
        self.visible_service(&state, id)
    }

    /// A hidden service counts as missing. A token that may read no service is denied either way.
    fn visible_service(&self, state: &State, id: &Text) -> Result<Option<Arc<Service>>, Error> {
        let permissions = self.authorization.permissions();
        if !permissions.allows_some(Resource::Service, b"", Access::Read) {
            let reason = format!("requires read on the service with id {}", go_quoted(id));
            let denial = permissions.unresolved_error();
            return Err(denial.unwrap_or(Error::PermissionDeniedBecause(reason)));
        }
        let found = state.services.get(&id.to_lowercase()).filter(|it| it.is_listed());
        Ok(found
            .map(|it| &it.service)
            .filter(|it| permissions.allows(Resource::Service, &it.name, Access::Read))
            .cloned())
    }

    /// Returns the id of the check that `id` names: itself, unless it is `service:ID` for a check with its own id.
    pub fn check_id(&self, id: Text) -> Text {
        self.shared.state().renamed_check(&id).unwrap_or(id)
    }

    /// Refuses the id of a service that is not registered.
    ///
    /// # Errors
    /// [`LocalError::Unknown`], unless ACLs are enforced: a change then reports that itself, to those who may know it.
    pub fn require_service(&self, id: &Text) -> Result<(), LocalError> {
        let state = self.shared.state();
        let is_known = state.services.get(&id.to_lowercase()).is_some_and(|it| it.is_listed());
        self.require_known(is_known, "service", id)
    }

    /// Refuses the id of a check that is not registered.
    ///
    /// # Errors
    /// As for [`require_service`](Self::require_service).
    pub fn require_check(&self, id: &Text) -> Result<(), LocalError> {
        let key = self.check_id(id.clone()).to_lowercase();
        let is_known = self.shared.state().checks.contains_key(&key);
        self.require_known(is_known, "check", id)
    }

    fn require_known(
        &self,
        is_known: bool,
        kind: &'static str,
        id: &Text,
    ) -> Result<(), LocalError> {
        match self.authorization {
            Authorization::Unenforced if !is_known => {
                Err(LocalError::Unknown { kind, id: id.clone() })
            }
            Authorization::Unenforced | Authorization::Enforced(_) => Ok(()),
        }
    }

    /// Returns the services with exactly this name.
    ///
    /// # Errors
    /// If the authorization may not read them.
    pub fn services_named(&self, name: &Text) -> Result<Vec<Arc<Service>>, Error> {
        self.authorization.require(Resource::Service, name, Access::Read)?;
        let state = self.shared.state();
        Ok(state.listed_services().filter(|service| service.name == *name).cloned().collect())
    }

    /// Waits until this service is changed or deregistered.
    pub async fn service_changed(&self, known: &Arc<Service>) {
        loop {
            let changed = self.shared.changed.notified();
            if !matches!(self.service(&known.id), Ok(Some(current)) if current == *known) {
                return;
            }
            changed.await;
        }
    }

    /// Returns the health of the service with this id, ignoring case.
    ///
    /// # Errors
    /// If the authorization may read no service.
    pub fn service_health(&self, id: &Text) -> Result<Option<ServiceHealth>, Error> {
        let (state, key) = (self.shared.state(), id.to_lowercase());
        let Some(service) = self.visible_service(&state, id)? else { return Ok(None) };
        let mut checks = state.checks_affecting(&key);
        let status = checks.iter().map(|check| Status::of(check)).max().unwrap_or(Status::Passing);
        let is_in_maintenance = checks.iter().any(|check| is_maintenance(&check.check_id));
        if !self.authorization.allows(Resource::Node, &state.node.name, Access::Read) {
            checks.retain(|check| !check.service_id.is_empty());
        }
        Ok(Some(ServiceHealth { service, checks, status, is_in_maintenance }))
    }

    /// Returns how many bytes of a check's output are stored; `None` for an unknown id.
    pub fn output_max(&self, id: &Text) -> Option<usize> {
        let key = self.check_id(id.clone()).to_lowercase();
        self.shared.state().checks.get(&key).map(|check| check.output_max)
    }
}
