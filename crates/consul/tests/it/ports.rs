//! Ports for the agents of these tests, which all listen on 127.0.0.1.

/// Returns ports that are free for TCP and UDP, and reserves them until this process ends.
pub(crate) fn free_ports<const N: usize>() -> [u16; N] {
    harness::free_ports(std::net::Ipv4Addr::LOCALHOST)
}
