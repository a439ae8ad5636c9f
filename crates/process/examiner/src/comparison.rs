//! Asks the leader to compare the states of the servers, with the caller's token.

use std::time::Duration;

use doctor::facts::{ComparedState, Observed, StateStatus};
use model::{ComparedServer, Text, operation};
use rpc::{Cluster, OperateOptions};

use super::timeout::within;

/// A little longer than the leader waits for a silent server.
const TIMEOUT: Duration = Duration::from_millis(2500);

pub(super) async fn collect(cluster: &Cluster, token: Text) -> Observed<Vec<ComparedState>> {
    let options = OperateOptions { token, ..OperateOptions::default() };
    let comparison = within(TIMEOUT, cluster.operate(operation::CompareStates, options)).await?;
    Ok(comparison.servers.into_iter().map(to_fact).collect())
}

fn to_fact(ComparedServer { server, status, tables }: ComparedServer) -> ComparedState {
    let status = match status {
        model::StateStatus::Equal => StateStatus::Equal,
        model::StateStatus::Quarantined | model::StateStatus::Rebuilding => StateStatus::InRepair,
        model::StateStatus::DiffersAgain => StateStatus::DiffersAgain,
        model::StateStatus::NoMajority => StateStatus::NoMajority,
        model::StateStatus::NotCompared(cause) => StateStatus::NotCompared(cause.reason()),
    };
    ComparedState { server: server.node, status, tables }
}
