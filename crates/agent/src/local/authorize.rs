//! Authorization of changes to the local state: the ACL rules of version 8, and the restrictions on
//! scripts.
//!
//! The task calls it right before each change, so nothing can change in between.

use model::{Access, Resource, Text};

use super::state::State;
use super::{ApiScripts, Change, LocalError};
use crate::acl::Authorization;
use crate::definition::CheckDefinition;

impl State {
    /// Checks whether a change is allowed.
    ///
    /// # Errors
    /// If an ACL rule is missing, the id is unknown, or the change contains a script that must not
    /// run.
    pub(super) fn authorize(
        &self,
        change: &Change,
        authorization: &Authorization,
    ) -> Result<(), LocalError> {
        match change {
            Change::RegisterService(definition) | Change::ReplaceService(definition) => {
                let service = &definition.service;
                let id = if service.id.is_empty() { &service.name } else { &service.id };
                authorization.require(Resource::Service, &service.name, Access::Write)?;
                if let Some(replaced) = self.services.get(&id.to_lowercase()) {
                    let name = &replaced.service.name;
                    authorization.require(Resource::Service, name, Access::Write)?;
                }
                let mut ids = self.ids_of_checks(id, &definition.checks).into_iter();
                ids.try_for_each(|id| self.authorize_existing_check(&id, authorization))?;
                if definition.checks.iter().any(CheckDefinition::runs_scripts) {
                    self.authorize_scripts(authorization, &definition.token)?;
                }
                Ok(())
            }
            Change::RegisterCheck(definition) => {
                self.authorize_new_check(definition, authorization)?;
                let id = if definition.id.is_empty() { &definition.name } else { &definition.id };
                self.authorize_existing_check(id, authorization)?;
                if definition.runs_scripts() {
                    self.authorize_scripts(authorization, &definition.token)?;
                }
                Ok(())
            }
            Change::DeregisterService(id) | Change::ServiceMaintenance { id, .. } => {
                let Some(name) = self.service_name(id) else {
                    return unknown("service", id, authorization);
                };
                Ok(authorization.require(Resource::Service, name, Access::Write)?)
            }
            Change::DeregisterCheck(id) | Change::UpdateTtl { id, .. } => {
                if !self.checks.contains_key(&id.to_lowercase()) {
                    return unknown("check", id, authorization);
                }
                self.authorize_existing_check(id, authorization)
            }
            Change::NodeMaintenance(_) => {
                Ok(authorization.require(Resource::Node, &self.node.name, Access::Write)?)
            }
            // Only the agent itself requests this.
            Change::Reload { .. } => Ok(()),
        }
    }

    fn service_name(&self, id: &Text) -> Option<&Text> {
        let local_service = self.services.get(&id.to_lowercase())?;
        Some(&local_service.service.name)
    }

    /// Requires write access to the service of a new check, or to the node.
    fn authorize_new_check(
        &self,
        definition: &CheckDefinition,
        authorization: &Authorization,
    ) -> Result<(), LocalError> {
        let service = &definition.service_id;
        if service.is_empty() {
            return Ok(authorization.require(Resource::Node, &self.node.name, Access::Write)?);
        }
        let name = self.service_name(service);
        let name = name.ok_or_else(|| LocalError::UnknownServiceOfCheck(service.clone()))?;
        Ok(authorization.require(Resource::Service, name, Access::Write)?)
    }

    /// Requires the same access for an existing check. An unknown id requires nothing.
    fn authorize_existing_check(
        &self,
        id: &Text,
        authorization: &Authorization,
    ) -> Result<(), LocalError> {
        let Some(local_check) = self.checks.get(&id.to_lowercase()) else {
            return Ok(());
        };
        let check = &local_check.check;
        let permission = if check.service_id.is_empty() {
            authorization.require(Resource::Node, &self.node.name, Access::Write)
        } else {
            authorization.require(Resource::Service, &check.service_name, Access::Write)
        };
        Ok(permission?)
    }

    /// Checks whether scripts are allowed. `token` is the registration's own token: the agent's
    /// default token does not permit scripts.
    fn authorize_scripts(
        &self,
        authorization: &Authorization,
        token: &Text,
    ) -> Result<(), LocalError> {
        let is_allowed = match self.api_scripts {
            ApiScripts::Allowed => true,
            ApiScripts::Authorized => authorization.allow_scripts() && !token.is_empty(),
            ApiScripts::Refused => false,
        };
        if is_allowed { Ok(()) } else { Err(LocalError::ScriptsDisabled) }
    }
}

/// Returns an error for an unknown id if ACLs are enforced; otherwise it is no error, as in the
/// original. Empty ids are rejected elsewhere.
fn unknown(kind: &'static str, id: &Text, authorization: &Authorization) -> Result<(), LocalError> {
    match authorization {
        Authorization::Enforced(_) if !id.is_empty() => {
            Err(LocalError::Unknown { kind, id: id.clone() })
        }
        Authorization::Unenforced | Authorization::Enforced(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests;
