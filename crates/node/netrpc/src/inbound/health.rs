//! The methods of `Health`, and the dump of instances for the web interface.

use std::collections::BTreeMap;
use std::sync::Arc;

use filter::Predicate;
use model::{
    Check, CheckList, Error, HealthNode, HealthService, HealthState, Instance, MatchingChecks,
    NodeSummaries, NodeSummary, Text, TextMap, TypedRead,
};
use rpc::WithMeta;

use super::call::{Call, Reply, refuse_peer};
use super::catalog::{instance, instance_selection, read_summaries};
use crate::codec::catalog::{NodeRequest, ServiceDumpRequest, ServiceRequest};
use crate::codec::health::{CheckServiceNode, HealthChecks, Instances, StateRequest};
use crate::codec::{QueryOptions, Source};

pub(super) async fn service(call: Call<'_>, request: ServiceRequest) -> Reply {
    let (tag, mut selection) =
        instance_selection(call, &request, filter::catalog::instance).await?;
    // Agents that ask for it don't look at the checks themselves, not even for DNS.
    match request.health_filter {
        0 | 2 => {}
        1 => selection.extend([is_not_critical()]),
        other => return Err(Error::Invalid(format!("unknown HealthFilterType {other}"))),
    }
    let (passing_only, options) = (request.health_filter == 2, &request.options);
    let read = HealthService { service: request.service.clone(), tag, passing_only };
    let WithMeta { response, meta } = call.read_selected(read, selection, options).await?;
    let rows = call.sort(response, |row| &row.node.name, &request.source, options).await;
    let datacenter = call.datacenter(&options.datacenter);
    call.respond(rows.len(), move || Instances { instances: shown(&rows, &datacenter), meta }).await
}

fn is_not_critical() -> Predicate<Instance> {
    Box::new(|row, _| !row.checks.iter().any(|it| it.is_critical()))
}

pub(super) fn shown(rows: &[Arc<Instance>], datacenter: &Text) -> Vec<CheckServiceNode> {
    rows.iter().map(|row| CheckServiceNode::new(row, datacenter)).collect()
}

pub(super) async fn node_checks(call: Call<'_>, request: NodeRequest) -> Reply {
    refuse_peer(&request.peer)?;
    read(call, HealthNode { node: request.node }, &Source::default(), &request.options).await
}

pub(super) async fn service_checks(call: Call<'_>, request: ServiceRequest) -> Reply {
    refuse_peer(&request.peer)?;
    if request.has_tags {
        return Err(Error::invalid("Tag filtering is not supported"));
    }
    let list = CheckList::Service(model::HealthChecks { service: request.service });
    read_by_node_meta(call, list, request.node_meta, &request.source, &request.options).await
}

pub(super) async fn checks_in_state(call: Call<'_>, request: StateRequest) -> Reply {
    refuse_peer(&request.peer)?;
    let list = CheckList::State(HealthState { state: request.state });
    read_by_node_meta(call, list, request.node_meta, &request.source, &request.options).await
}

async fn read_by_node_meta(
    call: Call<'_>,
    list: CheckList,
    node_meta: TextMap,
    source: &Source,
    options: &QueryOptions,
) -> Reply {
    match list {
        list if !node_meta.is_empty() => {
            read(call, MatchingChecks { list, node_meta }, source, options).await
        }
        CheckList::Service(request) => read(call, request, source, options).await,
        CheckList::State(request) => read(call, request, source, options).await,
    }
}

async fn read(
    call: Call<'_>,
    request: impl TypedRead<Response = Vec<Arc<Check>>>,
    source: &Source,
    options: &QueryOptions,
) -> Reply {
    let selection = call.selection(filter::catalog::check, options).await?;
    let WithMeta { response, meta } = call.read_selected(request, selection, options).await?;
    let checks = call.sort(response, |check| &check.node, source, options).await;
    call.respond(checks.len(), move || HealthChecks { checks, meta }).await
}

pub(super) async fn service_dump(call: Call<'_>, request: ServiceDumpRequest) -> Reply {
    refuse_peer(&request.peer)?;
    if request.has_kind && !request.kind.is_empty() {
        return Err(Error::invalid("these servers have no service mesh"));
    }
    let (rows, size, meta) = read_summaries(call, NodeSummaries::All, &request.options).await?;
    let datacenter = call.datacenter(&request.options.datacenter);
    call.respond(size, move || {
        let rows = Vec::from_iter(rows.iter().flat_map(instances_of));
        Instances { instances: shown(&rows, &datacenter), meta }
    })
    .await
}

fn instances_of(row: &NodeSummary) -> impl Iterator<Item = Arc<Instance>> {
    let mut by_service = BTreeMap::<Text, Vec<_>>::new();
    for check in row.checks.iter().map(|it| &it.check) {
        by_service.entry(check.service_id.to_lowercase()).or_default().push(Arc::clone(check));
    }
    row.services.iter().map(move |service| {
        let ids = [Text::default(), service.id.to_lowercase()];
        let checks = ids.iter().filter_map(|id| by_service.get(id)).flatten();
        instance(&row.node, service, checks.cloned().collect())
    })
}
