//! Random selection of healthy instances, for DNS and prepared queries.

use std::collections::BTreeSet;
use std::iter;
use std::sync::Arc;

use model::{Endpoint, Node, RecordType, Service, ServiceEndpoints, Text};

use crate::budget::RowBudget;
use crate::reads::shuffle::Shuffle;
use crate::tables::catalog::{AddressKind, Catalog, HealthyInstance, HealthyInstances};

/// The number of instances that are drawn before a selection continues by address. They fill a UDP response unless
/// nearly all instances share an address or have the wrong address family.
const DIRECT_DRAWS: usize = 16;

/// Services up to this size are never grouped by address, since drawing all their instances is as cheap.
const UNGROUPED_MAX: usize = 128;

/// The healthy instances of a service that match a predicate.
#[derive(Clone, Copy)]
pub(super) struct Selection<'a> {
    healthy: Option<&'a HealthyInstances>,
    matches: &'a dyn Fn(&HealthyInstance) -> bool,
    seed: u64,
    budget: &'a RowBudget,
}

impl<'a> Selection<'a> {
    pub(super) fn new(
        catalog: &'a Catalog,
        service: &Text,
        matches: &'a dyn Fn(&HealthyInstance) -> bool,
        seed: u64,
        budget: &'a RowBudget,
    ) -> Self {
        Self {
            healthy: catalog.healthy_instances_of(&service.to_lowercase()),
            matches,
            seed,
            budget,
        }
    }

    /// Selects among these instances instead of those in the catalog's index.
    pub(super) fn among(self, healthy: &'a HealthyInstances) -> Self {
        Self { healthy: Some(healthy), ..self }
    }

    /// Returns all instances in random order.
    pub(super) fn shuffled(self) -> impl Iterator<Item = &'a HealthyInstance> {
        self.matching(Shuffle::new(self.healthy.map_or(0, HealthyInstances::len), self.seed))
    }

    /// Returns instances in random order, at least one for each distinct DNS record, and at least one if any matches.
    pub(super) fn for_records(
        self,
        filter: EndpointFilter,
    ) -> impl Iterator<Item = &'a HealthyInstance> {
        // SRV records differ by node and port, too.
        let grouped = self.healthy.filter(|healthy| {
            healthy.len() > UNGROUPED_MAX && filter.record_type != RecordType::Srv
        });
        let direct = self.shuffled().take(grouped.map_or(usize::MAX, |_| DIRECT_DRAWS));
        let by_address = iter::once_with(move || {
            let groups = grouped?.by_address(filter.prefer_wan, self.budget)?;
            let groups = groups.for_record_type(filter.record_type);
            let order = Shuffle::new(groups.len(), self.seed)
                .take_while(move |_| !self.budget.is_exceeded());
            Some(order.filter_map(move |group| self.matching(groups[group].positions()).next()))
        });
        direct.chain(by_address.flatten().flatten())
    }

    fn matching(
        self,
        positions: impl Iterator<Item = usize>,
    ) -> impl Iterator<Item = &'a HealthyInstance> {
        let instances = self.budget.take(positions).filter_map(move |at| self.healthy?.get(at));
        instances.filter(move |candidate| (self.matches)(candidate))
    }
}

/// Selects up to `limit` distinct endpoints that are suitable for the DNS record type.
pub(super) fn select_endpoints<'a>(
    catalog: &'a Catalog,
    candidates: impl Iterator<Item = &'a HealthyInstance>,
    filter: EndpointFilter,
    limit: usize,
) -> ServiceEndpoints {
    let mut seen = BTreeSet::new();
    let mut response = ServiceEndpoints::default();
    for candidate in candidates {
        response.has_healthy = true;
        if filter.record_type == RecordType::Other || response.endpoints.len() >= limit {
            break;
        }
        let (node, service) = (catalog.node_of(candidate), &candidate.instance.service);
        if filter.dedup_key(node, service).is_some_and(|key| seen.insert(key)) {
            let endpoint =
                Endpoint::new(Arc::clone(node), Arc::clone(service), candidate.is_passing);
            response.endpoints.push(endpoint);
        }
    }
    response
}

/// The criteria for suitable and distinct endpoints.
#[derive(Debug, Clone, Copy)]
pub(super) struct EndpointFilter {
    pub(super) record_type: RecordType,
    pub(super) prefer_wan: bool,
}

impl EndpointFilter {
    /// Returns the values that distinguish an endpoint's DNS records from others; `None` if the endpoint isn't suitable.
    fn dedup_key<'a>(
        self,
        node: &'a Node,
        service: &'a Service,
    ) -> Option<(&'a [u8], &'a [u8], i64)> {
        if self.record_type == RecordType::Srv {
            let (address, port) = service.address_and_port(self.prefer_wan);
            return Some((&node.name, address, port));
        }
        let address = service.address_on(node, self.prefer_wan);
        let kinds = AddressKind::answering(self.record_type)?;
        kinds.contains(&AddressKind::of(address)).then_some((address, &[], 0))
    }
}
