//! Asks the leader for its verdict on backups, with the caller's token.

use doctor::facts::{Backup, Observed};
use model::backup::{Request, Response, State};
use model::{Error, Text, operation};
use rpc::{Cluster, OperateOptions};

use super::timeout::bounded;

/// Returns it, and the agents that have not returned since a rebuild.
pub(super) async fn collect(cluster: &Cluster, token: Text) -> (Observed<Backup>, Vec<String>) {
    match bounded(ask(cluster, token)).await {
        Ok((backup, absent_agents)) => (Ok(backup), absent_agents),
        Err(reason) => (Err(reason), Vec::new()),
    }
}

async fn ask(cluster: &Cluster, token: Text) -> Result<(Backup, Vec<String>), Error> {
    let options = OperateOptions { token, ..OperateOptions::default() };
    let response = cluster.operate(operation::Backup(Box::new(Request::Status)), options).await?;
    let Response::Status(status) = *response else {
        return Err(Error::Internal("the leader has sent no backup status".to_owned()));
    };
    let mut destinations = Vec::new();
    for destination in &status.destinations {
        for problem in &destination.problems {
            let text = format!("{}: {}", destination.name, problem.explain().summary);
            destinations.push((destination.id.clone(), text));
        }
    }
    let backup = match status.state {
        State::None => Backup::None,
        State::Starting => Backup::Starting,
        State::Ok => Backup::Ok,
        State::Failing => {
            let servers = status.problems.iter().map(|problem| problem.explain().summary).collect();
            Backup::Failing { destinations, servers }
        }
    };
    Ok((backup, status.absent_agents))
}
