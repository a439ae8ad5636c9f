//! Reads what watches and clients have cost during the current recording.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use agent::AclResolver;
use doctor::facts::{Consumer, Traffic};
use model::{Access, Resource, Text};
use rpc::Cluster;
use scheduler::profile::{self, Cost, Origin};
use scheduler::{Priority, offload};

use super::timeout::bounded;

/// The number of watches, and of clients, that are reported.
const TOP: usize = 3;

/// Returns what the name of a watch refers to. Other names, such as ids of tokens and sessions, are never shown.
fn resource(kind: &str) -> Option<Resource> {
    match kind {
        "/v1/kv/" | "KvGet" | "KvList" | "KvKeys" | "KvListPage" => Some(Resource::Key),
        "/v1/health/service/"
        | "/v1/health/checks/"
        | "/v1/catalog/service/"
        | "HealthService"
        | "HealthChecks"
        | "CatalogService" => Some(Resource::Service),
        "/v1/health/node/"
        | "/v1/catalog/node/"
        | "/v1/catalog/node-services/"
        | "HealthNode"
        | "CatalogNode" => Some(Resource::Node),
        _ => None,
    }
}

/// Returns `None` without a recording. Watches have only the names that the token may read.
pub(super) async fn collect(cluster: &Cluster, token: &Text) -> Option<Traffic> {
    let (duration, costs) = profile::costs()?;
    // The agent's own resolver may permit everything although the servers protect keys.
    let resolver = AclResolver::enforced(Default::default(), cluster.clone());
    let authorization = bounded(resolver.resolve(token)).await.ok();
    let describe = move |origin: &Origin| {
        let (kind, name) = origin.watch.as_ref()?;
        let is_readable = (authorization.as_ref().zip(resource(kind))).is_some_and(
            |(authorization, resource)| authorization.allows(resource, name, Access::Read),
        );
        Some(match String::from_utf8_lossy(name) {
            name if is_readable && !name.is_empty() => format!("{kind} {name:?}"),
            _ => (*kind).to_owned(),
        })
    };
    let summarize = move || Traffic {
        duration,
        watches: top(&costs, &describe),
        clients: top(&costs, &|origin| {
            Some(origin.client.clone()).filter(|client| !client.is_empty())
        }),
        omitted: costs
            .iter()
            .filter(|cost| cost.origin.client.is_empty())
            .map(|cost| cost.requests)
            .sum(),
    };
    Some(offload(Priority::Low, summarize).await)
}

/// Groups the costs by name, and returns the groups with the most CPU time.
fn top(costs: &[Cost], name: &dyn Fn(&Origin) -> Option<String>) -> Vec<Consumer> {
    let mut groups: BTreeMap<String, Vec<&Cost>> = BTreeMap::new();
    for (name, cost) in costs.iter().filter_map(|cost| Some((name(&cost.origin)?, cost))) {
        groups.entry(name).or_default().push(cost);
    }
    let consumers = groups.into_iter().map(|(name, costs)| Consumer {
        name,
        clients: costs.iter().map(|cost| cost.origin.client.clone()).collect(),
        requests: costs.iter().map(|cost| cost.requests).sum(),
        cpu: costs.iter().map(|cost| cost.cpu).sum::<Duration>(),
    });
    let mut consumers: Vec<_> = consumers.collect();
    consumers.sort_by_key(|consumer| Reverse(consumer.cpu));
    consumers.truncate(TOP);
    consumers
}
