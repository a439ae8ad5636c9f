//! The resolver's reads from the catalog: consistency, deadlines, older servers, and checks for empty non-terminals.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use model::{
    AddressLookup, AddressOwner, CatalogNodes, Error, QueryList, ReverseLookup, ServiceLookup,
    Text, TypedRead,
};
use rpc::{Consistency, ReadOptions};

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

impl Resolver {
    /// Reads from the catalog, and again from the leader if the answer is older than `max_stale`.
    pub(super) async fn read<Q: TypedRead + Clone>(
        &self,
        request: Q,
        scope: Scope<'_>,
    ) -> Result<Q::Response, Error> {
        let mut options = ReadOptions {
            token: (self.token.0)(),
            datacenter: scope.datacenter.unwrap_or(&self.local_datacenter).clone(),
            consistency: if self.allow_stale { Consistency::Stale } else { Consistency::Default },
            ..ReadOptions::default()
        };
        let log_error = |error: &Error| {
            // The caller repeats the read in a form that older servers understand.
            if !error.is_server_too_old() {
                tracing::warn!("cannot read from the catalog for a DNS request: {error}");
            }
        };
        if !self.allow_stale {
            let result = scope.wait(self.cluster.read(request, options)).await;
            return Ok(result.inspect_err(log_error)?.response);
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
        if result.meta.last_contact > STALE_AFTER {
            self.stale_queries.increment(1);
        }
        Ok(result.response)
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
        };
        let Ok(instances) = self.read(request, scope).await else {
            return false;
        };
        let mut tags = instances.endpoints.iter().flat_map(|it| it.service.tags.iter().flatten());
        tags.any(|longer| is_below(longer, tag))
    }

    /// Whether a prepared query has a name that ends with a dot and `name`.
    pub(super) async fn has_longer_query(&self, name: &Text, scope: Scope<'_>) -> bool {
        let queries = self.read(QueryList, scope).await;
        queries.is_ok_and(|queries| queries.iter().any(|it| is_below(&it.name, name)))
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
    error.is_server_too_old() || *error.kind() == Error::AclNotFound
}

/// Whether a name ends with a dot and `suffix`, which must be in lower case.
fn is_below(name: &Text, suffix: &[u8]) -> bool {
    let name = name.to_lowercase();
    let before = name.strip_suffix(suffix);
    before.is_some_and(|before| before.len() > 1 && before.ends_with(b"."))
}
