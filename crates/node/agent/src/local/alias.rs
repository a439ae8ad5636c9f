//! Alias checks: follow the worst status of another service or node.
//!
//! The output names the failing check but omits that check's output, which the readers of the alias
//! may have no permission for.

use std::sync::Arc;
use std::time::Duration;

use model::{CatalogNode, Check, Error, HealthNode, Index, Text};
use rpc::{Cluster, Consistency, ReadOptions};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::Shared;
use super::task::with_timeout;
use crate::checks::{INTERVAL_MIN, Report};
use crate::definition::{Alias, Status};

/// The wait of a blocking query. It bounds how late a service without checks is seen to come or go.
const QUERY_WAIT: Duration = Duration::from_secs(30);

/// The longest delay between two failed queries.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(15);

/// The status and the output of an alias check.
type Health = (Status, String);

/// A running alias check.
pub(super) struct AliasCheck {
    pub(super) id: Text,
    pub(super) generation: u64,
    pub(super) alias: Alias,
    pub(super) shared: Arc<Shared>,
    pub(super) cluster: Cluster,
    pub(super) reports: mpsc::Sender<Report>,
}

impl AliasCheck {
    /// Reports the target's health when it may have changed, at most once a second.
    pub(super) async fn run(self) {
        let (node, own) = (&self.alias.node, self.shared.state().node.name.clone());
        if node.is_empty() || node.to_lowercase() == own.to_lowercase() {
            self.follow_local_state().await;
        } else {
            self.follow_catalog().await;
        }
    }

    async fn follow_local_state(&self) {
        loop {
            let changed = self.shared.changed.notified();
            let checks = self.shared.state().aliased_checks(&self.alias.service);
            let is_unknown = |it: &Arc<Check>| {
                self.shared.state().is_status_unknown(&it.check_id.to_lowercase())
            };
            let health = match checks {
                Ok(checks) if checks.iter().any(is_unknown) => None,
                Ok(checks) => Some(worst(&checks)),
                Err(id) => Some((Status::Critical, format!("Service {id} could not be found"))),
            };
            if let Some(health) = health {
                self.report(health).await;
            }
            sleep(INTERVAL_MIN).await;
            changed.await;
        }
    }

    async fn follow_catalog(&self) {
        let (mut index, mut delay) = (0, INTERVAL_MIN);
        loop {
            match with_timeout(Box::pin(self.query(index))).await {
                Ok((health, next)) => {
                    (index, delay) = (next.max(1), INTERVAL_MIN);
                    self.report(health).await;
                }
                Err(error) => {
                    // A single failure is normal when a server restarts.
                    if delay > INTERVAL_MIN {
                        let output = format!("Failure checking aliased node or service: {error}");
                        self.report((Status::Critical, output)).await;
                    }
                    (index, delay) = (0, RETRY_DELAY_MAX.min(delay * 2));
                }
            }
            sleep(delay).await;
        }
    }

    /// Waits for a change after `index`, and returns the health with the next index.
    async fn query(&self, index: Index) -> Result<(Health, Index), Error> {
        let Alias { node, service } = &self.alias;
        let token = self.shared.state().token_of_check(&self.id.to_lowercase());
        let options =
            ReadOptions { token, consistency: Consistency::Stale, ..ReadOptions::default() };
        let blocking = ReadOptions { index, wait: QUERY_WAIT, ..options.clone() };
        let mut checks = self.cluster.read(HealthNode { node: node.clone() }, blocking).await?;
        // A target that is missing or hidden has no failing checks either.
        let entry = self.cluster.read(CatalogNode { node: node.clone() }, options).await?.response;
        let key = service.to_lowercase();
        let is_target = |id: &Text| id.to_lowercase() == key;
        let missing = |what: String| {
            (Status::Critical, format!("{what} could not be found, or the token may not read it"))
        };
        checks.response.retain(|it| it.service_id.is_empty() || is_target(&it.service_id));
        let health = match entry {
            Some(entry) if key.is_empty() || entry.services.iter().any(|it| is_target(&it.id)) => {
                worst(&checks.response)
            }
            Some(_) => missing(format!("Service {service} on node {node}")),
            None => missing(format!("Node {node}")),
        };
        Ok((health, checks.meta.index))
    }

    async fn report(&self, (status, output): Health) {
        let (id, generation) = (self.id.clone(), self.generation);
        // The receiver aborts this task when it ends.
        let _ = self.reports.send(Report { id, generation, status, output: output.into() }).await;
    }
}

fn worst(checks: &[Arc<Check>]) -> Health {
    let Some(check) = checks.iter().max_by_key(|check| Status::of(check)) else {
        return (Status::Passing, "No checks found.".to_owned());
    };
    match Status::of(check) {
        Status::Passing => (Status::Passing, "All checks passing.".to_owned()),
        status => (status, format!("Aliased check {:?} failing: {}", check.name, status.name())),
    }
}
