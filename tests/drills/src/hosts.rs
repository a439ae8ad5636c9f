//! Addresses and network namespaces for clusters that run side by side.

use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use harness::namespace::Router;
use harness::{Host, Ports};

/// How the processes reach each other.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Network {
    Loopback,
    /// Each has a network namespace, behind a router that can drop its packets. Routing costs CPU time of its own.
    Routed,
}

/// Returns hosts that no other cluster has.
pub(crate) fn hosts(router: &Router, network: Network, count: usize) -> Result<Vec<Host>> {
    // It stays locked, so that only one cluster at a time changes the mounts of `ip netns`.
    static SITES: Mutex<u8> = Mutex::new(0);
    let mut site = SITES.lock().unwrap_or_else(PoisonError::into_inner);
    *site = site.checked_add(1).context("more than 255 clusters")?;
    let host = |number: u8| {
        let (address, namespace) = match network {
            Network::Loopback => (Ipv4Addr::new(127, *site, 0, number), None),
            Network::Routed => {
                let (name, address) =
                    (format!("p{site}-{number}"), Ipv4Addr::new(10, 41, *site, number));
                let file = router.add_host(&name)?;
                router.add_address(&name, address)?;
                (address, Some(file))
            }
        };
        Ok(Host { address, ports: Ports::DEFAULT, command_prefix: Vec::new(), namespace })
    };
    (1..=u8::try_from(count)?).map(host).collect()
}
