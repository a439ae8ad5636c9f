//! The checks of nodes without an agent, and the messages by which the leader shares them among agents.
//!
//! An agent that runs such checks is a *runner*. It calls the leader periodically, and both send only what has changed
//! since the previous call. A *lease* names such a series of calls, and ends with the first one that fails.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Access, Check, DefinitionValue, Error, Permissions, Resource, Text};

/// The longest pause between two calls of a runner.
pub const HEARTBEAT: Duration = Duration::from_secs(2);

/// How long a runner waits for the response to a call.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(8);

/// How long after its last call a runner loses its checks.
pub const LEASE_TTL: Duration = Duration::from_secs(12);

/// The size after which the remaining checks or results wait for the next message.
pub const MESSAGE_BYTES: usize = 256 << 10;

/// Identifies a check with its definition. A changed definition has another id.
pub type AssignmentId = u64;

/// A runner's call, which renews its lease.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The runner's node.
    pub node: Text,
    /// The lease of the previous response; `None` to begin one.
    pub lease: Option<Uuid>,
    /// The results that have changed.
    pub results: Vec<(AssignmentId, Outcome)>,
}

impl Heartbeat {
    /// Checks that the token is that of the runner's node, and may read every check that the runner could get.
    pub(crate) fn authorize(&self, permissions: &Permissions) -> Result<(), Error> {
        permissions.require(Resource::Node, &self.node, Access::Write)?;
        permissions.require_prefix(Resource::Node, b"", Access::Read)?;
        permissions.require_prefix(Resource::Service, b"", Access::Read)
    }
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// `passing`, `warning` or `critical`.
    pub status: Text,
    /// The output.
    pub output: Text,
}

/// The response to a [`Heartbeat`]: how the runner's share has changed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ShareUpdate {
    /// The lease. If it is a new one, the runner's share was empty before this update.
    pub lease: Uuid,
    /// The checks to stop, before those of `start` begin.
    pub stop: Vec<AssignmentId>,
    /// The checks to start.
    pub start: Vec<(AssignmentId, Arc<Check>)>,
    /// Whether further checks wait for the next call.
    pub has_more: bool,
}

/// The checks of external nodes that have a definition, and that no runner runs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UnattendedChecks {
    /// Those that lack a runner.
    pub without_runner: CheckNames,
    /// Those of a kind that runners don't run.
    pub unsupported: CheckNames,
}

/// The first checks of a list.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CheckNames {
    /// The node and the id of each.
    pub first: Vec<(Text, Text)>,
    /// The length of the whole list.
    pub total: usize,
}

impl Check {
    /// Returns whether its definition has the target of an HTTP, TCP or gRPC check, which are those that runners run.
    pub fn has_network_target(&self) -> bool {
        let has = |name: &str| {
            let value = self.definition().get(name.as_bytes());
            matches!(value, Some(DefinitionValue::Text(target)) if !target.is_empty())
        };
        has("HTTP") || has("TCP") || has("GRPC")
    }
}
