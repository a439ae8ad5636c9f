//! The index of nodes and services by IP address, for reverse lookups.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdSet;
use model::{DualStack, Node, Precedence, RecordType, Service, Text};

use super::Catalog;

/// An address with its owner. Nodes sort before services, and both before the owners that need tags.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    address: IpAddr,
    /// Whether the owner has the address only with [`Precedence::Tags`].
    needs_tags: bool,
    is_service: bool,
    node_lower: Text,
    /// Empty for a node.
    id_lower: Text,
}

/// The LAN addresses of nodes, and those that services have of their own.
#[derive(Debug, Clone, Default)]
pub(super) struct AddressIndex(OrdSet<Entry>);

impl AddressIndex {
    /// Indexes a node in place of its previous version.
    pub(super) fn replace_node(&mut self, lower: &Text, versions: [Option<&Node>; 2]) {
        let addresses = versions.map(|node| {
            node.map(|node| Precedence::ALL.map(|it| DualStack::of_node(node, false, it)))
        });
        self.replace(lower, None, addresses);
    }

    /// Indexes a service in place of its previous version.
    pub(super) fn replace_service(
        &mut self,
        node_lower: &Text,
        id_lower: &Text,
        versions: [Option<&Service>; 2],
    ) {
        let addresses = versions.map(|service| {
            service
                .map(|service| Precedence::ALL.map(|it| DualStack::of_service(service, false, it)))
        });
        self.replace(node_lower, Some(id_lower), addresses);
    }

    fn replace(
        &mut self,
        node_lower: &Text,
        id_lower: Option<&Text>,
        [before, after]: [Option<[DualStack<'_>; 2]>; 2],
    ) {
        if before == after {
            return;
        }
        let entries = |addresses: Option<[DualStack<'_>; 2]>| {
            addresses.map(ips).into_iter().flatten().map(|(address, needs_tags)| Entry {
                address,
                needs_tags,
                is_service: id_lower.is_some(),
                node_lower: node_lower.clone(),
                id_lower: id_lower.cloned().unwrap_or_default(),
            })
        };
        for entry in entries(before) {
            self.0.remove(&entry);
        }
        self.0.extend(entries(after));
    }
}

/// Returns the IP addresses with either precedence, each with whether only [`Precedence::Tags`] has it.
fn ips([by_address, by_tags]: [DualStack<'_>; 2]) -> impl Iterator<Item = (IpAddr, bool)> + use<> {
    let by_address = by_address.ips(RecordType::Any);
    let common = by_address.clone().map(|ip| (ip, false));
    let others =
        by_tags.ips(RecordType::Any).filter(move |ip| by_address.clone().all(|it| it != *ip));
    common.chain(others.map(|ip| (ip, true)))
}

/// The owner of an address.
pub(crate) struct Owner<'a> {
    pub(crate) node: &'a Arc<Node>,
    /// The service, if the address is its own and not that of the node.
    pub(crate) service: Option<&'a Arc<Service>>,
    /// Whether it has the address only with [`Precedence::Tags`].
    pub(crate) needs_tags: bool,
}

impl Catalog {
    /// Returns the nodes with an address in a range, and the services with one beside their nodes, sorted by address.
    pub(crate) fn address_owners(
        &self,
        range: RangeInclusive<IpAddr>,
    ) -> impl Iterator<Item = Owner<'_>> {
        let (address, last) = range.into_inner();
        let (node_lower, id_lower) = Default::default();
        let first = Entry { address, needs_tags: false, is_service: false, node_lower, id_lower };
        let entries = self.addresses.0.range(first..).take_while(move |it| it.address <= last);
        entries.filter_map(|it| {
            let service = it.is_service.then(|| self.service(&it.node_lower, &it.id_lower));
            let (node, service) = (self.node(&it.node_lower)?, service.flatten());
            Some(Owner { node, service, needs_tags: it.needs_tags })
        })
    }

    /// Returns the nodes with an address, sorted by name, but those that need tags last.
    pub(crate) fn nodes_at(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Node>> {
        [false, true].into_iter().flat_map(move |needs_tags| {
            let (node_lower, id_lower) = Default::default();
            let first = Entry { address, needs_tags, is_service: false, node_lower, id_lower };
            let entries = self.addresses.0.range(first..).take_while(move |it| {
                it.address == address && it.needs_tags == needs_tags && !it.is_service
            });
            entries.filter_map(|it| self.node(&it.node_lower))
        })
    }
}
