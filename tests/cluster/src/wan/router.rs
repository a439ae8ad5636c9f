//! The router between hosts: the test's own network namespace, with one link to each host.

use std::net::Ipv4Addr;
use std::time::Duration;

use harness::namespace::Router;

use super::delay::Delay;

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

/// The router, and the delays that are in effect.
#[derive(Debug)]
pub(super) struct Network {
    router: Router,
    delays: Vec<Delay>,
}

impl Network {
    pub(super) fn new() -> Self {
        Self { router: Router::start().expect("the probe ran the same script"), delays: Vec::new() }
    }

    /// Creates the namespace of a host, and returns the command that runs a program in it.
    ///
    /// Host 10.99.X.Y also has the address 10.98.X.Y, for `advertise_addr_wan`.
    pub(super) fn add_host(&self, name: &str) -> Vec<String> {
        let file = self.router.add_host(name).expect("the probe ran the same script");
        let prefix = harness::namespace::command_in(&file);
        let [_, _, datacenter, host] = Subnet::named(name).address.octets();
        for network in [99, 98] {
            let address = Ipv4Addr::new(10, network, datacenter, host);
            self.router.add_address(name, address).expect("adding an address");
        }
        prefix
    }

    /// Discards packets without an ICMP error.
    pub(super) fn discard(&mut self, from: Subnet, to: Subnet) {
        self.router.discard(&from.cidr(), &to.cidr()).expect("adding a routing rule");
    }

    /// Forwards packets after `time`, until [`Self::heal`].
    pub(super) fn delay(&mut self, from: Subnet, to: Subnet, time: Duration) {
        self.delays.push(Delay::start(from, to, time).expect("opening raw sockets"));
        self.discard(from, to);
    }

    pub(super) fn heal(&mut self) {
        self.router.heal().expect("deleting routing rules");
        self.delays.clear();
    }
}
