//! External writers, which change the catalog directly or restore an earlier one, bypassing the
//! agents.

use std::sync::Arc;
use std::time::Duration;

use model::{
    Check, Command, DeregisterTarget, Deregistration, Error, HealthNode, Node, NodeServices,
    Registration, RestoreMode, RestorePart, SERF_HEALTH, Section, Service, Text,
};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rpc::{ReadOptions, RestoreOptions, SaveOptions, WriteOptions};
use tokio::time::sleep;

use crate::clients::{chunks, stream};
use crate::world::{CallOutcome, ServerHandle, TIMEOUT, World};

/// The node address in external registrations. No agent has it.
const ADDRESS: &str = "10.9.9.9";

/// Maximum number of snapshots kept for later restores.
const KEPT_MAX: usize = 4;

pub(super) struct ExternalWriter {
    pub(super) world: World,
    pub(super) rng: ChaCha8Rng,
    /// The names of the agents' nodes.
    pub(super) nodes: Vec<Text>,
}

/// Whether a node comes from an external registration rather than from gossip.
pub(super) fn is_external(node: Option<&NodeServices>, checks: &[Arc<Check>]) -> bool {
    node.is_some_and(|found| found.node.address == ADDRESS)
        && !checks.iter().any(|check| check.check_id == SERF_HEALTH)
}

impl ExternalWriter {
    /// Sleeps, and returns whether to continue.
    async fn pause(&mut self, from_ms: u64, to_ms: u64) -> bool {
        let pause = self.rng.random_range(from_ms..to_ms);
        sleep(Duration::from_millis(pause)).await;
        !self.world.with(|state| state.faults_are_over)
    }

    /// Registers and deregisters random entries on the agents' nodes.
    pub(super) async fn write_catalog(mut self) {
        while self.pause(500, 9_000).await {
            let draw = self.rng.random();
            let Some(handle) = self.world.any(draw) else {
                continue;
            };
            let wrong_status = if draw % 3 == 0 { self.wrong_status(&handle).await } else { None };
            let command = wrong_status.unwrap_or_else(|| self.command());
            self.world.record("external", || format!("{command:?}"));
            let call = handle.cluster.write(command, WriteOptions::default());
            self.world.call(&handle, TIMEOUT, call).await;
        }
    }

    /// Returns the registration of a check as the catalog has it, but with another status.
    async fn wrong_status(&mut self, handle: &ServerHandle) -> Option<Command> {
        let node = self.nodes[self.rng.random_range(0..self.nodes.len())].clone();
        let read = handle.cluster.read(HealthNode { node: node.clone() }, ReadOptions::default());
        let CallOutcome::Answer(found) = self.world.call(handle, TIMEOUT, read).await else {
            return None;
        };
        let check = found.response.iter().find(|check| check.check_id != SERF_HEALTH)?;
        let status = Text::from(if check.is_critical() { "passing" } else { "critical" });
        Some(Command::Register(Box::new(Registration {
            node: Node { name: node, address: Text::from(ADDRESS), ..Node::default() },
            checks: vec![Check { status, ..Check::clone(check) }],
            ..Default::default()
        })))
    }

    fn command(&mut self) -> Command {
        let node = self.nodes[self.rng.random_range(0..self.nodes.len())].clone();
        let id = |rng: &mut ChaCha8Rng| {
            // Some ids collide with the agent's own.
            Text::from(format!("service-{}", rng.random_range(0..9)))
        };
        let deregister = |node, what| Command::Deregister(Deregistration { node, target: what });
        match self.rng.random_range(0..6) {
            0 => {
                let id = id(&mut self.rng);
                deregister(node, DeregisterTarget::Service(id))
            }
            1 => {
                let id = format!("check-{}", self.rng.random_range(0..4));
                deregister(node, DeregisterTarget::Check(Text::from(id)))
            }
            2 => deregister(node, DeregisterTarget::Node),
            kind => {
                let id = id(&mut self.rng);
                let check = Check {
                    check_id: Text::from(format!("check-{}", self.rng.random_range(0..6))),
                    status: Text::from("critical"),
                    service_id: if kind == 3 { id.clone() } else { Text::default() },
                    ..Check::default()
                };
                let service = Service {
                    name: Text::from("strange"),
                    tags: Some(vec![Text::from("strange")]),
                    enable_tag_override: self.rng.random_bool(0.3),
                    id,
                    ..Service::default()
                };
                Command::Register(Box::new(Registration {
                    node: Node { name: node, address: Text::from(ADDRESS), ..Node::default() },
                    service: (kind < 5).then_some(service),
                    checks: vec![check],
                    ..Default::default()
                }))
            }
        }
    }

    /// Takes snapshots, and restores one of them now and then.
    pub(super) async fn save_and_restore(mut self) {
        let mut kept: Vec<Vec<u8>> = Vec::new();
        while self.pause(3_000, 20_000).await {
            let draw = self.rng.random();
            let Some(handle) = self.world.any(draw) else {
                continue;
            };
            if kept.is_empty() || self.rng.random_bool(0.6) {
                let call = async {
                    let mut save = handle.cluster.save(SaveOptions::default()).await?;
                    let mut bytes = Vec::new();
                    while let Some(chunk) = save.archive.next().await {
                        let chunk = chunk.map_err(|error| Error::Internal(error.to_string()))?;
                        bytes.extend_from_slice(&chunk);
                    }
                    Ok(bytes)
                };
                if let CallOutcome::Answer(bytes) = self.world.call(&handle, TIMEOUT, call).await {
                    self.world.with(|state| state.saves += 1);
                    if kept.len() == KEPT_MAX {
                        kept.remove(self.rng.random_range(0..KEPT_MAX));
                    }
                    kept.push(bytes);
                }
                continue;
            }
            let archive = chunks(&kept[self.rng.random_range(0..kept.len())]);
            // Half of the restores cover only the catalog.
            let part = self.rng.random_bool(0.5).then(|| {
                RestorePart::new([Section::Catalog].into(), Vec::new(), None, RestoreMode::Replace)
                    .expect("the catalog is a valid selection")
            });
            let options = RestoreOptions { part, ..RestoreOptions::default() };
            let call = handle.cluster.restore(options, stream(archive));
            let reply = self.world.call(&handle, TIMEOUT * 2, call).await;
            self.world.record("restore", || {
                let outcome = match &reply {
                    CallOutcome::Answer(_) => "done".to_owned(),
                    CallOutcome::Refused(error) => format!("refused: {error}"),
                    CallOutcome::Unknown => "unknown".to_owned(),
                };
                format!("an earlier catalog: {outcome}")
            });
            self.world.with(|state| state.restores += 1);
        }
    }
}
