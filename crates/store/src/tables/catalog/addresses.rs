//! The index of nodes and services by IP address, for reverse lookups.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use imbl::OrdSet;
use model::{DualStack, Node, RecordType, Service, Text};

use super::Catalog;

/// An address with its owner. Nodes sort before services.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    address: IpAddr,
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
        let addresses = versions.map(|node| Some(DualStack::of_node(node?, false)));
        self.replace(lower, None, addresses);
    }

    /// Indexes a service in place of its previous version.
    pub(super) fn replace_service(
        &mut self,
        node_lower: &Text,
        id_lower: &Text,
        versions: [Option<&Service>; 2],
    ) {
        let addresses = versions.map(|service| Some(DualStack::of_service(service?, false)));
        self.replace(node_lower, Some(id_lower), addresses);
    }

    fn replace(
        &mut self,
        node_lower: &Text,
        id_lower: Option<&Text>,
        [before, after]: [Option<DualStack<'_>>; 2],
    ) {
        if before == after {
            return;
        }
        let entries = |addresses: Option<DualStack<'_>>| {
            let ips = addresses.map(|it| it.ips(RecordType::Any));
            ips.into_iter().flatten().map(|address| Entry {
                address,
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

impl Catalog {
    /// Returns the nodes with an address in a range, and the services with one beside their nodes, sorted by address.
    pub(crate) fn address_owners(
        &self,
        range: RangeInclusive<IpAddr>,
    ) -> impl Iterator<Item = (&Arc<Node>, Option<&Arc<Service>>)> {
        let (address, last) = range.into_inner();
        let (node_lower, id_lower) = Default::default();
        let first = Entry { address, is_service: false, node_lower, id_lower };
        let entries = self.addresses.0.range(first..).take_while(move |it| it.address <= last);
        entries.filter_map(|it| {
            let service = it.is_service.then(|| self.service(&it.node_lower, &it.id_lower));
            Some((self.node(&it.node_lower)?, service.flatten()))
        })
    }

    /// Returns the nodes with an address, sorted by name.
    pub(crate) fn nodes_at(&self, address: IpAddr) -> impl Iterator<Item = &Arc<Node>> {
        let owners = self.address_owners(address..=address);
        owners.map_while(|(node, service)| service.is_none().then_some(node))
    }
}
