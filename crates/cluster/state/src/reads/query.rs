//! Reads and executions of prepared queries.
//!
//! There are no blocking queries for executions, so watching whole tables is enough.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::sync::Arc;

use filter::criteria::QueryTags;
use model::{
    Error, ExecuteOptions, ExplainedQuery, PreparedQuery, QueryExecute, QueryExecuteRemote,
    QueryExplain, QueryGet, QueryInstances, QueryList, QueryResult, QueryService, ResultDetail,
    Row, ServiceEndpoints, THIS_AGENT, THIS_CLIENT, Text,
};

use crate::budget::RowBudget;
use crate::changes::ChangeKind;
use crate::reads::selection::{EndpointFilter, Selection, select_endpoints};
use crate::tables::Table;
use crate::tables::catalog::{Catalog, HealthyInstance, Label, eq_lowercase};
use crate::view::{IndexedResponse, Read, ReadContext, View};

/// The number of leading results among which the reference node's instance is moved to the front, as in Consul 0.7.1.
///
/// If coordinates are known, the node is nearest to itself anyway. Otherwise its position is random.
const NEAR_NODE_MAX: usize = 10;

/// The tables that the result of an execution depends on.
const TABLES: [Table; 5] =
    [Table::Queries, Table::Nodes, Table::Services, Table::Checks, Table::Coordinates];

impl Read for QueryGet {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let query = view.state().queries.get(self.id).cloned();
        let modified = query.as_ref().map(|query| query.modify_index);
        let row = (ChangeKind::Query, &self.id.as_bytes()[..]);
        let found =
            IndexedResponse::for_row(view, cx.watch, row, Table::Queries, (query, modified));
        found.map(|query| query.ok_or_else(|| Error::NotFound("Query not found".to_owned())))
    }
}

impl Read for QueryList {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let queries = cx.budget.take(view.state().queries.iter()).cloned().collect();
        IndexedResponse::for_tables(view, cx.watch, &[Table::Queries], queries)
    }
}

impl Read for QueryExplain {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let resolved = view.state().queries.resolve(&self.query, cx.budget);
        let explained = resolved.map(|resolved| {
            let mut query = Arc::clone(resolved.query);
            if let std::borrow::Cow::Owned(service) = resolved.service {
                query = Arc::new(PreparedQuery { service, ..PreparedQuery::clone(&query) });
            }
            ExplainedQuery(query)
        });
        IndexedResponse::for_tables(view, cx.watch, &[Table::Queries], explained)
    }
}

impl Read for QueryExecute {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let executed = view.state().queries.resolve(&self.query, cx.budget).map(|resolved| {
            let service = &*resolved.service;
            let near = match &self.options.source.near {
                near if near.is_empty() => &service.near,
                near => near,
            };
            let dns_ttl = resolved.query.dns_ttl.clone();
            execute(view, service, dns_ttl, near, &self.options, &cx)
        });
        let executed = match (executed, self.options.detail) {
            (Err(Error::NotFound(_)), ResultDetail::Endpoints { reports_miss: true, .. }) => {
                Ok(miss(view, self, &cx))
            }
            (executed, _) => executed,
        };
        IndexedResponse::for_tables(view, cx.watch, &TABLES, executed)
    }
}

impl Read for QueryExecuteRemote {
    fn execute(&self, view: &View, cx: ReadContext<'_>) -> IndexedResponse<Self::Response> {
        let near = Text::default();
        let dns_ttl = self.dns_ttl.clone();
        let executed = execute(view, &self.service, dns_ttl, &near, &self.options, &cx);
        IndexedResponse::for_tables(view, cx.watch, &TABLES, Ok(executed))
    }
}

impl View {
    /// Returns the token with which a query is executed instead of the caller's; `None` if it has none or doesn't exist.
    pub fn query_token(&self, query: &Text) -> Option<&Text> {
        let query = self.state().queries.find(query)?;
        Some(&query.token).filter(|token| !token.is_empty())
    }
}

/// Returns the result for DNS of a query that doesn't exist.
fn miss(view: &View, request: &QueryExecute, cx: &ReadContext<'_>) -> QueryResult {
    let mut longer = cx.budget.take(view.state().queries.below(&request.query));
    let has_names_below = Some(longer.any(|query| query.is_visible(cx.permissions)));
    let endpoints = ServiceEndpoints { has_names_below, ..ServiceEndpoints::default() };
    QueryResult {
        service: Text::default(),
        dns_ttl: Text::default(),
        datacenter: request.options.datacenter.clone(),
        failovers: 0,
        instances: QueryInstances::Endpoints(endpoints),
    }
}

/// Executes a query. The instances are sorted by distance from `near` if coordinates are known, and random otherwise.
fn execute(
    view: &View,
    service: &QueryService,
    dns_ttl: Text,
    near: &Text,
    options: &ExecuteOptions,
    cx: &ReadContext<'_>,
) -> QueryResult {
    let catalog = &view.state().catalog;
    let wanted = Criteria::new(service, cx.budget);
    let matches = |it: &HealthyInstance| {
        wanted.matches(catalog, it) && it.instance.is_visible(cx.permissions)
    };
    let selection = Selection::new(catalog, &service.service, &matches, options.seed, cx.budget);
    let ignored = &service.details().ignore_check_ids;
    let name = service.service.to_lowercase();
    let healthy = if ignored.is_empty() {
        let limit = if near.is_empty() { limit(options) } else { usize::MAX };
        cx.budget.take(wanted.tags.required()).find_map(|tag| {
            catalog.healthy_instances_with(&name, Label::tag(tag), limit, cx.budget)
        })
    } else {
        Some(catalog.healthy_instances_ignoring(&name, ignored, cx.budget))
    };
    let selection = healthy.as_ref().map_or(selection, |healthy| selection.among(healthy));
    let no_node = Text::default();
    let near = match near {
        near if *near == THIS_AGENT => &options.source.node,
        near if *near == THIS_CLIENT => {
            let node = options.source.client.and_then(|ip| catalog.nodes_at(ip).next());
            node.map_or(&no_node, |node| &node.name)
        }
        near => near,
    };
    // Coordinates of other datacenters are unknown here, and a local node with the same name is a different one.
    let found = if near.is_empty() || !options.is_local() {
        match endpoint_filter(options) {
            Some(filter) => take_instances(catalog, selection.for_records(filter), options),
            None => take_instances(catalog, selection.shuffled(), options),
        }
    } else {
        let near = near.to_lowercase();
        let mut matching = sort_by_distance(view, &near, selection.shuffled());
        let mut front: Vec<_> = matching.by_ref().take(NEAR_NODE_MAX).collect();
        let is_on_near_node = |it: &&HealthyInstance| eq_lowercase(&it.instance.node.name, &near);
        if let Some(at) = front.iter().position(is_on_near_node) {
            front[..=at].rotate_right(1);
        }
        take_instances(catalog, front.into_iter().chain(matching), options)
    };
    QueryResult {
        service: service.service.clone(),
        dns_ttl,
        datacenter: options.datacenter.clone(),
        failovers: 0,
        instances: found,
    }
}

/// Returns the first instances up to the limit, with the requested detail.
fn take_instances<'a>(
    catalog: &'a Catalog,
    candidates: impl Iterator<Item = &'a HealthyInstance>,
    options: &ExecuteOptions,
) -> QueryInstances {
    let limit = limit(options);
    match endpoint_filter(options) {
        Some(filter) => {
            QueryInstances::Endpoints(select_endpoints(catalog, candidates, filter, limit))
        }
        None => {
            QueryInstances::Full(candidates.take(limit).map(|it| catalog.instance_of(it)).collect())
        }
    }
}

/// Returns the most instances that an execution returns.
fn limit(options: &ExecuteOptions) -> usize {
    match options.limit {
        0 => usize::MAX,
        limit => limit,
    }
}

/// Returns the filter for a DNS query; `None` if whole instances are requested.
fn endpoint_filter(options: &ExecuteOptions) -> Option<EndpointFilter> {
    match options.detail {
        ResultDetail::Full => None,
        ResultDetail::Endpoints { record_type, translate_wan, reports_miss: _ } => {
            Some(EndpointFilter { record_type, prefer_wan: translate_wan && !options.is_local() })
        }
    }
}

/// Sorts instances by distance from a node. Without a coordinate of that node, the order is unchanged.
fn sort_by_distance<'a>(
    view: &'a View,
    near_lower: &Text,
    candidates: impl Iterator<Item = &'a HealthyInstance> + 'a,
) -> Box<dyn Iterator<Item = &'a HealthyInstance> + 'a> {
    let coordinates = &view.state().coordinates;
    let Some(from) = coordinates.get(near_lower) else {
        return Box::new(candidates);
    };
    let measured = candidates.enumerate().map(|(position, candidate)| {
        let to = coordinates.get(&candidate.instance.node.name.to_lowercase());
        Reverse(ByDistance {
            // Nodes without a coordinate come last.
            distance: to.map_or(f64::INFINITY, |to| from.coord.distance_to(&to.coord)),
            position,
            candidate,
        })
    });
    // Usually only a few instances are needed, and a heap sorts only those that are taken from it.
    let mut heap: BinaryHeap<_> = measured.collect::<Vec<_>>().into();
    Box::new(std::iter::from_fn(move || {
        let Reverse(nearest) = heap.pop()?;
        Some(nearest.candidate)
    }))
}

/// An instance that is ordered by distance, then by its original position.
struct ByDistance<'a> {
    distance: f64,
    position: usize,
    candidate: &'a HealthyInstance,
}

impl Ord for ByDistance<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_distance = self.distance.total_cmp(&other.distance);
        by_distance.then(self.position.cmp(&other.position))
    }
}

impl PartialOrd for ByDistance<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByDistance<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByDistance<'_> {}

/// The selection criteria of a query.
struct Criteria<'a> {
    service: &'a QueryService,
    tags: QueryTags,
}

impl<'a> Criteria<'a> {
    fn new(service: &'a QueryService, budget: &RowBudget) -> Self {
        Self { service, tags: budget.take(service.tags.iter().flatten()).collect() }
    }

    fn matches(&self, catalog: &Catalog, candidate: &HealthyInstance) -> bool {
        if self.service.only_passing && !candidate.is_passing {
            return false;
        }
        let meta = &self.service.node_meta;
        self.tags.select(&candidate.instance.service)
            && (self.service.details.as_ref()).is_none_or(|details| {
                model::node_meta::has_all(&candidate.instance.service.meta, &details.service_meta)
            })
            && (meta.is_empty() || {
                let node = catalog.node_of(candidate);
                (meta.iter()).all(|(name, value)| node.meta.get(name) == Some(value))
            })
    }
}
