//! Asks a server where the upgrade stands, with the caller's token.

use doctor::facts::{Observed, Upgrade};
use model::{Text, operation};
use rpc::{Cluster, OperateOptions};

use super::timeout::bounded;

/// Returns `None` if the servers are HashiCorp's.
pub(super) async fn collect(cluster: &Cluster, token: Text) -> Option<Observed<Upgrade>> {
    // A server that refuses the others has no leader.
    let options = OperateOptions { token, stale: true, ..OperateOptions::default() };
    let status = async {
        match cluster.operate(operation::Upgrade, options).await {
            Err(error) if error.is_unsupported() => Ok(None),
            status => status.map(Some),
        }
    };
    let facts = |status: Box<model::upgrade::Status>| {
        let refused =
            status.servers.into_iter().filter(|server| server.is_refused).map(|server| server.name);
        Upgrade {
            release: status.release,
            is_finished: status.is_finished,
            refused: refused.collect(),
        }
    };
    bounded(status).await.map(|status| status.map(facts)).transpose()
}
