//! Reads of the DNS server: one node, or a random selection of instances.
//!
//! There are no blocking queries for these, so watching whole tables is enough.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use model::{
    AddressLookup, Endpoint, Node, NodeLookup, Permissions, RecordType, Row, Service,
    ServiceEndpoints, ServiceLookup, Text, parse_address,
};

use crate::tables::Table;
use crate::tables::catalog::{Catalog, HealthyInstance, eq_lowercase};
use crate::view::{IndexedResponse, Read, View};
use crate::watch::WatchSet;

impl Read for NodeLookup {
    fn read(&self, view: &View, watch: &mut WatchSet) -> IndexedResponse<Self::Response> {
        let node = view.state().catalog.node(&self.node.to_lowercase()).cloned();
        IndexedResponse::for_tables(view, watch, &[Table::Nodes], node)
    }
}

impl Read for AddressLookup {
    fn read(&self, view: &View, watch: &mut WatchSet) -> IndexedResponse<Self::Response> {
        let canonical = self.address.to_string();
        let mut nodes = view.state().catalog.nodes();
        let node = nodes.find(|node| has_address(node, self.address, &canonical));
        IndexedResponse::for_tables(view, watch, &[Table::Nodes], node.cloned())
    }
}

/// Returns whether a node has this address. IPv4 addresses have a single notation, so most are compared as text.
fn has_address(node: &Node, address: IpAddr, canonical: &str) -> bool {
    node.address == *canonical
        || (node.address.contains(&b':') && parse_address(&node.address) == Some(address))
}

impl Read for ServiceLookup {
    fn read(&self, view: &View, watch: &mut WatchSet) -> IndexedResponse<Self::Response> {
        self.read_filtered(view, watch, &Permissions::unlimited())
    }

    fn read_filtered(
        &self,
        view: &View,
        watch: &mut WatchSet,
        permissions: &Permissions,
    ) -> IndexedResponse<Self::Response> {
        let catalog = &view.state().catalog;
        let tag = self.tag.as_ref().map(Text::to_lowercase);
        let candidates =
            shuffled_instances(catalog, &self.service, self.seed).filter(|candidate| {
                let service = &candidate.instance.service;
                (candidate.is_passing || !self.only_passing)
                    && has_tag(service, tag.as_ref())
                    && candidate.instance.is_visible(permissions)
            });
        let filter = EndpointFilter { record_type: self.record_type, prefer_wan: self.prefer_wan };
        let response = select_endpoints(catalog, candidates, filter, self.limit);
        let tables = [Table::Nodes, Table::Services, Table::Checks];
        IndexedResponse::for_tables(view, watch, &tables, response)
    }
}

/// Returns the healthy instances of a service in random order.
pub(super) fn shuffled_instances<'a>(
    catalog: &'a Catalog,
    service: &Text,
    seed: u64,
) -> impl Iterator<Item = &'a HealthyInstance> + use<'a> {
    let candidates = catalog.healthy_instances_of(&service.to_lowercase());
    candidates.into_iter().flat_map(move |candidates| {
        let drawn = Shuffle::new(candidates.len(), seed);
        drawn.filter_map(|number| candidates.get(number))
    })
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
        let Some(key) = filter.dedup_key(node, service) else {
            continue;
        };
        if seen.insert(key) {
            response
                .endpoints
                .push(Endpoint { node: Arc::clone(node), service: Arc::clone(service) });
        }
    }
    response
}

fn has_tag(service: &Service, tag_lower: Option<&Text>) -> bool {
    tag_lower.is_none_or(|wanted| {
        let mut tags = service.tags.iter().flatten();
        tags.any(|tag| eq_lowercase(tag, wanted))
    })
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
            return Some((&node.name, &service.address, service.port));
        }
        let address = service.address_on(node, self.prefer_wan);
        let fits = match (self.record_type, parse_address(address)) {
            (RecordType::Any | RecordType::Srv, _)
            | (RecordType::A, Some(IpAddr::V4(_)) | None)
            | (RecordType::Aaaa, Some(IpAddr::V6(_)) | None)
            | (RecordType::Cname, None) => true,
            (RecordType::A | RecordType::Aaaa | RecordType::Cname, Some(_))
            | (RecordType::Other, _) => false,
        };
        fits.then_some((address, &[], 0))
    }
}

/// The maximum number of moved elements in [`Order::Sparse`].
const SPARSE_MAX: usize = 24;

/// A lazy Fisher-Yates shuffle: returns the numbers below a bound in random order, and only does the work for the returned ones.
struct Shuffle {
    rng_state: u64,
    bound: usize,
    drawn: usize,
    order: Order,
}

/// The permutation so far. In the sparse form, positions that are not listed contain their own number.
enum Order {
    Sparse(Vec<(usize, usize)>),
    Full(Vec<usize>),
}

impl Shuffle {
    fn new(bound: usize, seed: u64) -> Self {
        Self { rng_state: seed, bound, drawn: 0, order: Order::Sparse(Vec::new()) }
    }

    /// Returns a random number below `bound`, which must not be 0.
    ///
    /// The generator is SplitMix64. The multiplication has a bias of at most 2^-64 per number.
    fn next_below(&mut self, bound: usize) -> usize {
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.rng_state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        let product = u128::from(mixed) * bound as u128;
        usize::try_from(product >> 64).unwrap_or(0)
    }

    fn densify(&mut self) {
        if let Order::Sparse(moved) = &self.order
            && moved.len() >= SPARSE_MAX
        {
            let mut whole: Vec<usize> = (0..self.bound).collect();
            for (position, number) in moved {
                whole[*position] = *number;
            }
            self.order = Order::Full(whole);
        }
    }
}

impl Iterator for Shuffle {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        if self.drawn == self.bound {
            return None;
        }
        let front = self.drawn;
        let chosen = front + self.next_below(self.bound - front);
        self.drawn += 1;
        self.densify();
        match &mut self.order {
            Order::Full(whole) => {
                whole.swap(front, chosen);
                Some(whole[front])
            }
            Order::Sparse(moved) => {
                let at = |moved: &[(usize, usize)], wanted| {
                    moved.iter().position(|(position, _)| *position == wanted)
                };
                let at_front = at(moved, front).map(|it| moved[it].1).unwrap_or(front);
                if chosen == front {
                    return Some(at_front);
                }
                // Move the front element to the chosen position. The front position isn't read again.
                match at(moved, chosen) {
                    Some(it) => Some(std::mem::replace(&mut moved[it].1, at_front)),
                    None => {
                        moved.push((chosen, at_front));
                        Some(chosen)
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shuffle_is_a_permutation() {
        for bound in [0, 1, 2, 5, 23, 24, 25, 26, 100, 1000] {
            for seed in 0..20 {
                let mut drawn: Vec<usize> = Shuffle::new(bound, seed).collect();
                drawn.sort_unstable();
                assert_eq!(drawn, (0..bound).collect::<Vec<_>>(), "{bound} {seed}");
            }
        }
    }

    #[test]
    fn all_orders_are_equally_likely() {
        let mut counts = std::collections::BTreeMap::new();
        let rounds = 24_000;
        for seed in 0..rounds {
            let order: Vec<usize> = Shuffle::new(4, seed * 7919).collect();
            *counts.entry(order).or_insert(0_u64) += 1;
        }
        assert_eq!(counts.len(), 24);
        for (order, count) in counts {
            // The expected count is 1,000, and five standard deviations are 155.
            assert!(count.abs_diff(1000) < 160, "{order:?} {count}");
        }
    }

    #[test]
    fn first_numbers_are_uniform() {
        let mut counts = vec![0_u64; 50];
        for seed in 0..100_000 {
            for number in Shuffle::new(50, seed).take(3) {
                counts[number] += 1;
            }
        }
        // The expected count is 6,000, with a standard deviation of 75.
        assert!(counts.iter().all(|count| count.abs_diff(6000) < 450));
    }
}
