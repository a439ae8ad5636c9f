//! Finds service instances that no agent maintains, as far as the caller's token may read them.

use agent::Agent;
use doctor::facts::Catalog;
use model::{CatalogNode, Error, HealthState, SERF_HEALTH, Text};
use rpc::{Cluster, ReadOptions};
use scheduler::{Priority, offload};

/// The most failed nodes whose services are read.
const NODES_MAX: usize = 20;

pub(super) async fn collect(
    cluster: &Cluster,
    agent: &Agent,
    token: Text,
) -> Result<Catalog, Error> {
    let options = ReadOptions { token, ..ReadOptions::default() };
    let mut disowned = services(cluster, agent.node().as_bytes().into(), &options).await?;
    let critical = cluster.read(HealthState { state: "critical".into() }, options.clone()).await?;
    let local = agent.local().clone();
    let compare = move || {
        let own = local.services();
        disowned.retain(|id| !own.contains_key(id.as_bytes()));
        let failed = critical.response.iter().filter(|it| it.check_id == SERF_HEALTH);
        (disowned, failed.map(|it| it.node.clone()).collect::<Vec<_>>())
    };
    let (disowned, nodes) = offload(Priority::Low, compare).await;
    let mut failed = Vec::new();
    for node in nodes.iter().take(NODES_MAX) {
        failed.push((node.to_string(), services(cluster, node.clone(), &options).await?));
    }
    Ok(Catalog { failed_omitted: nodes.len() - failed.len(), failed, disowned })
}

/// Returns the ids of a node's services, except the one that the leader registers for servers.
async fn services(
    cluster: &Cluster,
    node: Text,
    options: &ReadOptions,
) -> Result<Vec<String>, Error> {
    let found = cluster.read(CatalogNode { node }, options.clone()).await?.response;
    let services = found.iter().flat_map(|it| &it.services);
    Ok(services.filter(|it| it.id != "consul").map(|it| it.id.to_string()).collect())
}
