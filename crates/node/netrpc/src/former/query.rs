//! Prepared queries: the methods of `PreparedQuery`.

use std::sync::Arc;

use model::{Error, PreparedQuery, QueryDetails, QueryService, QueryTemplate, Text, TextMap, Uuid};
use rpc::Meta;

use super::health::CheckServiceNode;
use super::{QueryOptions, Source, WriteRequest, non_empty};

records! {
    /// The definition of a query.
    Query {
        id: Uuid = "ID",
        name: Text = "Name",
        session: Uuid = "Session",
        token: Text = "Token",
        template: Template = "Template",
        service: ServiceQuery = "Service",
        dns: Dns = "DNS",
        create_index: u64 = "CreateIndex",
        modify_index: u64 = "ModifyIndex",
    }

    /// The settings that make it a template.
    Template {
        kind: Text = "Type",
        regexp: Text = "Regexp",
        remove_empty_tags: bool = "RemoveEmptyTags",
    }

    /// The service that it looks up.
    ServiceQuery {
        service: Text = "Service",
        failover: Failover = "Failover",
        only_passing: bool = "OnlyPassing",
        ignore_check_ids: Option<Vec<Text>> = "IgnoreCheckIDs",
        near: Text = "Near",
        tags: Option<Vec<Text>> = "Tags",
        node_meta: Option<TextMap> = "NodeMeta",
        service_meta: Option<TextMap> = "ServiceMeta",
        connect: bool = "Connect",
        peer: Text = "Peer",
        sameness_group: Text = "SamenessGroup",
    }

    /// Where it looks if it finds no instance.
    Failover {
        nearest_n: i64 = "NearestN",
        datacenters: Option<Vec<Text>> = "Datacenters",
        targets: Option<Vec<Target>> = "Targets",
    }

    /// One such place. A peer has no datacenter.
    Target {
        datacenter: Text = "Datacenter",
    }

    /// Its settings for DNS.
    Dns {
        ttl: Text = "TTL",
    }

    /// The request of `PreparedQuery.Apply`, whose response is the id.
    QueryRequest {
        verb: Text = "Op",
        query: Query = "Query",
        ..options: WriteRequest,
    }

    /// The request of `PreparedQuery.Get`.
    QueryIdRequest {
        id: Uuid = "QueryID",
        ..options: QueryOptions,
    }

    /// The response of `PreparedQuery.Get` and `PreparedQuery.List`.
    Queries {
        queries: Vec<Arc<PreparedQuery>> = "Queries",
        ..meta: Meta,
    }

    /// The request of `PreparedQuery.Execute` and `PreparedQuery.Explain`.
    ExecuteRequest {
        query: Text = "QueryIDOrName",
        limit: usize = "Limit",
        connect: bool = "Connect",
        source: Source = "Source",
        agent: Source = "Agent",
        ..options: QueryOptions,
    }

    /// The request of `PreparedQuery.ExecuteRemote`.
    ExecuteRemoteRequest {
        query: Query = "Query",
        limit: usize = "Limit",
        connect: bool = "Connect",
        ..options: QueryOptions,
    }

    /// The response to an execution.
    ExecuteResponse {
        service: Text = "Service",
        instances: Vec<CheckServiceNode> = "Nodes",
        dns: Dns = "DNS",
        datacenter: Text = "Datacenter",
        failovers: u64 = "Failovers",
        ..meta: Meta,
    }

    /// The response of `PreparedQuery.Explain`.
    ExplainResponse {
        query: Arc<PreparedQuery> = "Query",
        ..meta: Meta,
    }
}

converted! {
    PreparedQuery => Query,
}

impl From<&PreparedQuery> for Query {
    fn from(query: &PreparedQuery) -> Self {
        let PreparedQuery { template, service, .. } = query.clone();
        let QueryDetails { service_meta, ignore_check_ids, targets, remove_empty_tags } =
            service.details().clone();
        let targets = non_empty(targets.into_iter().map(|it| Target { datacenter: it }).collect());
        let QueryService { nearest_n, datacenters, .. } = service;
        Self {
            id: query.id,
            name: query.name.clone(),
            session: query.session.unwrap_or_default(),
            token: query.token.clone(),
            template: Template { kind: template.kind, regexp: template.regexp, remove_empty_tags },
            service: ServiceQuery {
                service: service.service,
                failover: Failover { nearest_n, datacenters, targets },
                only_passing: service.only_passing,
                ignore_check_ids: non_empty(ignore_check_ids),
                near: service.near,
                tags: service.tags,
                node_meta: non_empty(service.node_meta),
                service_meta: non_empty(service_meta),
                ..ServiceQuery::default()
            },
            dns: Dns { ttl: query.dns_ttl.clone() },
            create_index: query.create_index,
            modify_index: query.modify_index,
        }
    }
}

impl From<Query> for PreparedQuery {
    fn from(query: Query) -> Self {
        let Query { template, service, .. } = query;
        let targets = service.failover.targets.into_iter().flatten();
        let details = QueryDetails {
            service_meta: service.service_meta.unwrap_or_default(),
            ignore_check_ids: service.ignore_check_ids.unwrap_or_default(),
            targets: targets.filter_map(|it| non_empty(it.datacenter)).collect(),
            remove_empty_tags: template.remove_empty_tags,
        };
        Self {
            id: query.id,
            name: query.name,
            session: non_empty(query.session),
            token: query.token,
            template: QueryTemplate { kind: template.kind, regexp: template.regexp },
            service: QueryService {
                service: service.service,
                nearest_n: service.failover.nearest_n,
                datacenters: service.failover.datacenters,
                only_passing: service.only_passing,
                near: service.near,
                tags: service.tags,
                node_meta: service.node_meta.unwrap_or_default(),
                details: details.if_set(),
            },
            dns_ttl: query.dns.ttl,
            create_index: query.create_index,
            modify_index: query.modify_index,
        }
    }
}

impl Query {
    /// Converts a query that is to be stored or executed.
    ///
    /// # Errors
    /// If it asks for proxies or peers. Without those settings it would find other instances.
    pub fn checked(self) -> Result<PreparedQuery, Error> {
        let ServiceQuery { connect, peer, sameness_group, failover, .. } = &self.service;
        let has_peer = failover.targets.iter().flatten().any(|it| it.datacenter.is_empty());
        if *connect || has_peer || !peer.is_empty() || !sameness_group.is_empty() {
            return Err(Error::invalid(
                "Invalid prepared query: these servers have no service mesh and no cluster peering",
            ));
        }
        Ok(self.into())
    }
}
