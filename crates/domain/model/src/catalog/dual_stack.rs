//! The addresses of both families at which a node or an instance is reached.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::{Node, RecordType, Service, Text, parse_address};

/// What DNS answers for a node or an instance: its registered address and the tags `lan_ipv4`, `lan_ipv6`,
/// `wan_ipv4` and `wan_ipv6`. A tag wins within its family. One whose value is no address of its family is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DualStack<'a> {
    /// The address of A records.
    pub ipv4: Option<Ipv4Addr>,
    /// The address of AAAA records.
    pub ipv6: Option<Ipv6Addr>,
    /// The registered address, if it is a host name. It stands in for a family without an address.
    pub host: Option<&'a Text>,
}

impl<'a> DualStack<'a> {
    /// Returns the addresses of a node; with `prefer_wan`, those for other datacenters.
    pub fn of_node(node: &'a Node, prefer_wan: bool) -> Self {
        let tagged = |tag: &str| node.tagged_addresses.as_ref()?.get(tag.as_bytes());
        let main = node.address(prefer_wan);
        Self::by_tags(&node.address, prefer_wan.then_some(main), tagged)
    }

    /// Returns the addresses that a service has of its own.
    pub fn of_service(service: &'a Service, prefer_wan: bool) -> Self {
        let tagged = |tag: &str| Some(&service.tagged_addresses().get(tag.as_bytes())?.address);
        let main = service.address_and_port(prefer_wan).0;
        Self::by_tags(&service.address, prefer_wan.then_some(main), tagged)
    }

    /// Returns the addresses of an instance. Those of its node complete them unless the service has a main address.
    pub fn of_instance(node: &'a Node, service: &'a Service, prefer_wan: bool) -> Self {
        let own = Self::of_service(service, prefer_wan);
        if !service.address_and_port(prefer_wan).0.is_empty() {
            return own;
        }
        let Self { ipv4, ipv6, host } = Self::of_node(node, prefer_wan);
        Self { ipv4: own.ipv4.or(ipv4), ipv6: own.ipv6.or(ipv6), host }
    }

    /// `wan` is the main address for another datacenter, which is `lan` unless one is tagged `wan`.
    fn by_tags(
        lan: &'a Text,
        wan: Option<&'a Text>,
        tagged: impl Fn(&str) -> Option<&'a Text>,
    ) -> Self {
        let main = wan.unwrap_or(lan);
        let main_ip = parse_address(main);
        let is_translated = main != lan;
        let choose = |lan_tag, wan_tag, is_of_family: fn(&IpAddr) -> bool| {
            let parse = |text: &Text| parse_address(text).filter(is_of_family);
            // A current Consul fills missing WAN tags with the LAN address. Such a tag must not hide `wan`.
            let by_wan_tag = wan.and_then(|_| tagged(wan_tag)).filter(|text| *text != lan);
            let by_main = main_ip.filter(is_of_family);
            by_wan_tag.and_then(parse).or_else(|| {
                if is_translated && (by_main.is_some() || main_ip.is_none()) {
                    return by_main;
                }
                tagged(lan_tag).and_then(parse).or(by_main)
            })
        };
        Self {
            ipv4: match choose("lan_ipv4", "wan_ipv4", IpAddr::is_ipv4) {
                Some(IpAddr::V4(address)) => Some(address),
                Some(IpAddr::V6(_)) | None => None,
            },
            ipv6: match choose("lan_ipv6", "wan_ipv6", IpAddr::is_ipv6) {
                Some(IpAddr::V6(address)) => Some(address),
                Some(IpAddr::V4(_)) | None => None,
            },
            host: (main_ip.is_none() && !main.is_empty()).then_some(main),
        }
    }

    /// Returns the IP addresses that answer a query of this type, IPv4 first.
    pub fn ips(self, record_type: RecordType) -> impl Iterator<Item = IpAddr> + Clone + use<> {
        let (ipv4, ipv6) = match record_type {
            RecordType::A => (self.ipv4, None),
            RecordType::Aaaa => (None, self.ipv6),
            RecordType::Any | RecordType::Srv => (self.ipv4, self.ipv6),
            RecordType::Cname | RecordType::Other => (None, None),
        };
        ipv4.map(IpAddr::V4).into_iter().chain(ipv6.map(IpAddr::V6))
    }

    /// Returns the host name if it answers a query of this type, for lack of an IP address.
    pub fn host_for(self, record_type: RecordType) -> Option<&'a Text> {
        let has_ip = self.ips(record_type).next().is_some();
        self.host.filter(|_| !has_ip && record_type != RecordType::Other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ServiceAddress;

    /// Splits `address tag=address…`.
    fn split(text: &str) -> (Text, impl Iterator<Item = (Text, Text)>) {
        let mut words = text.split(' ');
        let address = Text::from(words.next().unwrap());
        let pairs = words.map(|pair| pair.split_once('=').unwrap());
        (address, pairs.map(|(tag, address)| (tag.into(), address.into())))
    }

    /// Returns the addresses of an instance for the own and for another datacenter.
    fn shown(node: &str, service: &str) -> [String; 2] {
        let (address, tags) = split(node);
        let node = Node { address, tagged_addresses: Some(tags.collect()), ..Node::default() };
        let (address, tags) = split(service);
        let mut service = Service { address, ..Service::default() };
        let tags = tags.map(|(tag, address)| (tag, ServiceAddress { address, port: 0 }));
        service.set_tagged_addresses(tags.collect());
        [false, true].map(|prefer_wan| {
            let found = DualStack::of_instance(&node, &service, prefer_wan);
            let ips = found.ips(RecordType::Any).map(|ip| ip.to_string());
            Vec::from_iter(ips.chain(found.host.map(Text::to_string))).join(" ")
        })
    }

    #[test]
    fn addresses_of_instances() {
        // Node, service, and the addresses for the own and for another datacenter.
        for (node, service, lan, wan) in [
            ("1.1.1.1", "", "1.1.1.1", "1.1.1.1"),
            ("1.1.1.1 wan=", "", "1.1.1.1", "1.1.1.1"),
            ("1.1.1.1 wan=2.2.2.2", "", "1.1.1.1", "2.2.2.2"),
            ("1.1.1.1 wan=2.2.2.2", "3.3.3.3", "3.3.3.3", "3.3.3.3"),
            ("1.1.1.1 lan_ipv6=::1:1", "", "1.1.1.1 ::1:1", "1.1.1.1 ::1:1"),
            ("::1:1 lan_ipv4=1.1.1.1 wan_ipv6=::1:2", "", "1.1.1.1 ::1:1", "1.1.1.1 ::1:2"),
            ("1.1.1.1 lan_ipv4=1.1.1.2 wan=2.2.2.2", "", "1.1.1.2", "2.2.2.2"),
            ("1.1.1.1 wan=2.2.2.2 wan_ipv4=2.2.2.3", "", "1.1.1.1", "2.2.2.3"),
            ("1.1.1.1 lan_ipv4=1.1.1.1 wan=far.test", "", "1.1.1.1", "far.test"),
            ("1.1.1.1 lan_ipv4=::1:1 lan_ipv6=junk", "", "1.1.1.1", "1.1.1.1"),
            ("db.test lan_ipv6=::1:1", "", "::1:1 db.test", "::1:1 db.test"),
            ("1.1.1.1 lan_ipv6=::1:1", "3.3.3.3", "3.3.3.3", "3.3.3.3"),
            ("1.1.1.1 lan_ipv6=::1:1", " lan_ipv6=::1:3", "1.1.1.1 ::1:3", "1.1.1.1 ::1:3"),
            ("1.1.1.1", "3.3.3.3 wan_ipv6=::1:4", "3.3.3.3", "3.3.3.3 ::1:4"),
            ("1.1.1.1", "3.3.3.3 wan=4.4.4.4 wan_ipv4=3.3.3.3", "3.3.3.3", "4.4.4.4"),
            ("1.1.1.1", " wan=4.4.4.4", "1.1.1.1", "4.4.4.4"),
        ] {
            assert_eq!(shown(node, service), [lan, wan], "{node}, {service}");
        }
    }
}
