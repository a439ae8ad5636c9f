//! The source of `/v1/agent/ready`.

use std::sync::Arc;
use std::time::Duration;

use formation::Recovery;
use futures::FutureExt as _;
use rpc::Cluster;
use server::NotReady;

use crate::node::Node;
use crate::role::Role;

/// How long a client agent waits for a server.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the function behind the endpoint.
pub(crate) fn endpoint(node: &Node) -> api::Readiness {
    let role = node.role.clone();
    let cluster = node.cluster.clone();
    let problems = node.recovery.as_ref().map(Recovery::problems);
    Arc::new(move || match &role {
        Role::Server(server) => {
            let explain = |reason: NotReady| {
                let waits_for = problems.as_ref().and_then(|all| all.borrow().first().cloned());
                waits_for
                    .filter(|_| reason == NotReady::NoLeader)
                    .unwrap_or_else(|| reason.to_string())
            };
            std::future::ready(server.readiness().map_err(explain)).boxed()
        }
        Role::Client(_) => reaches_leader(cluster.clone()).boxed(),
    })
}

/// Succeeds if a server responds, and knows a leader.
async fn reaches_leader(cluster: Cluster) -> Result<(), String> {
    match tokio::time::timeout(TIMEOUT, cluster.peers()).await {
        Ok(Ok(peers)) if !peers.leader.is_empty() => Ok(()),
        Ok(Ok(_)) => Err("this agent's server knows no leader".to_owned()),
        Ok(Err(error)) => Err(format!("this agent reaches no server: {error}")),
        Err(_) => Err(format!("no server has responded to this agent within {TIMEOUT:?}")),
    }
}
