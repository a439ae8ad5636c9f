//! Prepared queries.

#![allow(missing_docs, reason = "the tables name the key of each field")]

use model::{Error, PreparedQuery, QueryDetails, QueryService, QueryTemplate, Text, TextMap, Uuid};

use crate::Form::Rpc;
use crate::table::{Layout, merge, table};
use crate::{Decode, DecodeError, Encode, Reader, Writer, non_empty};

/// The definition of a query.
#[derive(Clone, Default, PartialEq)]
pub struct Query {
    pub id: Uuid,
    pub name: Text,
    pub session: Uuid,
    pub token: Text,
    pub template: Template,
    pub service: ServiceQuery,
    pub dns: Dns,
    pub create_index: u64,
    pub modify_index: u64,
}

table! {
    |query: Query, input| Layout::Sorted(&[]);
    "ID" = id;
    "Name" = name;
    "Session" = session;
    "Token" = token;
    "Template" = { query.template, merge(query.template.only_details(), input)? };
    "Service" = { query.service, merge(query.service.only_details(), input)? };
    "DNS" = dns;
    "CreateIndex" = create_index;
    "ModifyIndex" = modify_index;
}

/// Omits the fields, since one is a token.
impl std::fmt::Debug for Query {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Query").finish_non_exhaustive()
    }
}

/// The settings that make it a template.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Template {
    pub kind: Text,
    pub regexp: Text,
    pub remove_empty_tags: bool,
}

table! {
    |template: Template, input| Layout::Sorted(&[]);
    "Type" = kind;
    "Regexp" = regexp;
    "RemoveEmptyTags" = remove_empty_tags, omit_unset, needs_mark;
}

impl Template {
    /// Clears all but the [`QueryDetails`], which outlast a second `Template` in a snapshot.
    fn only_details(&mut self) -> &mut Self {
        *self = Self { remove_empty_tags: self.remove_empty_tags, ..Self::default() };
        self
    }
}

/// The service that it looks up.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ServiceQuery {
    pub service: Text,
    pub failover: Failover,
    pub only_passing: bool,
    pub ignore_check_ids: Vec<Text>,
    pub near: Text,
    pub tags: Option<Vec<Text>>,
    pub node_meta: TextMap,
    pub service_meta: TextMap,
    pub connect: bool,
    pub peer: Text,
    pub sameness_group: Text,
}

table! {
    |query: ServiceQuery, input| Layout::Sorted(&[
        "Service", "Failover", "OnlyPassing", "Near", "Tags", "NodeMeta", "ServiceMeta",
    ]);
    "Service" = service;
    "Failover" = { query.failover, merge(&mut query.failover, input)? };
    "OnlyPassing" = only_passing;
    "IgnoreCheckIDs" = ignore_check_ids, omit_unset, nil_if_empty(Rpc), needs_mark;
    "Near" = near;
    "Tags" = tags;
    "NodeMeta" = node_meta, omit_unset, nil_if_empty(Rpc);
    "ServiceMeta" = service_meta, omit_unset, nil_if_empty(Rpc), needs_mark;
    "Connect" = connect, only_in(Rpc);
    "Peer" = peer, only_in(Rpc);
    "SamenessGroup" = sameness_group, only_in(Rpc);
}

impl ServiceQuery {
    /// Clears all but the [`QueryDetails`], which outlast a second `Service` in a snapshot.
    fn only_details(&mut self) -> &mut Self {
        let Self { failover, ignore_check_ids, service_meta, .. } = std::mem::take(self);
        self.failover.targets = failover.targets;
        (self.ignore_check_ids, self.service_meta) = (ignore_check_ids, service_meta);
        self
    }
}

/// Where it looks if it finds no instance.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Failover {
    pub nearest_n: i64,
    pub datacenters: Option<Vec<Text>>,
    pub targets: Vec<Target>,
}

table! {
    |failover: Failover, input| Layout::Sorted(&[]);
    "NearestN" = nearest_n;
    "Datacenters" = datacenters;
    "Targets" = targets, omit_unset, nil_if_empty(Rpc), needs_mark;
}

/// One such place. A peer or a partition has no datacenter.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Target {
    pub datacenter: Text,
}

table! {
    |target: Target, input| Layout::Sorted(&[]);
    "Datacenter" = datacenter;
}

/// Its settings for DNS.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Dns {
    pub ttl: Text,
}

table! {
    |dns: Dns, input| Layout::Sorted(&[]);
    "TTL" = ttl;
}

impl Encode for PreparedQuery {
    fn encode(&self, out: &mut Writer<'_>) {
        Query::from(self).encode(out);
    }
}

impl Decode for PreparedQuery {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Query::decode(input).map(Self::from)
    }
}

impl From<&PreparedQuery> for Query {
    fn from(query: &PreparedQuery) -> Self {
        let PreparedQuery { template, service, .. } = query.clone();
        let QueryDetails { service_meta, ignore_check_ids, targets, remove_empty_tags } =
            service.details().clone();
        let targets = targets.into_iter().map(|it| Target { datacenter: it }).collect();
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
                ignore_check_ids,
                near: service.near,
                tags: service.tags,
                node_meta: service.node_meta,
                service_meta,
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
        let targets = service.failover.targets.into_iter();
        let details = QueryDetails {
            service_meta: service.service_meta,
            ignore_check_ids: service.ignore_check_ids,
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
                node_meta: service.node_meta,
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
        let has_peer = failover.targets.iter().any(|it| it.datacenter.is_empty());
        if *connect || has_peer || !peer.is_empty() || !sameness_group.is_empty() {
            return Err(Error::invalid(
                "Invalid prepared query: these servers have no service mesh and no cluster peering",
            ));
        }
        Ok(self.into())
    }
}
