//! The healthy instances of one service, for random selection by position or by address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

use imbl::Vector;
use model::{Instance, RecordType, Text, parse_address};

use crate::budget::RowBudget;

/// An instance without critical checks.
#[derive(Debug, Clone)]
pub(crate) struct HealthyInstance {
    pub(crate) instance: Arc<Instance>,
    /// Whether all its checks are passing.
    pub(crate) is_passing: bool,
    /// See [`InstanceRow`](super::InstanceRow).
    pub(super) may_have_stale_node: bool,
}

/// The healthy instances of a service, in no particular order.
///
/// The order depends on the history of the state and may differ between servers. So it must not influence anything but the
/// random selection.
#[derive(Debug, Clone, Default)]
pub(crate) struct HealthyInstances(Arc<List>);

#[derive(Debug, Default)]
struct List {
    instances: Vector<HealthyInstance>,
    /// The groups by LAN and by WAN address. The first lookup that needs them builds them, which few services ever see.
    by_address: [OnceLock<AddressGroups>; 2],
}

/// A list is cloned only to be changed, which invalidates its groups.
impl Clone for List {
    fn clone(&self) -> Self {
        Self { instances: self.instances.clone(), by_address: Default::default() }
    }
}

impl HealthyInstances {
    pub(crate) fn len(&self) -> usize {
        self.0.instances.len()
    }

    pub(crate) fn get(&self, position: usize) -> Option<&HealthyInstance> {
        self.0.instances.get(position)
    }

    /// Replaces the instance at a position, or appends it. Returns its position.
    pub(super) fn put(&mut self, position: Option<usize>, instance: HealthyInstance) -> usize {
        let instances = self.instances_mut();
        match position {
            Some(position) => instances[position] = instance,
            None => instances.push_back(instance),
        }
        position.unwrap_or(instances.len() - 1)
    }

    /// Removes an instance by moving the last one to its position.
    pub(super) fn swap_remove(&mut self, position: usize) {
        let instances = self.instances_mut();
        if let Some(last) = instances.pop_back().filter(|_| position < instances.len()) {
            instances[position] = last;
        }
    }

    fn instances_mut(&mut self) -> &mut Vector<HealthyInstance> {
        let list = Arc::make_mut(&mut self.0);
        list.by_address = Default::default();
        &mut list.instances
    }

    /// Returns the instances grouped by address; `None` if grouping them exceeds the budget.
    pub(crate) fn by_address(
        &self,
        prefer_wan: bool,
        budget: &RowBudget,
    ) -> Option<&AddressGroups> {
        let cache = &self.0.by_address[usize::from(prefer_wan)];
        if cache.get().is_none() && budget.spend(self.len()) {
            // With `get_or_init`, the event loop could wait for a thread of low priority.
            let _ = cache.set(AddressGroups::new(&self.0.instances, prefer_wan));
        }
        cache.get()
    }
}

/// The kind of an instance's address. In this order, the kinds that answer a DNS record type are adjacent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AddressKind {
    Ipv4,
    HostName,
    Ipv6,
}

impl AddressKind {
    pub(crate) fn of(address: &Text) -> Self {
        match parse_address(address) {
            Some(IpAddr::V4(_)) => Self::Ipv4,
            Some(IpAddr::V6(_)) => Self::Ipv6,
            None => Self::HostName,
        }
    }

    /// Returns the kinds that answer a query of this type. A host name answers through a CNAME record.
    pub(crate) fn answering(record_type: RecordType) -> Option<RangeInclusive<Self>> {
        match record_type {
            RecordType::A => Some(Self::Ipv4..=Self::HostName),
            RecordType::Aaaa => Some(Self::HostName..=Self::Ipv6),
            RecordType::Cname => Some(Self::HostName..=Self::HostName),
            RecordType::Any | RecordType::Srv => Some(Self::Ipv4..=Self::Ipv6),
            RecordType::Other => None,
        }
    }
}

/// One group for each distinct address, sorted by kind.
#[derive(Debug)]
pub(crate) struct AddressGroups(Vec<AddressGroup>);

/// The instances that share an address.
#[derive(Debug)]
pub(crate) struct AddressGroup {
    kind: AddressKind,
    positions: Vec<usize>,
}

impl AddressGroup {
    /// Returns the positions of the instances in [`HealthyInstances`].
    pub(crate) fn positions(&self) -> impl Iterator<Item = usize> {
        self.positions.iter().copied()
    }
}

impl AddressGroups {
    fn new(instances: &Vector<HealthyInstance>, prefer_wan: bool) -> Self {
        let mut by_address: BTreeMap<&Text, Vec<usize>> = BTreeMap::new();
        for (position, healthy) in instances.iter().enumerate() {
            let Instance { node, service, .. } = &*healthy.instance;
            by_address.entry(service.address_on(node, prefer_wan)).or_default().push(position);
        }
        let group =
            |(address, positions)| AddressGroup { kind: AddressKind::of(address), positions };
        let mut groups: Vec<_> = by_address.into_iter().map(group).collect();
        groups.sort_by_key(|group| group.kind);
        Self(groups)
    }

    /// Returns the groups whose address answers a query of this type.
    pub(crate) fn for_record_type(&self, record_type: RecordType) -> &[AddressGroup] {
        let Some(kinds) = AddressKind::answering(record_type) else { return &[] };
        let start = self.0.partition_point(|group| group.kind < *kinds.start());
        let end = self.0.partition_point(|group| group.kind <= *kinds.end());
        &self.0[start..end]
    }
}
