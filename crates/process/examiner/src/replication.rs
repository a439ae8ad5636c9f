//! Asks the leader whether it replicates the ACLs of the primary datacenter.

use model::operation;
use rpc::{Cluster, OperateOptions};

use super::timeout::bounded;

/// Returns why the last attempt has failed. Other rules report a leader that doesn't answer.
pub(super) async fn failure(cluster: &Cluster) -> Option<String> {
    let status = bounded(cluster.operate(operation::AclReplication, OperateOptions::default()));
    Some(status.await.ok()?.last_error_message).filter(|message| !message.is_empty())
}
