//! The resolver's reads from the catalog: consistency, deadlines, and checks for empty non-terminals.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use model::subscription::{ListQuery, Rows};
use model::{
    AddressLookup, AddressOwner, CatalogNodes, Error, HealthService, Node, NodeLookup, QueryList,
    ReverseLookup, ServiceEndpoints, ServiceLookup, Text, TypedRead, is_name_below,
};
use rpc::copies::is_outage;
use rpc::{Cluster, Consistency, List, ReadOptions, WithMeta};

use super::{INSTANCES_MAX, Resolver};
use crate::node_cache::{Network, NodeNames};

/// The time for all reads of a request that may involve other datacenters, so that it is answered within a second.
pub(super) const REMOTE_TIMEOUT: Duration = Duration::from_millis(900);

/// The datacenter and the deadline of a read. Default: the agent's datacenter, without a deadline.
#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'a> {
    pub(super) datacenter: Option<&'a Text>,
    pub(super) deadline: Option<tokio::time::Instant>,
    /// Set by a read that has got old data.
    pub(super) is_stale: Option<&'a AtomicBool>,
}

impl Scope<'_> {
    pub(super) fn note_stale(self) {
        if let Some(is_stale) = self.is_stale {
            is_stale.store(true, Ordering::Relaxed);
        }
    }
}

/// The shortest time between two warnings about the token, and about an outage.
const TOKEN_WARNING_INTERVAL: Duration = Duration::from_secs(600);
const OUTAGE_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Returns whether a warning is due, and then records its time.
fn is_due(last: &locks::Mutex<Option<tokio::time::Instant>>, interval: Duration) -> bool {
    let mut last = last.lock();
    let is_due = last.is_none_or(|at| at.elapsed() >= interval);
    if is_due {
        *last = Some(tokio::time::Instant::now());
    }
    is_due
}

impl Resolver {
    fn cluster(&self, scope: Scope<'_>) -> Cow<'_, Cluster> {
        match scope.deadline {
            Some(deadline) => Cow::Owned(self.cluster.clone().with_deadline(deadline)),
            None => Cow::Borrowed(&self.cluster),
        }
    }

    fn log_error(&self, error: &Error) {
        // Silence is logged at its beginning and at its end.
        let is_silent = self.cluster.copies().is_some_and(|copies| copies.are_servers_silent());
        let is_repeated = is_outage(error)
            && (is_silent || !is_due(&self.outage_warned, OUTAGE_WARNING_INTERVAL));
        if !is_repeated {
            tracing::warn!("cannot read from the catalog for a DNS request: {error}");
        }
    }

    fn options(&self, scope: Scope<'_>) -> ReadOptions {
        ReadOptions {
            token: (self.token)(),
            datacenter: scope.datacenter.unwrap_or(&self.local_datacenter).clone(),
            consistency: if self.allow_stale { Consistency::Stale } else { Consistency::Default },
            ..ReadOptions::default()
        }
    }

    /// Reads a list from the agent's subscription, with `use_cache`. Returns `None` if the servers have to be asked.
    async fn read_cached(
        &self,
        query: impl FnOnce() -> ListQuery,
        scope: Scope<'_>,
    ) -> Result<Option<Arc<List>>, Error> {
        if self.cache.is_none() {
            return Ok(None);
        }
        let (cluster, query) = (self.cluster(scope), query());
        let read = Box::pin(cluster.read_subscribed(&query, self.options(scope), self.cache));
        let found = read.await.transpose().inspect_err(|error| self.log_error(error))?;
        Ok(found.map(|found| found.list))
    }

    /// Looks up a node.
    pub(super) async fn read_node(
        &self,
        request: NodeLookup,
        scope: Scope<'_>,
    ) -> Result<Option<Arc<Node>>, Error> {
        if let Some(list) = self.read_cached(|| request.clone().into(), scope).await?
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
        let all = || {
            let (service, tag) = (request.service.clone(), request.tag.clone());
            HealthService { service, tag, passing_only: false }.into()
        };
        if let Some(list) = self.read_cached(all, scope).await?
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
        Ok(note_age(found, scope))
    }

    /// Says now and then that ACLs make a service look absent.
    fn warn_of_token(&self) {
        if is_due(&self.token_warned, TOKEN_WARNING_INTERVAL) {
            tracing::warn!(
                "ACLs hide the instances of a service from DNS; set acl.tokens.dns to a token from 'consul acl token create \
                 -templated-policy=builtin/dns'"
            );
        }
    }

    /// Reads from the catalog.
    pub(super) async fn read<Q: TypedRead>(
        &self,
        request: Q,
        scope: Scope<'_>,
    ) -> Result<Q::Response, Error> {
        self.read_with_meta(request, scope).await.map(|found| note_age(found, scope))
    }

    async fn read_with_meta<Q: TypedRead>(
        &self,
        request: Q,
        scope: Scope<'_>,
    ) -> Result<WithMeta<Q::Response>, Error> {
        let result = self.cluster(scope).read(request, self.options(scope)).await;
        result.inspect_err(|error| self.log_error(error))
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
        let listed = self.cluster(scope).datacenters().await;
        let listed = listed.inspect_err(|error| self.log_error(error))?;
        Ok(listed.is_some_and(|names| names.contains(name)))
    }
}

/// Returns the response, and notes whether it is old.
fn note_age<T>(found: WithMeta<T>, scope: Scope<'_>) -> T {
    if found.meta.is_old {
        scope.note_stale();
    }
    found.response
}

/// Whether nodes may be readable although a [`ReverseLookup`] failed. Before version 8 of the ACLs, they need no token.
fn leaves_nodes_readable(error: &Error) -> bool {
    *error.kind() == Error::AclNotFound
}
