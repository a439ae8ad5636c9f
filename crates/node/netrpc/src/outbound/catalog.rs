//! Reads of nodes, services, checks and coordinates. What their servers can't select is selected here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{
    AddressLookup, AddressOwner, CatalogService, Check, CheckList, Error, HealthService, Instance,
    MatchedServices, MatchingServices, Node, NodeServices, ReadResponse, ReverseLookup,
    ServiceLookup, Summary, Text, TextMap, node_meta, parse_address,
};
use rpc::{CallError, WithMeta};

use super::errors;
use super::server::{Read, ReadResult, Reading};
use crate::codec::catalog::{self, NodeRequest, Nodes, ServiceNodes, ServiceRequest, Services};
use crate::codec::coordinate::Coordinates;
use crate::codec::health::{CheckServiceNode, HealthChecks, Instances, StateRequest};
use crate::codec::{DatacenterRequest, QueryOptions};

pub(super) fn instances(rows: Vec<CheckServiceNode>) -> Vec<Arc<Instance>> {
    rows.into_iter().map(|row| Arc::new(row.into())).collect()
}

pub(super) fn is_passing(instance: &Instance) -> bool {
    instance.checks.iter().all(|check| check.is_passing())
}

fn service_request(service: Text, tag: Option<Text>, options: QueryOptions) -> ServiceRequest {
    ServiceRequest {
        service,
        has_tags: tag.is_some(),
        tags: tag.iter().cloned().collect(),
        tag: tag.unwrap_or_default(),
        options,
        ..ServiceRequest::default()
    }
}

pub(super) fn nodes<'a>(
    read: &'a Read<'_>,
    wrap: impl FnOnce(Vec<Arc<Node>>) -> ReadResponse + Send + 'static,
) -> Reading<'a> {
    read.call(
        "Catalog.ListNodes",
        |options| options,
        |it: Nodes| {
            (wrap(it.nodes.into_iter().map(|node| Arc::new(node.into())).collect()), it.meta)
        },
    )
}

pub(super) fn node<'a>(
    read: &'a Read<'_>,
    node: Text,
    wrap: fn(Option<NodeServices>) -> ReadResponse,
) -> Reading<'a> {
    let request = |options| NodeRequest { node, options, ..NodeRequest::default() };
    read.call("Catalog.NodeServices", request, move |it: catalog::NodeServices| {
        let found = it.found.map(|found| {
            let node: Arc<Node> = Arc::new(found.node.into());
            let mut services = Vec::from_iter(found.services.into_values());
            // Their servers store the tags that ours derive, and anti-entropy compares rows without them.
            for service in services.iter_mut().filter(|_| node.adds_family_tags()) {
                Arc::make_mut(service).remove_family_tags();
            }
            NodeServices { node, services }
        });
        (wrap(found), it.meta)
    })
}

pub(super) fn services<'a>(read: &'a Read<'_>) -> Reading<'a> {
    read.call(
        "Catalog.ListServices",
        |options| options,
        |it: Services| (ReadResponse::CatalogServices(sorted_tags(it.services).collect()), it.meta),
    )
}

/// Their order changes from call to call.
fn sorted_tags(services: BTreeMap<Text, Vec<Text>>) -> impl Iterator<Item = (Text, Vec<Text>)> {
    services.into_iter().map(|(name, mut tags)| {
        tags.sort();
        (name, tags)
    })
}

pub(super) fn matching_services<'a>(read: &'a Read<'_>, request: MatchingServices) -> Reading<'a> {
    if !request.expression.is_empty() {
        // Servers before 1.14 ignore the expression of this list.
        return read.call(
            "Internal.ServiceDump",
            |options| options,
            move |it: Instances| {
                let found = match_services(&request, &instances(it.instances));
                (ReadResponse::MatchingServices(found), it.meta)
            },
        );
    }
    let node_meta = request.node_meta;
    let request = |options| DatacenterRequest { node_meta, options, ..Default::default() };
    read.call("Catalog.ListServices", request, |it: Services| {
        (ReadResponse::MatchingServices(Ok(summary(sorted_tags(it.services).collect()))), it.meta)
    })
}

fn summary<T>(rows: Vec<T>) -> Summary<T> {
    Summary { total: rows.len(), rows, is_filtered: false }
}

fn match_services(request: &MatchingServices, instances: &[Arc<Instance>]) -> MatchedServices {
    let invalid = |error: filter::Error| Error::invalid(error.to_string());
    let predicate =
        filter::compile(&request.expression, filter::catalog::service_node, &request.datacenter);
    let (predicate, budget) = (predicate.map_err(invalid)?, filter::Budget::background());
    let mut services: BTreeMap<Text, BTreeSet<Text>> = BTreeMap::new();
    for row in instances.iter().filter(|it| node_meta::has_all(&it.node.meta, &request.node_meta)) {
        if budget.evaluate(&predicate, row).map_err(invalid)? {
            let tags = row.service.tags.iter().flatten().cloned();
            services.entry(row.service.name.clone()).or_default().extend(tags);
        }
    }
    Ok(summary(services.into_iter().map(|(name, tags)| (name, Vec::from_iter(tags))).collect()))
}

pub(super) fn service<'a>(read: &'a Read<'_>, request: CatalogService) -> Reading<'a> {
    let request = |options| service_request(request.service, request.tag, options);
    read.call("Catalog.ServiceNodes", request, |it: ServiceNodes| {
        let rows = it.instances.into_iter().map(|row| Arc::new(row.into()));
        (ReadResponse::CatalogService(rows.collect()), it.meta)
    })
}

pub(super) fn health<'a>(read: &'a Read<'_>, request: HealthService) -> Reading<'a> {
    let HealthService { service, tag, passing_only } = request;
    let request = |options| service_request(service, tag, options);
    read.call("Health.ServiceNodes", request, move |it: Instances| {
        let mut rows = instances(it.instances);
        rows.retain(|row| !passing_only || is_passing(row));
        (ReadResponse::HealthService(rows), it.meta)
    })
}

pub(super) fn endpoints<'a>(read: &'a Read<'_>, lookup: ServiceLookup) -> Reading<'a> {
    let (service, tag) = (lookup.service.clone(), lookup.tag.clone());
    let request = |options| service_request(service, tag, options);
    read.call("Health.ServiceNodes", request, move |it: Instances| {
        (ReadResponse::ServiceLookup(lookup.among(&instances(it.instances))), it.meta)
    })
}

pub(super) fn node_checks<'a>(read: &'a Read<'_>, node: Text) -> Reading<'a> {
    let request = |options| NodeRequest { node, options, ..NodeRequest::default() };
    read.call("Health.NodeChecks", request, |it: HealthChecks| {
        (ReadResponse::HealthNode(it.checks), it.meta)
    })
}

pub(super) fn checks<'a>(
    read: &'a Read<'_>,
    list: CheckList,
    node_meta: Option<TextMap>,
    wrap: fn(Vec<Arc<Check>>) -> ReadResponse,
) -> Reading<'a> {
    let node_meta = node_meta.unwrap_or_default();
    let convert = move |it: HealthChecks| (wrap(it.checks), it.meta);
    match list {
        CheckList::Service(it) => {
            let request = |options| ServiceRequest {
                node_meta,
                ..service_request(it.service, None, options)
            };
            read.call("Health.ServiceChecks", request, convert)
        }
        CheckList::State(it) => {
            let request = |options| StateRequest {
                state: it.state,
                node_meta,
                options,
                ..Default::default()
            };
            read.call("Health.ChecksInState", request, convert)
        }
    }
}

pub(super) fn address<'a>(read: &'a Read<'_>, lookup: AddressLookup) -> Reading<'a> {
    nodes(read, move |nodes| {
        let is_wanted = |node: &Arc<Node>| parse_address(&node.address) == Some(lookup.address);
        ReadResponse::AddressLookup(nodes.into_iter().find(is_wanted))
    })
}

/// Finds a node in the range, or else a service at its only address.
pub(super) async fn reverse(read: &Read<'_>, lookup: ReverseLookup) -> ReadResult {
    let ReverseLookup { first, last } = lookup;
    let among_nodes = nodes(read, move |nodes| {
        let is_wanted = |node: &&Arc<Node>| {
            parse_address(&node.address).is_some_and(|it| (first..=last).contains(&it))
        };
        let owner = |node: &Arc<Node>| AddressOwner { node: node.name.clone(), service: "".into() };
        ReadResponse::ReverseLookup(nodes.iter().find(is_wanted).map(owner))
    });
    let found = among_nodes.await?;
    if first != last || matches!(found.response, ReadResponse::ReverseLookup(Some(_))) {
        return Ok(found);
    }
    let address = first.to_string().into();
    let request = |options| ServiceRequest { address, options, ..ServiceRequest::default() };
    let among_services = read.call("Catalog.ServiceNodes", request, |it: ServiceNodes| {
        let owner = it.instances.into_iter().next().map(Instance::from).map(|row| AddressOwner {
            node: row.node.name.clone(),
            service: row.service.name.clone(),
        });
        (ReadResponse::ReverseLookup(owner), it.meta)
    });
    among_services.await.or_else(|error| unless_refused(error, found))
}

/// Servers before 1.1 can't search for the address of a service, and ask for its name.
fn unless_refused(error: CallError, fallback: WithMeta<ReadResponse>) -> ReadResult {
    if matches!(errors::kind(&error), Some(Error::Invalid(_))) { Ok(fallback) } else { Err(error) }
}

/// Reads the coordinates of these nodes, or of all.
pub(super) fn coordinates<'a>(read: &'a Read<'_>, nodes: Option<Vec<Text>>) -> Reading<'a> {
    read.call(
        "Coordinate.ListNodes",
        |options| options,
        |mut it: Coordinates| {
            let Some(nodes) = nodes else {
                return (ReadResponse::CoordinateNodes(it.coordinates), it.meta);
            };
            let wanted: BTreeSet<_> = nodes.iter().map(Text::to_lowercase).collect();
            it.coordinates.retain(|row| wanted.contains(&row.node.to_lowercase()));
            (ReadResponse::CoordinateLookup(it.coordinates), it.meta)
        },
    )
}
