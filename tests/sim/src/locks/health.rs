//! The client that fails or deregisters the sessions' health check, and then restores it.

use model::{Check, Command, DeregisterTarget, Deregistration, Node, Registration, Text};
use rand::RngExt;

use super::holder::LockClient;
use super::{CHECK, NODE};
use crate::history::Moment;
use crate::history::locks::CheckFailure;
use crate::world::CallOutcome;

/// Builds the registration of the node and its check with this status.
fn register(status: &str) -> Command {
    Command::Register(Box::new(Registration {
        node: Node { name: Text::from(NODE), address: Text::from("10.1.0.1"), ..Node::default() },
        checks: vec![Check {
            node: Text::from(NODE),
            check_id: Text::from(CHECK),
            name: Text::from(CHECK),
            status: Text::from(status),
            ..Check::default()
        }],
        ..Registration::default()
    }))
}

impl LockClient {
    /// Registers the node with a passing check, with retries.
    pub(super) async fn register_node(&mut self) {
        const TRIES: usize = 60;
        for _ in 0..TRIES {
            if let Some(handle) = self.world.leader()
                && matches!(self.write(&handle, register("passing")).await, CallOutcome::Answer(_))
            {
                return;
            }
            self.pause(50, 300).await;
        }
    }

    /// Alternately fails and restores the check until the run ends.
    pub(super) async fn flap_check(mut self) {
        while !self.world.is_stopping() {
            self.pause(4_000, 20_000).await;
            if self.world.is_stopping() {
                return;
            }
            let Some(handle) = self.handle() else { continue };
            let failure = if self.rng.random_bool(0.6) {
                register("critical")
            } else {
                Command::Deregister(Deregistration {
                    node: Text::from(NODE),
                    target: DeregisterTarget::Check(Text::from(CHECK)),
                })
            };
            let called = self.world.now();
            let reply = self.write(&handle, failure).await;
            if matches!(reply, CallOutcome::Refused(_)) {
                continue;
            }
            let failure = CheckFailure {
                called,
                returned: if matches!(reply, CallOutcome::Answer(_)) {
                    self.world.now()
                } else {
                    Moment::MAX
                },
            };
            self.world.record("locks", || format!("{failure:?}"));
            self.world.with(|state| state.locks.check_failures.push(failure));
            self.pause(100, 2_000).await;
            self.register_node().await;
        }
    }
}
