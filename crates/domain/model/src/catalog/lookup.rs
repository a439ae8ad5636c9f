//! Read requests of the DNS server.
//!
//! A DNS response contains only a few of many instances, so these requests carry the criteria for selecting them in the
//! store.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{DualStack, Instance, Node, Service, Shuffle, Text};

/// The tag of the address at which other datacenters reach a node.
pub const WAN: &str = "wan";

/// Reads a node, without its services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLookup {
    /// The node's name, ignoring case.
    pub node: Text,
}

/// Reads the node with this address; the first one by name if there are several. For servers without [`ReverseLookup`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressLookup {
    /// The address of a node. Addresses of services are not searched.
    pub address: IpAddr,
}

/// Reads the first visible owner of an address in a range. Nodes come before services, and then names decide.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReverseLookup {
    /// The first address of the range.
    pub first: IpAddr,
    /// The last address of the range.
    pub last: IpAddr,
}

/// A node with an address, or a service with an address of its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressOwner {
    /// The name of the node.
    pub node: Text,
    /// The name of the service; empty if the address is the node's.
    pub service: Text,
}

/// Reads the endpoints of healthy instances of a service, in random order.
///
/// Instances with a critical check, their own or their node's, are left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceLookup {
    /// The service's name, ignoring case.
    pub service: Text,
    /// Returns only instances with this tag, ignoring case.
    pub tag: Option<Text>,
    /// Returns only instances whose checks are all passing.
    pub only_passing: bool,
    /// The type of the records that are built from the endpoints. Endpoints that would give the same record are returned
    /// once.
    pub record_type: RecordType,
    /// Whether nodes are returned with their WAN address if they have one.
    pub prefer_wan: bool,
    /// The maximum number of endpoints to return.
    pub limit: usize,
    /// The seed of the random selection and order.
    pub seed: u64,
    /// Returns only instances that have a port of this name, ignoring case.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub port: Option<Text>,
}

/// The type of the DNS records that are built from endpoints, which decides the endpoints that are suitable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecordType {
    /// SRV: node, address and port, with any kind of address.
    #[serde(rename = "Ports")]
    Srv,
    /// ANY: addresses of both families, or else one host name.
    #[serde(rename = "Addresses")]
    Any,
    /// A: IPv4 addresses, or else one host name, which may resolve to one.
    #[serde(rename = "Ipv4")]
    A,
    /// AAAA: IPv6 addresses, or else one host name.
    #[serde(rename = "Ipv6")]
    Aaaa,
    /// CNAME: one host name.
    #[serde(rename = "Hosts")]
    Cname,
    /// Any other type: no endpoints, only whether there is a healthy instance.
    #[serde(rename = "Nothing")]
    Other,
}

/// The response to [`ServiceLookup`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEndpoints {
    /// Whether there is a healthy instance, even if none has a suitable address.
    pub has_healthy: bool,
    /// The selected endpoints.
    pub endpoints: Vec<Endpoint>,
    /// After a miss of a tag or a prepared query: whether another one ends with a dot and the name that was asked for.
    ///
    /// The name then exists in DNS, without records (RFC 8020). `None` if the server hasn't looked.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub has_names_below: Option<bool>,
}

impl ServiceEndpoints {
    /// Selects up to `limit` distinct endpoints for a record type. Each candidate is healthy, and says whether it is passing.
    ///
    /// A name with a CNAME record has no other records (RFC 2181, section 10.1). So except for SRV, the result has either
    /// endpoints with IP addresses, or the first one with a host name.
    pub fn select<'a>(
        candidates: impl Iterator<Item = (&'a Arc<Node>, &'a Arc<Service>, bool)>,
        record_type: RecordType,
        prefer_wan: bool,
        limit: usize,
    ) -> Self {
        Self::select_distinct(candidates, Distinct::new(record_type, prefer_wan, None), limit)
    }

    fn select_distinct<'a>(
        candidates: impl Iterator<Item = (&'a Arc<Node>, &'a Arc<Service>, bool)>,
        mut selection: Distinct<'a>,
        limit: usize,
    ) -> Self {
        let Distinct { record_type, prefer_wan, .. } = selection;
        let endpoint = |(node, service, is_passing)| {
            Endpoint::new(Arc::clone(node), Arc::clone(service), is_passing)
        };
        let (mut response, mut with_host) = (Self::default(), None);
        for candidate @ (node, service, _) in candidates {
            response.has_healthy = true;
            if record_type == RecordType::Other || response.endpoints.len() >= limit {
                break;
            }
            if selection.insert(node, service) {
                response.endpoints.push(endpoint(candidate));
            } else if with_host.is_none() && response.endpoints.is_empty() {
                let addresses = DualStack::of_instance(node, service, prefer_wan);
                with_host = addresses.host.map(|_| candidate);
            }
        }
        if response.endpoints.is_empty() {
            response.endpoints.extend(with_host.map(endpoint));
        }
        response
    }
}

/// The records of the endpoints that were selected so far.
struct Distinct<'a> {
    record_type: RecordType,
    prefer_wan: bool,
    port_name: Option<Text>,
    ports: BTreeSet<(&'a Text, DualStack<'a>, Option<i64>)>,
    ips: BTreeSet<IpAddr>,
}

impl<'a> Distinct<'a> {
    fn new(record_type: RecordType, prefer_wan: bool, port_name: Option<Text>) -> Self {
        let (ports, ips) = Default::default();
        Self { record_type, prefer_wan, port_name, ports, ips }
    }

    /// Adds the records of an instance, and returns whether any of them is new.
    fn insert(&mut self, node: &'a Node, service: &'a Service) -> bool {
        let Self { record_type, prefer_wan, .. } = *self;
        let mut is_new = false;
        if record_type == RecordType::Srv {
            let port = service.port_number(self.port_name.as_ref(), prefer_wan);
            let addresses = DualStack::of_service(service, prefer_wan);
            is_new = self.ports.insert((&node.name, addresses, port));
        } else {
            for ip in DualStack::of_instance(node, service, prefer_wan).ips(record_type) {
                is_new |= self.ips.insert(ip);
            }
        }
        is_new
    }
}

impl ServiceLookup {
    /// Answers the request from the instances that have its service and tag.
    pub fn among(&self, instances: &[Arc<Instance>]) -> ServiceEndpoints {
        let shuffled = Shuffle::new(instances.len(), self.seed).map(|at| &*instances[at]);
        let healthy = shuffled.filter_map(|Instance { node, service, checks, .. }| {
            let is_passing = checks.iter().all(|check| check.is_passing());
            let is_critical = checks.iter().any(|check| check.is_critical());
            (is_passing || !(self.only_passing || is_critical))
                .then_some((node, service, is_passing))
        });
        self.select(healthy)
    }

    /// Like [`ServiceEndpoints::select`], with the request's record type, port and limit.
    pub fn select<'a>(
        &self,
        candidates: impl Iterator<Item = (&'a Arc<Node>, &'a Arc<Service>, bool)>,
    ) -> ServiceEndpoints {
        let candidates = candidates
            .filter(|(_, service, _)| service.port_number(self.port.as_ref(), false).is_some());
        let selection = Distinct::new(self.record_type, self.prefer_wan, self.port.clone());
        ServiceEndpoints::select_distinct(candidates, selection, self.limit)
    }
}

/// The endpoint of a service instance: its node and service, which hold address and port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// The node that it runs on.
    #[serde(rename = "1")]
    pub node: Arc<Node>,
    /// The service itself.
    #[serde(rename = "2")]
    pub service: Arc<Service>,
    /// The weight of its SRV record at its present health; `None` for the default of 1.
    #[serde(rename = "3", default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u16>,
}

impl Endpoint {
    /// Returns it as a candidate for another selection. Its health only decides which of its two weights it has.
    pub fn as_candidate(&self) -> (&Arc<Node>, &Arc<Service>, bool) {
        let is_passing = self.weight.unwrap_or(1) == self.service.weights().passing;
        (&self.node, &self.service, is_passing)
    }

    /// Creates the endpoint of an instance without critical checks.
    pub fn new(node: Arc<Node>, service: Arc<Service>, is_passing: bool) -> Self {
        let weights = service.weights();
        let weight = if is_passing { weights.passing } else { weights.warning };
        Self { node, service, weight: (weight != 1).then_some(weight) }
    }
}

impl Node {
    /// Returns the node's address; with `prefer_wan`, its WAN address if it has one.
    pub fn address(&self, prefer_wan: bool) -> &Text {
        let wan = self.tagged_addresses.as_ref().filter(|_| prefer_wan);
        wan.and_then(|tagged| tagged.get(WAN.as_bytes()))
            .filter(|address| !address.is_empty())
            .unwrap_or(&self.address)
    }
}

/// Returns whether a name ends with a dot and `suffix`, which must be in lower case.
pub fn is_name_below(name: &Text, suffix: &[u8]) -> bool {
    let name = name.to_lowercase();
    let before = name.strip_suffix(suffix);
    before.is_some_and(|before| before.len() > 1 && before.ends_with(b"."))
}

/// Parses an IP address; `None` if the text is a host name. IPv4-mapped IPv6 addresses become IPv4 addresses.
pub fn parse_address(text: &[u8]) -> Option<IpAddr> {
    match std::str::from_utf8(text).ok()?.parse().ok()? {
        IpAddr::V4(address) => Some(IpAddr::V4(address)),
        IpAddr::V6(address) => Some(canonical(address)),
    }
}

fn canonical(address: Ipv6Addr) -> IpAddr {
    match address.to_ipv4_mapped() {
        Some(address) => IpAddr::V4(address),
        None => IpAddr::V6(address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_are_told_apart_by_their_tagged_addresses() {
        let node = Arc::new(Node::default());
        // The instances as `Address/lan_ipv4`, and the positions of up to two selected ones.
        for (instances, expected) in [
            ("1.1.1.1/9.9.9.9 2.2.2.2/9.9.9.9 3.3.3.3/ 4.4.4.4/", vec![0, 2]),
            ("1.1.1.1/8.8.8.8 1.1.1.1/9.9.9.9 3.3.3.3/", vec![0, 1]),
            ("db.test/9.9.9.9", vec![0]),
            ("a.test/ b.test/", vec![0]),
            ("a.test/ 2.2.2.2/", vec![1]),
        ] {
            let services = Vec::from_iter(instances.split(' ').zip(0..).map(|(text, port)| {
                let (address, tag) = text.split_once('/').unwrap();
                let mut service = Service { address: address.into(), port, ..Service::default() };
                let tagged = crate::ServiceAddress { address: tag.into(), port };
                service.set_tagged_addresses([("lan_ipv4".into(), tagged)].into());
                Arc::new(service)
            }));
            let candidates = services.iter().map(|service| (&node, service, true));
            let selected = ServiceEndpoints::select(candidates, RecordType::A, false, 2);
            let found = Vec::from_iter(selected.endpoints.iter().map(|it| it.service.port));
            assert_eq!(found, expected, "{instances}");
        }
    }

    #[test]
    fn parses_addresses() {
        for (text, expected) in [
            ("10.0.0.1", Some("10.0.0.1")),
            ("::1", Some("::1")),
            ("::ffff:10.0.0.1", Some("10.0.0.1")),
            ("", None),
            ("10.0.0.1:80", None),
            ("db.example.com", None),
            ("10.0.0.256", None),
        ] {
            let expected = expected.map(|text| text.parse::<IpAddr>().unwrap());
            assert_eq!(parse_address(text.as_bytes()), expected, "{text}");
        }
        assert_eq!(parse_address(b"\xff\x00"), None);
    }
}
