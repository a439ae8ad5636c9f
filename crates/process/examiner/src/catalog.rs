//! Finds what the catalog has without an agent, and what it lacks of this one, as far as the caller's token may read them.

use std::collections::BTreeMap;

use agent::{AclResolver, Agent};
use doctor::facts::{Catalog, CheckNames, UnattendedChecks};
use model::{CatalogNode, CatalogNodes, Error, HealthState, SERF_HEALTH, Text};
use rpc::{Cluster, OperateOptions, ReadOptions};
use scheduler::{Priority, offload};

/// The most failed nodes whose services are read.
const NODES_MAX: usize = 20;

/// The most different errors of rejected registrations.
const ERRORS_MAX: usize = 10;

pub(super) async fn collect(
    cluster: &Cluster,
    agent: &Agent,
    token: Text,
) -> Result<Catalog, Error> {
    let options = ReadOptions { token, ..ReadOptions::default() };
    let mut disowned = services(cluster, agent.node().as_bytes().into(), &options).await?;
    let critical = cluster.read(HealthState { state: "critical".into() }, options.clone()).await?;
    let all = cluster.read(CatalogNodes, options.clone()).await?;
    let rejected = rejected(cluster, agent, &options.token).await?;
    let agent = agent.clone();
    let compare = move || {
        let own = agent.local().services();
        disowned.retain(|id| !own.contains_key(id.as_bytes()));
        let failed = critical.response.iter().filter(|check| check.check_id == SERF_HEALTH);
        let names = all.response.iter().map(|node| node.name.to_string());
        let without_agent: Vec<_> =
            names.filter(|name| agent.membership().member(name).is_none()).collect();
        (disowned, failed.map(|check| check.node.clone()).collect::<Vec<_>>(), without_agent)
    };
    let (disowned, nodes, without_agent) = offload(Priority::Low, compare).await;
    let mut failed = Vec::new();
    for node in nodes.iter().take(NODES_MAX) {
        failed.push((node.to_string(), services(cluster, node.clone(), &options).await?));
    }
    let unattended = if without_agent.is_empty() {
        None
    } else {
        Some(unattended(cluster, options.token).await.map_err(|error| error.to_string()))
    };
    Ok(Catalog {
        failed_omitted: nodes.len() - failed.len(),
        failed,
        disowned,
        rejected,
        without_agent,
        unattended,
    })
}

async fn unattended(cluster: &Cluster, token: Text) -> Result<UnattendedChecks, Error> {
    let options = OperateOptions { token, ..OperateOptions::default() };
    let found = cluster.operate(model::operation::UnattendedChecks, options).await?;
    let names = |model::external::CheckNames { first, total }| CheckNames {
        first: first.iter().map(|(node, id)| format!("{id} on {node}")).collect(),
        total,
    };
    Ok(UnattendedChecks {
        without_runner: names(found.without_runner),
        unsupported: names(found.unsupported),
    })
}

async fn rejected(
    cluster: &Cluster,
    agent: &Agent,
    token: &Text,
) -> Result<BTreeMap<String, Vec<String>>, Error> {
    // The agent's own resolver may permit everything although the servers protect services.
    let resolver = AclResolver::enforced(Default::default(), cluster.clone());
    let local = agent.local().authorized_as(resolver.resolve(token).await?);
    let mut by_error: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for rejection in offload(Priority::Low, move || local.rejections()).await {
        by_error.entry(rejection.error.kind().to_string()).or_default().push(rejection.subject);
    }
    Ok(by_error.into_iter().take(ERRORS_MAX).collect())
}

/// Returns the ids of a node's services, except those that the leader registers for servers.
async fn services(
    cluster: &Cluster,
    node: Text,
    options: &ReadOptions,
) -> Result<Vec<String>, Error> {
    let found = cluster.read(CatalogNode { node }, options.clone()).await?.response;
    let services = found.iter().flat_map(|node| &node.services);
    Ok(services
        .filter(|service| service.id != "consul" && service.id != model::backup::SERVICE)
        .map(|service| service.id.to_string())
        .collect())
}
