//! Maintenance mode of the node and its services.

use model::Text;
use tokio::time::Instant;

use super::{NODE_MAINTENANCE, Origin, PreviousResult, SERVICE_MAINTENANCE, State};
use crate::definition::CheckDefinition;
use crate::local::{LocalError, Maintenance};

impl State {
    /// Enables or disables maintenance mode of the node.
    ///
    /// # Errors
    /// If there are too many checks.
    pub(in crate::local) fn node_maintenance(
        &mut self,
        maintenance: Maintenance,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let definition = CheckDefinition {
            id: Text::from(NODE_MAINTENANCE),
            name: Text::from("Node Maintenance Mode"),
            ..CheckDefinition::default()
        };
        self.maintenance(definition, "node", maintenance, now)
    }

    /// Enables or disables maintenance mode of a service.
    ///
    /// # Errors
    /// If there is no such service, or if there are too many checks.
    pub(in crate::local) fn service_maintenance(
        &mut self,
        id: &Text,
        maintenance: Maintenance,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let local_service = self.services.get(&id.to_lowercase());
        let service = &local_service.ok_or_else(|| LocalError::UnknownService(id.clone()))?.service;
        let definition = CheckDefinition {
            id: Text::from([SERVICE_MAINTENANCE.as_bytes(), &service.id].concat()),
            name: Text::from("Service Maintenance Mode"),
            service_id: service.id.clone(),
            ..CheckDefinition::default()
        };
        self.maintenance(definition, "service", maintenance, now)
    }

    fn maintenance(
        &mut self,
        definition: CheckDefinition,
        what: &str,
        maintenance: Maintenance,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let key = definition.id.to_lowercase();
        let existing = self.checks.get(&key);
        // Another check with this id must not keep maintenance mode from beginning.
        let (exists, is_enabled) =
            (existing.is_some(), existing.is_some_and(|it| it.kind.is_none()));
        let enqueued_before = self.queue.enqueue_count();
        match maintenance {
            Maintenance::Begin { reason, token } if !is_enabled => {
                let reason = reason.filter(|reason| !reason.is_empty());
                let notes = reason.unwrap_or_else(|| {
                    Text::from(format!(
                        "Maintenance mode is enabled for this {what}, but no reason was provided. This is a default message."
                    ))
                });
                tracing::info!("{} is on: {notes}", definition.id);
                let definition = CheckDefinition { notes, token, ..definition };
                self.put_check(definition, Origin::Api, PreviousResult::Discarded, now)?;
            }
            Maintenance::End if exists => {
                tracing::info!("{} is off", definition.id);
                self.remove_check(&key);
            }
            Maintenance::Begin { .. } | Maintenance::End => {}
        }
        Ok(self.position_if_queued_since(&key, enqueued_before))
    }
}
