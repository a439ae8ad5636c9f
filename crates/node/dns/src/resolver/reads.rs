//! The resolver's reads from the catalog: consistency, deadlines, and checks for empty non-terminals.

use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use model::subscription::{ListQuery, Rows};
use model::{
    AddressLookup, AddressOwner, CatalogNodes, Error, HealthService, Node, NodeLookup, QueryList,
    ReverseLookup, ServiceEndpoints, ServiceLookup, Text, TypedRead, is_name_below,
};
use rpc::{Consistency, List, ReadOptions};

use super::stale::Age;
use super::{INSTANCES_MAX, Resolver};
use crate::contact::{is_outage, silence};
use crate::node_cache::{Network, NodeNames};

/// The time without a leader from which a server's answers are stale.
const STALE_AFTER: Duration = Duration::from_secs(5);

/// The time for all reads of a request that may involve other datacenters, so that it is answered within a second.
pub(super) const REMOTE_TIMEOUT: Duration = Duration::from_millis(900);

/// The datacenter and the deadline of a read. Default: the agent's datacenter, without a deadline.
#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'a> {
    pub(super) datacenter: Option<&'a Text>,
    pub(super) deadline: Option<tokio::time::Instant>,
    /// Where the age of old data is recorded, if the lookup can have a copy.
    pub(super) age: Option<&'a Age>,
}

impl Scope<'_> {
    /// Waits for a response until the deadline.
    async fn wait<T>(
        self,
        response: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        let Some(deadline) = self.deadline else {
            return response.await;
        };
        tokio::time::timeout_at(deadline, response).await.unwrap_or_else(|_| {
            let from = self.datacenter.map_or("the servers".into(), |name| name.to_str_lossy());
            Err(Error::Unavailable(format!("no response from {from} within {REMOTE_TIMEOUT:?}")))
        })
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
    /// Waits for a response until the deadline, or with `allow_stale` until the servers count as silent.
    async fn wait<T>(
        &self,
        scope: Scope<'_>,
        response: Pin<&mut impl Future<Output = Result<T, Error>>>,
    ) -> Result<T, Error> {
        let response = pin!(scope.wait(response));
        let result = if self.allow_stale {
            self.copies.contact().wait(response).await
        } else {
            response.await
        };
        result.inspect_err(|error| self.log_error(error))
    }

    fn log_error(&self, error: &Error) {
        // Silence is logged at its beginning and at its end.
        let is_repeated = is_outage(error)
            && (self.copies.contact().is_silent()
                || !is_due(&self.outage_warned, OUTAGE_WARNING_INTERVAL));
        if !is_repeated {
            tracing::warn!("cannot read from the catalog for a DNS request: {error}");
        }
    }

    fn options(&self, scope: Scope<'_>) -> ReadOptions {
        ReadOptions {
            token: self.copies.token(),
            datacenter: scope.datacenter.unwrap_or(&self.local_datacenter).clone(),
            consistency: if self.allow_stale { Consistency::Stale } else { Consistency::Default },
            ..ReadOptions::default()
        }
    }

    /// Reads a list from the agent's subscription. Returns `None` if the servers have to be asked.
    ///
    /// They have to if they keep no subscription for it, or if an old list has nothing that `has_name`: that proves no absence.
    async fn read_cached(
        &self,
        query: ListQuery,
        scope: Scope<'_>,
        has_name: impl Fn(&Rows) -> bool,
    ) -> Result<Option<Arc<List>>, Error> {
        let (cluster, mut options) =
            (self.cluster.with_max_stale(self.max_stale), self.options(scope));
        let mut read = Box::pin(async {
            cluster.read_subscribed(&query, &mut options, self.cache).await.transpose()
        });
        let is_silent = self.copies.contact().is_silent();
        let found = if is_silent {
            read.now_or_never().ok_or_else(silence)??
        } else {
            self.wait(scope, read.as_mut()).await?
        };
        let Some(found) = found else { return Ok(None) };
        let lost = found.age.filter(|age| is_silent || !age.is_zero());
        if let Some((lost, age)) = lost.zip(scope.age) {
            if !has_name(&found.list.rows) {
                age.note_absence();
                return Ok(None);
            }
            age.note(lost);
        }
        Ok(Some(found.list))
    }

    /// Looks up a node.
    pub(super) async fn read_node(
        &self,
        request: NodeLookup,
        scope: Scope<'_>,
    ) -> Result<Option<Arc<Node>>, Error> {
        if self.cache.is_some()
            && let Some(list) =
                self.read_cached(request.clone().into(), scope, |it| it.count() > 0).await?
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
        let has_healthy = |rows: &Rows| matches!(rows, Rows::Instances(instances) if request.among(instances).has_healthy);
        if self.cache.is_some()
            && let Some(list) = self.read_cached(all().into(), scope, has_healthy).await?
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
        Ok(self.note_age(found, scope))
    }

    /// Returns the response, and records its age if it is old.
    fn note_age<T>(&self, found: rpc::WithMeta<T>, scope: Scope<'_>) -> T {
        if self.allow_stale && found.meta.last_contact > STALE_AFTER {
            match scope.age {
                Some(age) => age.note(found.meta.last_contact),
                None => self.stale_queries.increment(1),
            }
        }
        found.response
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

    /// Reads from the catalog, and again from the leader if the answer is older than `max_stale`.
    pub(super) async fn read<Q: TypedRead + Clone>(
        &self,
        request: Q,
        scope: Scope<'_>,
    ) -> Result<Q::Response, Error> {
        self.read_with_meta(request, scope).await.map(|found| self.note_age(found, scope))
    }

    async fn read_with_meta<Q: TypedRead + Clone>(
        &self,
        request: Q,
        scope: Scope<'_>,
    ) -> Result<rpc::WithMeta<Q::Response>, Error> {
        let mut options = self.options(scope);
        loop {
            let may_be_stale = options.consistency == Consistency::Stale;
            let read = pin!(self.cluster.read(request.clone(), options.clone()));
            let result = self.wait(scope, read).await?;
            if !may_be_stale || result.meta.last_contact <= self.max_stale {
                return Ok(result);
            }
            tracing::warn!("Query results too stale, re-requesting");
            options.consistency = Consistency::Default;
        }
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
        let listed = self.wait(scope, pin!(self.cluster.datacenters())).await?;
        Ok(listed.is_some_and(|names| names.contains(name)))
    }
}

/// Whether nodes may be readable although a [`ReverseLookup`] failed. Before version 8 of the ACLs, they need no token.
fn leaves_nodes_readable(error: &Error) -> bool {
    *error.kind() == Error::AclNotFound
}
