//! The router between hosts: the test's own network namespace, with one link to each host.

use std::net::Ipv4Addr;
use std::time::Duration;

use super::delay::Delay;
use crate::sh;

const SETUP: &str = "ip addr add 10.99.0.1/32 dev lo; echo 1 > /proc/sys/net/ipv4/ip_forward";

/// The addresses of a datacenter or of one host.
#[derive(Debug, Clone, Copy)]
pub(super) struct Subnet {
    pub(super) address: Ipv4Addr,
    /// The length of the prefix in bytes.
    length: usize,
}

impl Subnet {
    /// Parses a name such as `dc2`, `b1` or `bc`.
    pub(super) fn named(name: &str) -> Self {
        let (datacenter, host, length) = match *name.as_bytes() {
            [b'd', b'c', digit @ b'1'..=b'9'] => (digit - b'0', 0, 3),
            [letter @ b'a'..=b'i', b'c'] => (letter - b'a' + 1, 9, 4),
            [letter @ b'a'..=b'i', digit @ b'1'..=b'8'] => (letter - b'a' + 1, digit - b'0', 4),
            _ => panic!("{name:?} is neither a host nor a datacenter"),
        };
        Self { address: Ipv4Addr::new(10, 99, datacenter, host), length }
    }

    pub(super) fn contains(self, address: &[u8]) -> bool {
        address.starts_with(&self.address.octets()[..self.length])
    }

    fn cidr(self) -> String {
        format!("{}/{}", self.address, self.length * 8)
    }
}

/// The faults that are in effect.
#[derive(Debug)]
pub(super) struct Router {
    rules: Vec<String>,
    delays: Vec<Delay>,
}

impl Router {
    pub(super) fn start() -> Self {
        sh(SETUP).expect("the probe ran the same script");
        Self { rules: Vec::new(), delays: Vec::new() }
    }

    /// Discards packets without an ICMP error.
    pub(super) fn discard(&mut self, from: Subnet, to: Subnet) {
        let rule = format!("from {} to {} blackhole", from.cidr(), to.cidr());
        sh(&format!("ip rule add {rule}")).expect("adding a routing rule");
        self.rules.push(rule);
    }

    /// Forwards packets after `time`, until [`Self::heal`].
    pub(super) fn delay(&mut self, from: Subnet, to: Subnet, time: Duration) {
        self.delays.push(Delay::start(from, to, time).expect("opening raw sockets"));
        self.discard(from, to);
    }

    pub(super) fn heal(&mut self) {
        for rule in self.rules.drain(..) {
            sh(&format!("ip rule del {rule}")).expect("deleting a routing rule");
        }
        self.delays.clear();
    }
}

/// A script that creates the namespace of a host and links it to the router.
///
/// Host 10.99.X.Y also has the address 10.98.X.Y, for `advertise_addr_wan`. Segmentation offload
/// is off, because [`Delay`] cannot send packets above the MTU.
pub(super) fn host_script(name: &str) -> String {
    let [_, _, datacenter, host] = Subnet::named(name).address.octets();
    format!(
        "ip netns add {name}
         ip link add to-{name} up type veth peer name eth0 gso_max_segs 1 netns {name}
         ip -n {name} link set lo up
         ip -n {name} link set eth0 up
         for address in 10.99.{datacenter}.{host} 10.98.{datacenter}.{host}; do
           ip -n {name} addr add $address/32 dev eth0
           ip route add $address dev to-{name}
         done
         ip -n {name} route add default via 10.99.0.1 dev eth0 onlink"
    )
}

/// A script that fails if the kernel cannot be such a router.
pub(super) fn probe() -> String {
    format!("{SETUP}\n{}\nip rule add to 10.99.1.1 blackhole", host_script("a1"))
}
