//! The resolver's reads from the catalog: consistency, deadlines, and checks for empty non-terminals.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::subscription::{ListQuery, Rows};
use model::{
    AddressLookup, AddressOwner, CatalogNodes, Error, HealthService, Node, NodeLookup, QueryList,
    ReverseLookup, ServiceEndpoints, ServiceLookup, Text, TypedRead, is_name_below,
};
use rpc::{Consistency, List, ReadOptions};

use super::{INSTANCES_MAX, Resolver};
use crate::node_cache::{Network, NodeNames};

/// The age from which answers count in the metric `consul.dns.stale_queries`.
const STALE_AFTER: Duration = Duration::from_secs(5);

/// The time for all reads of a request that may involve other datacenters, so that it is answered within a second.
pub(super) const REMOTE_TIMEOUT: Duration = Duration::from_millis(900);

/// The datacenter and the deadline of a read. Default: the agent's datacenter, without a deadline.
#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'a> {
    pub(super) datacenter: Option<&'a Text>,
    pub(super) deadline: Option<tokio::time::Instant>,
}

impl Scope<'_> {
    /// Waits for a response until the deadline.
    async fn wait<T>(self, response: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let Some(deadline) = self.deadline else {
            return response.await;
        };
        tokio::time::timeout_at(deadline, response).await.unwrap_or_else(|_| {
            let from = self.datacenter.map_or("the servers".into(), |name| name.to_str_lossy());
            Err(Error::Unavailable(format!("no response from {from} within {REMOTE_TIMEOUT:?}")))
        })
    }
}

/// The shortest time between two warnings about the token.
const TOKEN_WARNING_INTERVAL: std::time::Duration = std::time::Duration::from_secs(600);

fn log_error(error: &Error) {
    tracing::warn!("cannot read from the catalog for a DNS request: {error}");
}

impl Resolver {
    fn options(&self, scope: Scope<'_>) -> ReadOptions {
        ReadOptions {
            token: (self.token.0)(),
            datacenter: scope.datacenter.unwrap_or(&self.local_datacenter).clone(),
            consistency: if self.allow_stale { Consistency::Stale } else { Consistency::Default },
            ..ReadOptions::default()
        }
    }

    /// Reads a list from the agent's subscription; `None` if the servers keep none for it.
    async fn read_cached(
        &self,
        query: ListQuery,
        scope: Scope<'_>,
    ) -> Result<Option<Arc<List>>, Error> {
        let (cluster, mut options) =
            (self.cluster.with_max_stale(self.max_stale), self.options(scope));
        let read =
            async { cluster.read_subscribed(&query, &mut options, self.cache).await.transpose() };
        Ok(Box::pin(scope.wait(read)).await.inspect_err(log_error)?.map(|found| found.list))
    }

    /// Looks up a node.
    pub(super) async fn read_node(
        &self,
        request: NodeLookup,
        scope: Scope<'_>,
    ) -> Result<Option<Arc<Node>>, Error> {
        if self.cache.is_some()
            && let Some(list) = self.read_cached(request.clone().into(), scope).await?
            && let Rows::Nodes(nodes) = &list.rows
        {
            return Ok(nodes.first().cloned());
        }
        self.read(request, scope).await
    }

    /// Selects healthy instances of a service.
    pub(super) async fn read_service(
        &self,
        request: ServiceLookup,
        scope: Scope<'_>,
    ) -> Result<ServiceEndpoints, Error> {
        let all = || HealthService {
            service: request.service.clone(),
            tag: request.tag.clone(),
            passing_only: false,
        };
        if self.cache.is_some()
            && let Some(list) = self.read_cached(all().into(), scope).await?
            && let Rows::Instances(instances) = &list.rows
        {
            return Ok(request.among(instances));
        }
        let read = |request| self.read_with_meta(request, scope);
        // A read in another datacenter has the deadline of its own request.
        let found = match scope.deadline {
            None => self.batches.look_up(request, read).await?,
            Some(_) => Box::pin(read(request)).await?,
        };
        if found.meta.is_filtered && found.response.endpoints.is_empty() {
            self.warn_of_token();
        }
        Ok(self.count_if_stale(found))
    }

    /// Returns the response, and counts it in a metric if it is old.
    fn count_if_stale<T>(&self, found: rpc::WithMeta<T>) -> T {
        if self.allow_stale && found.meta.last_contact > STALE_AFTER {
            self.stale_queries.increment(1);
        }
        found.response
    }

    /// Says now and then that ACLs make a service look absent.
    fn warn_of_token(&self) {
        let mut last = self.token_warned.lock();
        if last.is_none_or(|at| at.elapsed() >= TOKEN_WARNING_INTERVAL) {
            *last = Some(tokio::time::Instant::now());
            tracing::warn!(
                "ACLs hide the instances of a service from DNS; set acl.tokens.dns to a token from 'consul acl token create \
                 -templated-policy=builtin/dns'"
            );
        }
    }

    /// Reads from the catalog, and again from the leader if the answer is older than `max_stale`.
    pub(super) async fn read<Q: TypedRead + Clone>(
        &self,
        request: Q,
        scope: Scope<'_>,
    ) -> Result<Q::Response, Error> {
        self.read_with_meta(request, scope).await.map(|found| self.count_if_stale(found))
    }

    async fn read_with_meta<Q: TypedRead + Clone>(
        &self,
        request: Q,
        scope: Scope<'_>,
    ) -> Result<rpc::WithMeta<Q::Response>, Error> {
        let mut options = self.options(scope);
        if !self.allow_stale {
            let result = scope.wait(self.cluster.read(request, options)).await;
            return result.inspect_err(log_error);
        }
        let mut result = scope
            .wait(self.cluster.read(request.clone(), options.clone()))
            .await
            .inspect_err(log_error)?;
        if result.meta.last_contact > self.max_stale {
            tracing::warn!("Query results too stale, re-requesting");
            options.consistency = Consistency::Default;
            result =
                scope.wait(self.cluster.read(request, options)).await.inspect_err(log_error)?;
        }
        Ok(result)
    }

    /// Returns the node or service with an address; `None` if there is none or the catalog can't be read.
    pub(super) async fn owner_of(&self, address: IpAddr) -> Option<AddressOwner> {
        match self.read(ReverseLookup { first: address, last: address }, Scope::default()).await {
            Err(error) if leaves_nodes_readable(&error) => {
                let node = self.read(AddressLookup { address }, Scope::default()).await.ok()??;
                Some(AddressOwner { node: node.name.clone(), service: Text::default() })
            }
            result => result.ok()?,
        }
    }

    /// Whether a node or a service has an address in this network.
    pub(super) async fn has_owner_in(&self, network: Network) -> bool {
        let request = ReverseLookup { first: network.address, last: network.last() };
        match self.read(request, Scope::default()).await {
            Err(error) if leaves_nodes_readable(&error) => {
                self.nodes(Scope::default()).await.is_some_and(|it| it.has_address_in(network))
            }
            result => result.is_ok_and(|owner| owner.is_some()),
        }
    }

    /// Returns the node names and addresses of a datacenter from the cache or the catalog; `None` if they can't be read.
    pub(super) async fn nodes(&self, scope: Scope<'_>) -> Option<Arc<NodeNames>> {
        let name = scope.datacenter.unwrap_or(&self.zone.datacenter);
        if let Some(nodes) = self.node_cache.get(name, Instant::now()) {
            return Some(nodes);
        }
        let nodes = self.read(CatalogNodes, scope).await.ok()?;
        Some(self.node_cache.insert(name, &nodes, Instant::now()))
    }

    /// Whether an instance of a service has a tag that ends with a dot and `tag`.
    ///
    /// It reads all instances, so it is only for a miss that doesn't tell: from a subscription, or from HashiCorp's servers.
    pub(super) async fn has_longer_tag(
        &self,
        service: &Text,
        tag: &Text,
        scope: Scope<'_>,
    ) -> bool {
        let request = ServiceLookup {
            service: service.clone(),
            tag: None,
            only_passing: self.only_passing,
            record_type: model::RecordType::Srv,
            prefer_wan: false,
            limit: INSTANCES_MAX,
            seed: self.next_seed(),
            port: None,
        };
        let Ok(instances) = self.read_service(request, scope).await else {
            return false;
        };
        let mut tags = instances.endpoints.iter().flat_map(|it| it.service.tags.iter().flatten());
        tags.any(|longer| is_name_below(longer, tag))
    }

    /// Whether a prepared query has a name that ends with a dot and `name`. It reads all queries, as a last resort.
    pub(super) async fn has_longer_query(&self, name: &Text, scope: Scope<'_>) -> bool {
        let queries = self.read(QueryList, scope).await;
        queries.is_ok_and(|queries| queries.iter().any(|it| is_name_below(&it.name, name)))
    }

    /// Whether the datacenter of `scope`, which must be in lower case, is known.
    pub(super) async fn has_datacenter(&self, scope: Scope<'_>) -> Result<bool, Error> {
        let local = self.zone.datacenter.to_lowercase();
        let Some(name) = scope.datacenter.filter(|name| **name != local) else {
            return Ok(true);
        };
        let listed = scope.wait(self.cluster.datacenters()).await?;
        Ok(listed.is_some_and(|names| names.contains(name)))
    }
}

/// Whether nodes may be readable although a [`ReverseLookup`] failed. Before version 8 of the ACLs, they need no token.
fn leaves_nodes_readable(error: &Error) -> bool {
    *error.kind() == Error::AclNotFound
}
