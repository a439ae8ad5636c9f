//! Addresses and network namespaces for clusters that run side by side.

use std::net::Ipv4Addr;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};

use crate::cluster::Host;
use crate::namespace::Router;
use crate::ports::Ports;

/// How the processes reach each other.
#[derive(Debug, Clone, Copy)]
pub enum Network {
    /// Each has a loopback address.
    Loopback,
    /// Each has a network namespace, behind a router that can drop its packets. Routing costs CPU time of its own.
    Routed,
}

/// Returns hosts with the default ports, in a network of 256 addresses that no other cluster of this process has.
///
/// # Errors
/// If the kernel refuses, as it does outside of the [namespaces](crate::namespace::enter) of a drill.
pub fn hosts(network: Network, count: usize) -> Result<Vec<Host>> {
    // It stays locked, so that only one cluster at a time changes the mounts of `ip netns`.
    static SUBNETS: Mutex<u8> = Mutex::new(0);
    let mut subnet = SUBNETS.lock().unwrap_or_else(PoisonError::into_inner);
    *subnet = subnet.checked_add(1).context("more than 255 clusters")?;
    let router = Router::start()?;
    let host = |number: u8| {
        let (address, namespace) = match network {
            Network::Loopback => (Ipv4Addr::new(127, *subnet, 0, number), None),
            Network::Routed => {
                let (name, address) =
                    (format!("p{subnet}-{number}"), Ipv4Addr::new(10, 41, *subnet, number));
                let file = router.add_host(&name)?;
                router.add_address(&name, address)?;
                (address, Some(file))
            }
        };
        Ok(Host { address, ports: Ports::DEFAULT, command_prefix: Vec::new(), namespace })
    };
    (1..=u8::try_from(count)?).map(host).collect()
}
