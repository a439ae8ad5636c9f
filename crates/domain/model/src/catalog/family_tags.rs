//! The tagged addresses by family, such as `lan_ipv4`, which an agent adds to its node and its services.
//!
//! Those of a node are stored. Those of a service are derived for each response: stored, they would need feature level 3
//! for every service with an IP address. Rows that are written to the catalog directly have only the tags they came with.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use crate::{
    Instance, Node, Service, ServiceAddress, ServiceAddresses, Text, TextMap, node_meta,
    parse_address,
};

/// Returns the LAN tag and the WAN tag for the family of an address.
fn tags(address: IpAddr) -> [&'static str; 2] {
    if address.is_ipv4() { ["lan_ipv4", "wan_ipv4"] } else { ["lan_ipv6", "wan_ipv6"] }
}

/// Returns the tagged addresses by family of an agent that advertises these addresses.
pub fn family_tags(lan: IpAddr, wan: IpAddr) -> TextMap {
    let pairs = [(tags(lan)[0], lan), (tags(wan)[1], wan)];
    pairs.map(|(tag, address)| (Text::from(tag), Text::from(address.to_string()))).into()
}

impl Node {
    /// Returns whether the services of this node have addresses by family: whether an agent that adds them has written it.
    pub fn adds_family_tags(&self) -> bool {
        self.meta.contains_key(node_meta::SEGMENT_KEY.as_bytes())
    }
}

impl Service {
    /// Returns an agent's service as responses show it.
    pub fn with_family_tags(self: &Arc<Self>) -> Arc<Self> {
        let Cow::Owned(addresses) = self.completed_addresses() else { return Arc::clone(self) };
        let mut service = Self::clone(self);
        service.set_tagged_addresses(addresses);
        Arc::new(service)
    }

    /// Returns a service of the catalog as responses show it.
    pub fn shown_on(self: &Arc<Self>, node: &Node) -> Arc<Self> {
        if node.adds_family_tags() { self.with_family_tags() } else { Arc::clone(self) }
    }

    /// Removes the tagged addresses that responses add again, so that a client may register what it has read.
    pub fn remove_family_tags(&mut self) {
        let mut addresses = self.tagged_addresses().clone();
        for (tag, derived) in self.derived_addresses() {
            if addresses.get(tag.as_bytes()) == Some(&derived) {
                addresses.remove(tag.as_bytes());
            }
        }
        self.set_tagged_addresses(addresses);
    }

    /// Removes the tagged addresses that responses have added to the previous version, if all of them have come back.
    ///
    /// They would keep a service at its old address after a client has read it, changed `Address` and registered it.
    pub fn remove_family_tags_of(&mut self, previous: &Self) {
        let mut addresses = self.tagged_addresses().clone();
        let is_echo = previous.derived_addresses().all(|(tag, derived)| {
            previous.tagged_addresses().contains_key(tag.as_bytes())
                || addresses.remove(tag.as_bytes()) == Some(derived)
        });
        if is_echo {
            self.set_tagged_addresses(addresses);
        }
    }

    fn completed_addresses(&self) -> Cow<'_, ServiceAddresses> {
        let mut addresses = Cow::Borrowed(self.tagged_addresses());
        for (tag, derived) in self.derived_addresses() {
            if !addresses.contains_key(tag.as_bytes()) {
                addresses.to_mut().insert(tag.into(), derived);
            }
        }
        addresses
    }

    /// As in Consul, the WAN tag has the service's own address even if another is tagged `wan`.
    fn derived_addresses(&self) -> impl Iterator<Item = (&'static str, ServiceAddress)> {
        let tags = parse_address(&self.address).into_iter().flat_map(tags);
        tags.map(|tag| (tag, ServiceAddress { address: self.address.clone(), port: self.port }))
    }
}

impl Instance {
    /// Returns a copy as responses show it.
    pub fn shown(&self) -> Self {
        Self { service: self.service.shown_on(&self.node), ..self.copy() }
    }

    /// Returns the tagged addresses of the service as responses show them.
    pub fn shown_addresses(&self) -> Cow<'_, ServiceAddresses> {
        if self.node.adds_family_tags() {
            self.service.completed_addresses()
        } else {
            Cow::Borrowed(self.service.tagged_addresses())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_services_of_agents_with_an_ip_address_get_tags() {
        let of_agent = Node { meta: node_meta::of_agent("1.8.0"), ..Node::default() };
        for (node, address, given, expected) in [
            (&of_agent, "10.0.0.1", None, "lan_ipv4=10.0.0.1:80 wan_ipv4=10.0.0.1:80"),
            (&of_agent, "::1", None, "lan_ipv6=::1:80 wan_ipv6=::1:80"),
            (&of_agent, "10.0.0.1", Some("wan_ipv4"), "lan_ipv4=10.0.0.1:80 wan_ipv4=192.0.2.1:1"),
            (&of_agent, "db.example", None, ""),
            (&of_agent, "", Some("wan"), "wan=192.0.2.1:1"),
            (&Node::default(), "10.0.0.1", None, ""),
        ] {
            let mut stored = Service { address: address.into(), port: 80, ..Service::default() };
            let other = ServiceAddress { address: "192.0.2.1".into(), port: 1 };
            stored.set_tagged_addresses(given.map(|tag| (tag.into(), other)).into_iter().collect());
            let mut shown = Service::clone(&Arc::new(stored.clone()).shown_on(node));
            let pairs = shown.tagged_addresses().iter();
            let pairs = pairs.map(|(tag, it)| format!("{tag}={}:{}", it.address, it.port));
            assert_eq!(Vec::from_iter(pairs).join(" "), expected);
            shown.remove_family_tags();
            assert_eq!(shown, stored);
        }
    }

    #[test]
    fn a_moved_service_loses_the_tags_of_its_old_address() {
        let old = Arc::new(Service { address: "10.0.0.1".into(), port: 80, ..Service::default() });
        let read = old.with_family_tags();
        let mut moved = Service { address: "::1".into(), ..Service::clone(&read) };
        let mut dual = moved.clone();
        moved.remove_family_tags_of(&old);
        assert!(moved.tagged_addresses().is_empty());

        // One tag alone isn't what was read, so it is meant.
        let mut tags = read.tagged_addresses().clone();
        tags.remove("wan_ipv4".as_bytes());
        dual.set_tagged_addresses(tags.clone());
        dual.remove_family_tags_of(&old);
        assert_eq!(*dual.tagged_addresses(), tags);
    }

    #[test]
    fn each_address_of_a_node_has_the_tag_of_its_family() {
        let tags = family_tags([10, 0, 0, 1].into(), "2001:db8::1".parse().unwrap());
        let expected = [("lan_ipv4", "10.0.0.1"), ("wan_ipv6", "2001:db8::1")];
        assert_eq!(tags, expected.map(|(tag, address)| (tag.into(), address.into())).into());
    }
}
