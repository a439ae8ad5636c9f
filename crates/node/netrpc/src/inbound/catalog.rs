//! The methods of `Catalog`, and the dumps of nodes for the web interface.

use std::collections::BTreeMap;
use std::sync::Arc;

use filter::Schema;
use filter::catalog::{has_node_meta, has_tag};
use model::{
    CatalogNode, CatalogNodes, CatalogService, CatalogServices, CheckSummary, Command, Error,
    Instance, MatchingServices, NodeSummaries, NodeSummary, Registration, ReverseLookup,
    ServiceTags, Text, parse_address,
};
use rpc::WithMeta;

use super::call::{Call, Reply, refuse_peer};
use super::selection::RowFilter;
use crate::HashicorpRelease;
use crate::codec::catalog::{
    DeregisterRequest, Node, NodeDump, NodeInfo, NodeRequest, NodeServiceList, NodeServices, Nodes,
    RegisterRequest, ServiceList, ServiceNode, ServiceNodes, ServiceRequest, Services,
    ServicesById,
};
use crate::codec::{DatacenterRequest, Empty, QueryOptions, encode, non_empty};

pub(super) async fn register(call: Call<'_>, request: RegisterRequest) -> Reply {
    refuse_peer(&request.peer)?;
    let options = request.options.clone();
    let mut registration = Registration::try_from(request)?;
    for check in &mut registration.checks {
        if check.node.is_empty() {
            check.node = registration.node.name.clone();
        }
        // Their agents leave this to the servers.
        if *check.kind() == model::CheckType::Unspecified {
            check.set_kind(model::CheckType::of_definition(check.definition()));
        }
    }
    if call.release == HashicorpRelease::Since1_0 {
        model::validate::registration(&registration).map_err(Error::Invalid)?;
    }
    call.write(Command::Register(Box::new(registration)), options).await?;
    Ok(encode(&Empty {}))
}

pub(super) async fn deregister(call: Call<'_>, request: DeregisterRequest) -> Reply {
    refuse_peer(&request.peer)?;
    let options = request.options.clone();
    call.write(Command::Deregister(request.into()), options).await?;
    Ok(encode(&Empty {}))
}

pub(super) async fn datacenters(call: Call<'_>, _: Empty) -> Reply {
    let names = call.cluster().datacenters().await?;
    Ok(encode(&names.unwrap_or_else(|| vec![call.config().datacenter.clone()])))
}

pub(super) async fn nodes(call: Call<'_>, request: DatacenterRequest) -> Reply {
    let DatacenterRequest { node_meta, source, peer, options } = request;
    refuse_peer(&peer)?;
    let mut selection = call.selection(filter::catalog::node, &options).await?;
    selection.extend(non_empty(node_meta).map(|wanted| has_node_meta(wanted, |node| node)));
    let WithMeta { response, meta } = call.read_selected(CatalogNodes, selection, &options).await?;
    let rows = call.sort(response, |node| &node.name, &source, &options).await;
    let datacenter = call.datacenter(&options.datacenter);
    call.respond(rows.len(), move || Nodes {
        nodes: rows.iter().map(|node| Node::new(node, &datacenter)).collect(),
        meta,
    })
    .await
}

pub(super) async fn services(call: Call<'_>, request: DatacenterRequest) -> Reply {
    let DatacenterRequest { node_meta, peer, options, .. } = request;
    refuse_peer(&peer)?;
    let (rows, meta) = if node_meta.is_empty() && options.filter.is_empty() {
        let WithMeta { response, meta } = call.read(CatalogServices, &options).await?;
        (response, meta)
    } else {
        let (expression, datacenter) =
            (options.filter.clone(), call.datacenter(&options.datacenter));
        let request = MatchingServices { expression, node_meta, datacenter };
        let WithMeta { response, mut meta } = call.read(request, &options).await?;
        let matched = response?;
        meta.is_filtered = matched.is_filtered;
        (ServiceTags::from(matched.rows), meta)
    };
    // A name with its tags is far smaller than a row.
    call.respond(rows.len() / 8, move || Services {
        services: rows.iter().cloned().collect(),
        meta,
    })
    .await
}

/// Returns the tag that the servers' read selects by, and the tests for the other criteria.
pub(super) async fn instance_selection(
    call: Call<'_>,
    request: &ServiceRequest,
    schema: Schema<Instance>,
) -> Result<(Option<Text>, RowFilter<Instance>), Error> {
    refuse_peer(&request.peer)?;
    refuse_peer(&request.sameness_group)?;
    if request.connect || request.ingress {
        return Err(Error::invalid("these servers have no service mesh"));
    }
    if request.service.is_empty() {
        return Err(Error::invalid("Must provide service name"));
    }
    let tags = match request {
        ServiceRequest { has_tags: false, .. } => &[],
        ServiceRequest { tag, .. } if !tag.is_empty() => std::slice::from_ref(tag),
        ServiceRequest { tags, .. } => &tags[..],
    };
    let mut selection = call.selection(schema, &request.options).await?;
    selection.extend(tags.iter().skip(1).map(|tag| has_tag(tag)));
    let node_meta = non_empty(request.node_meta.clone());
    selection.extend(node_meta.map(|wanted| has_node_meta(wanted, |row: &Instance| &row.node)));
    Ok((tags.first().cloned(), selection))
}

pub(super) async fn service(call: Call<'_>, request: ServiceRequest) -> Reply {
    let options = &request.options;
    let WithMeta { response, meta } = if request.address.is_empty() {
        let (tag, selection) =
            instance_selection(call, &request, filter::catalog::service_node).await?;
        let read = CatalogService { service: request.service.clone(), tag };
        call.read_selected(read, selection, options).await?
    } else {
        refuse_peer(&request.peer)?;
        Box::pin(by_address(call, &request.address, options)).await?
    };
    let rows = call.sort(response, |row| &row.node.name, &request.source, options).await;
    let datacenter = call.datacenter(&options.datacenter);
    call.respond(rows.len(), move || ServiceNodes {
        instances: rows.iter().map(|row| ServiceNode::new(row, &datacenter)).collect(),
        meta,
    })
    .await
}

/// Returns the services of one node that have this address. An agent asks for them after it has found no such node for a
/// PTR query, and uses the first.
async fn by_address(
    call: Call<'_>,
    address: &Text,
    options: &QueryOptions,
) -> Result<WithMeta<Vec<Arc<Instance>>>, Error> {
    let Some(ip) = parse_address(address) else {
        return Err(Error::Invalid(format!("ServiceAddress {address:?} is not an IP address")));
    };
    let WithMeta { response, meta } =
        call.read(ReverseLookup { first: ip, last: ip }, options).await?;
    let mut instances = Vec::new();
    let options = QueryOptions { index: 0, ..options.clone() };
    if let Some(owner) = response
        && let Some(found) = call.read(CatalogNode { node: owner.node }, &options).await?.response
    {
        let services = found.services.iter().filter(|it| parse_address(&it.address) == Some(ip));
        instances.extend(services.map(|service| instance(&found.node, service, Vec::new())));
    }
    Ok(WithMeta { response: instances, meta })
}

pub(super) fn instance(
    node: &Arc<model::Node>,
    service: &Arc<model::Service>,
    checks: Vec<Arc<model::Check>>,
) -> Arc<Instance> {
    let (node, service) = (Arc::clone(node), Arc::clone(service));
    Arc::new(Instance { node, service, checks, rendered: Default::default() })
}

async fn read_node(call: Call<'_>, request: NodeRequest) -> Result<NodeServiceList, Error> {
    let NodeRequest { node, peer, options } = request;
    refuse_peer(&peer)?;
    let selection = call.selection(filter::catalog::service, &options).await?;
    let WithMeta { response, meta } = call.read(CatalogNode { node }, &options).await?;
    let Some(model::NodeServices { node, services }) = response else {
        return Ok(NodeServiceList { found: ServiceList::default(), meta });
    };
    let services: Vec<_> = services.iter().map(|service| service.shown_on(&node)).collect();
    let found = ServiceList {
        node: Some(Node::new(&node, &call.datacenter(&options.datacenter))),
        services: non_empty(selection.apply(services).await?),
    };
    Ok(NodeServiceList { found, meta })
}

pub(super) async fn node_service_list(call: Call<'_>, request: NodeRequest) -> Reply {
    let list = read_node(call, request).await?;
    call.respond(list.found.services.as_ref().map_or(0, Vec::len), move || list).await
}

pub(super) async fn node_services(call: Call<'_>, request: NodeRequest) -> Reply {
    let NodeServiceList { found, meta } = read_node(call, request).await?;
    let services = found.services.unwrap_or_default();
    call.respond(services.len(), move || {
        let services = services.into_iter().map(|it| (it.id.clone(), it)).collect();
        NodeServices { found: found.node.map(|node| ServicesById { node, services }), meta }
    })
    .await
}

pub(super) async fn node_dump(call: Call<'_>, request: DatacenterRequest) -> Reply {
    refuse_peer(&request.peer)?;
    dump(call, NodeSummaries::All, &request.options).await
}

pub(super) async fn node_info(call: Call<'_>, request: NodeRequest) -> Reply {
    refuse_peer(&request.peer)?;
    dump(call, NodeSummaries::Node(request.node), &request.options).await
}

/// Reads nodes with their services and checks.
pub(super) async fn read_summaries(
    call: Call<'_>,
    request: NodeSummaries,
    options: &QueryOptions,
) -> Result<(Vec<NodeSummary>, usize, rpc::Meta), Error> {
    if !options.filter.is_empty() {
        return Err(Error::invalid("these servers don't filter the lists of the web interface"));
    }
    let WithMeta { response, mut meta } = call.read(request, options).await?;
    meta.is_filtered = response.is_filtered;
    let size = response.rows.iter().map(|it| 1 + it.services.len() + it.checks.len()).sum();
    Ok((response.rows, size, meta))
}

async fn dump(call: Call<'_>, request: NodeSummaries, options: &QueryOptions) -> Reply {
    let (rows, size, meta) = read_summaries(call, request, options).await?;
    let datacenter = call.datacenter(&options.datacenter);
    let info = move |NodeSummary { node, services, checks, omitted_services: _ }| NodeInfo {
        services: services.iter().map(|service| service.shown_on(&node)).collect(),
        checks: with_tags(checks, &services),
        node: Node::new(&node, &datacenter),
    };
    call.respond(size, move || NodeDump { nodes: rows.into_iter().map(info).collect(), meta }).await
}

/// Returns the checks of a node, each with the tags of its service.
fn with_tags(
    checks: Vec<CheckSummary>,
    services: &[Arc<model::Service>],
) -> Vec<Arc<model::Check>> {
    let tags = BTreeMap::from_iter(services.iter().map(|it| (it.id.to_lowercase(), &it.tags)));
    let add = |CheckSummary { mut check, .. }| {
        if let Some(Some(tags)) = tags.get(&check.service_id.to_lowercase()) {
            Arc::make_mut(&mut check).set_service_tags(tags);
        }
        check
    };
    checks.into_iter().map(add).collect()
}
