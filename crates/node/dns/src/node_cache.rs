//! A cache of node names and addresses that detects empty non-terminals: names without records that have names below them (RFC 8499, section 7).
//!
//! NXDOMAIN means that there is nothing below a name either (RFC 8020), and a resolver that minimises queries (RFC 9156) looks up a name label by label from the right.
//! So if there is a node `web.example.com`, `com.node.consul` exists and has an answer without records.
//! The nodes are listed only after a lookup that found none, and the list is cached: many clients append search domains to every name that they look up.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use locks::Mutex;
use model::{Node, Text, parse_address};

/// The shortest and the longest time for which a list of nodes is cached.
const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(60);

/// The time for which a list is cached per node in it, since long lists cost more.
const TTL_PER_NODE: Duration = Duration::from_millis(20);

/// The node names and addresses of each datacenter that was looked up.
#[derive(Debug, Default)]
pub(crate) struct NodeCache(Mutex<BTreeMap<Text, CacheEntry>>);

#[derive(Debug)]
struct CacheEntry {
    nodes: Arc<NodeNames>,
    expires: Instant,
}

/// The node names and addresses of a datacenter.
#[derive(Debug, Default)]
pub(crate) struct NodeNames {
    /// The parts of node names after each dot, in lower case.
    suffixes: BTreeSet<Vec<u8>>,
    addresses: Vec<IpAddr>,
}

impl NodeCache {
    /// Returns the cached nodes of a datacenter.
    ///
    /// After the entry has expired, one caller gets `None` and has to refresh it; the others keep getting the old list meanwhile.
    pub(crate) fn get(&self, datacenter: &Text, now: Instant) -> Option<Arc<NodeNames>> {
        let mut entry = self.0.lock();
        let entry = entry.get_mut(datacenter)?;
        if now >= entry.expires {
            entry.expires = now + TTL_MIN;
            return None;
        }
        Some(Arc::clone(&entry.nodes))
    }

    /// Caches a new list of nodes.
    pub(crate) fn insert(
        &self,
        datacenter: &Text,
        nodes: &[Arc<Node>],
        now: Instant,
    ) -> Arc<NodeNames> {
        let count = u32::try_from(nodes.len()).unwrap_or(u32::MAX);
        let ttl = TTL_PER_NODE.saturating_mul(count).clamp(TTL_MIN, TTL_MAX);
        let nodes = Arc::new(NodeNames::new(nodes));
        let entry = CacheEntry { nodes: Arc::clone(&nodes), expires: now + ttl };
        let mut entries = self.0.lock();
        entries.insert(datacenter.clone(), entry);
        nodes
    }
}

impl NodeNames {
    fn new(nodes: &[Arc<Node>]) -> Self {
        let mut suffixes = BTreeSet::new();
        for node in nodes {
            let name = node.name.to_lowercase();
            let dots = name.iter().enumerate().filter(|(_, byte)| **byte == b'.');
            suffixes.extend(dots.map(|(at, _)| name[at + 1..].to_vec()));
        }
        Self {
            suffixes,
            addresses: nodes.iter().filter_map(|node| parse_address(&node.address)).collect(),
        }
    }

    /// Whether a node name ends with a dot and `name`, which must be in lower case.
    pub(crate) fn has_below(&self, name: &[u8]) -> bool {
        self.suffixes.contains(name)
    }

    /// Whether a node has an address in this network.
    pub(crate) fn has_address_in(&self, network: Network) -> bool {
        self.addresses.iter().any(|address| network.contains(*address))
    }
}

/// An IP network, which a partial reverse name such as `10.in-addr.arpa` stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Network {
    /// The first address of the network.
    pub(crate) address: IpAddr,
    /// The prefix length in bits, at least 1.
    pub(crate) length: u32,
}

impl Network {
    /// Returns the last address of the network.
    pub(crate) fn last(self) -> IpAddr {
        match self.address {
            IpAddr::V4(first) => {
                let hosts = u32::MAX.checked_shr(self.length).unwrap_or(0);
                IpAddr::V4((first.to_bits() | hosts).into())
            }
            IpAddr::V6(first) => {
                let hosts = u128::MAX.checked_shr(self.length).unwrap_or(0);
                IpAddr::V6((first.to_bits() | hosts).into())
            }
        }
    }

    fn contains(self, address: IpAddr) -> bool {
        match (self.address, address) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros() >= self.length
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros() >= self.length
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(nodes: &[(&str, &str)]) -> Vec<Arc<Node>> {
        let node = |(name, address): &(&str, &str)| {
            Arc::new(Node {
                name: Text::from(*name),
                address: Text::from(*address),
                ..Node::default()
            })
        };
        nodes.iter().map(node).collect()
    }

    #[test]
    fn finds_suffixes_and_networks_of_nodes() {
        let nodes = NodeNames::new(&nodes(&[
            ("Web.Example.com", "10.1.2.3"),
            ("db", "2001:db8::1"),
            ("far", "far.example.com"),
        ]));
        for (name, expected) in [
            ("example.com", true),
            ("com", true),
            ("ample.com", false),
            ("web.example.com", false),
            ("db", false),
        ] {
            assert_eq!(nodes.has_below(name.as_bytes()), expected, "{name}");
        }
        for (address, length, expected) in [
            ("10.0.0.0", 8, true),
            ("10.1.2.0", 24, true),
            ("10.1.3.0", 24, false),
            ("2000::", 4, true),
            ("2001:db8::", 124, true),
            ("2001:db9::", 32, false),
        ] {
            let address = address.parse().unwrap();
            let network = Network { address, length };
            assert_eq!(nodes.has_address_in(network), expected, "{network:?}");
        }
    }

    #[test]
    fn an_expired_list_is_refreshed_by_one_caller() {
        let (cache, local, now) = (NodeCache::default(), Text::from("dc1"), Instant::now());
        assert!(cache.get(&local, now).is_none());
        cache.insert(&local, &nodes(&[("a.b", "10.0.0.1")]), now);
        let later = now + Duration::from_millis(999);
        assert!(cache.get(&local, later).unwrap().has_below(b"b"));
        let due = now + TTL_MIN;
        assert!(cache.get(&local, due).is_none());
        assert!(cache.get(&local, due).is_some());
        assert!(cache.get(&Text::from("dc2"), now).is_none());
    }
}
