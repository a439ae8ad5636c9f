//! Host information that the configuration depends on: host name, addresses and users.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use if_addrs::IfAddr;
use nix::net::if_::InterfaceFlags;

use super::template;
pub use super::template::TemplateError;

/// The host properties from which defaults are derived. It is plain data, so that tests can
/// describe any host.
#[derive(Debug, Clone, Default)]
pub struct Host {
    /// The host's name; empty when it has none.
    pub name: String,
    /// The addresses of the network interfaces, in their order.
    pub interfaces: Vec<Interface>,
}

/// One address of one network interface.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// The interface's name, such as `eth0`.
    pub name: String,
    /// The address.
    pub address: IpAddr,
    /// The length of the network's prefix, in bits.
    pub prefix_length: u8,
    /// The interface's flags.
    pub flags: InterfaceFlags,
    /// Whether the IPv4 default route uses this interface.
    pub has_default_route: bool,
}

/// Why this host has no address for a setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// There is no private IPv4 address.
    #[error("No private IP address found")]
    NoPrivate,
    /// There are several private IPv4 addresses.
    #[error("Multiple private IPs found. Please configure one.")]
    SeveralPrivate,
    /// There is no public IPv6 address.
    #[error("No public IPv6 address found")]
    NoPublic,
    /// There are several public IPv6 addresses.
    #[error("Multiple public IPv6 addresses found. Please configure one.")]
    SeveralPublic,
    /// This template yields no address.
    #[error("No addresses found for {0}, please configure one.")]
    NoMatch(String),
    /// A template yields these addresses where one is needed.
    #[error("Multiple addresses found ({0:?}), please configure one.")]
    SeveralMatches(String),
    /// This template is invalid.
    #[error("address template {0}: {1}")]
    Template(String, TemplateError),
}

impl Interface {
    /// Describes a running interface whose network has only this address.
    pub fn new(name: &str, address: IpAddr) -> Self {
        Self {
            name: name.to_owned(),
            address,
            prefix_length: if address.is_ipv4() { 32 } else { 128 },
            flags: InterfaceFlags::IFF_UP | InterfaceFlags::IFF_RUNNING,
            has_default_route: false,
        }
    }
}

impl Host {
    /// Reads the name and the network interfaces of this machine.
    pub fn detect() -> Self {
        let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
        let entries = nix::ifaddrs::getifaddrs().into_iter().flatten();
        let flags: BTreeMap<_, _> =
            entries.map(|entry| (entry.interface_name, entry.flags)).collect();
        let default = platform::default_interface();
        let describe = |interface: if_addrs::Interface| Interface {
            address: interface.ip(),
            prefix_length: match &interface.addr {
                IfAddr::V4(address) => address.prefixlen,
                IfAddr::V6(address) => address.prefixlen,
            },
            flags: flags.get(&interface.name).copied().unwrap_or(InterfaceFlags::empty()),
            has_default_route: default.as_ref() == Some(&interface.name),
            name: interface.name,
        };
        Self {
            name: rustix::system::uname().nodename().to_string_lossy().into_owned(),
            interfaces: interfaces.into_iter().map(describe).collect(),
        }
    }

    /// Returns the default advertise address: the only private IPv4 address, or loopback if there
    /// is none.
    ///
    /// # Errors
    /// If there is no candidate, or more than one.
    pub fn private_ipv4(&self) -> Result<IpAddr, AddressError> {
        let mut candidates: Vec<Ipv4Addr> =
            self.ipv4().filter(|ip| is_private(*ip) && !ip.is_loopback()).collect();
        if candidates.is_empty() {
            candidates = self.ipv4().filter(Ipv4Addr::is_loopback).collect();
        }
        match candidates[..] {
            [] => Err(AddressError::NoPrivate),
            [only] => Ok(IpAddr::V4(only)),
            _ => Err(AddressError::SeveralPrivate),
        }
    }

    /// Returns the default advertise address for the bind address `[::]`: the only public IPv6
    /// address.
    ///
    /// # Errors
    /// If there is no candidate, or more than one.
    pub fn public_ipv6(&self) -> Result<IpAddr, AddressError> {
        let candidates: Vec<IpAddr> = self
            .running()
            .filter(|address| matches!(address, IpAddr::V6(ip) if is_public_v6(ip)))
            .collect();
        match candidates[..] {
            [] => Err(AddressError::NoPublic),
            [only] => Ok(only),
            _ => Err(AddressError::SeveralPublic),
        }
    }

    /// Expands an address template such as `{{ GetPrivateIP }}` or `{{ GetInterfaceIP "eth0" }}`.
    /// Other text is returned unchanged.
    ///
    /// # Errors
    /// If the template is unsupported or does not yield exactly one address.
    pub fn resolve(&self, text: &str) -> Result<String, AddressError> {
        let addresses = self.resolve_all(text)?;
        if addresses != text && addresses.contains(char::is_whitespace) {
            return Err(AddressError::SeveralMatches(addresses));
        }
        Ok(addresses)
    }

    /// Like [`Self::resolve`], but may yield several addresses, separated by white space.
    pub(super) fn resolve_all(&self, text: &str) -> Result<String, AddressError> {
        if !text.contains("{{") {
            return Ok(text.to_owned());
        }
        match template::expand(text, self).as_deref().map(str::trim) {
            Ok("") => Err(AddressError::NoMatch(text.to_owned())),
            Ok(addresses) => Ok(addresses.to_owned()),
            Err(reason) => Err(AddressError::Template(text.to_owned(), reason.clone())),
        }
    }

    /// Returns the addresses of the interfaces that have a link.
    pub(super) fn running(&self) -> impl Iterator<Item = IpAddr> {
        let running =
            self.interfaces.iter().filter(|it| it.flags.contains(InterfaceFlags::IFF_RUNNING));
        running.map(|interface| interface.address)
    }

    fn ipv4(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.running().filter_map(|address| match address {
            IpAddr::V4(ip) => Some(ip),
            IpAddr::V6(_) => None,
        })
    }
}

/// Whether `ip` is a private IPv4 address other than loopback.
pub(super) fn is_private_v4(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if is_private(ip) && !ip.is_loopback())
}

pub(super) fn is_public(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => !is_private(ip),
        IpAddr::V6(ip) => is_public_v6(&ip),
    }
}

/// Whether the original treats `ip` as private: RFC 1918, loopback, link-local or 100.64.0.0/10.
fn is_private(ip: Ipv4Addr) -> bool {
    let [a, b, ..] = ip.octets();
    ip.is_private() || ip.is_loopback() || ip.is_link_local() || (a == 100 && b & 0xc0 == 64)
}

fn is_public_v6(ip: &std::net::Ipv6Addr) -> bool {
    !(ip.is_loopback()
        || ip.is_unspecified()
        || ip.is_unicast_link_local()
        || ip.is_unique_local()
        || ip.is_multicast())
}

/// The numeric id of a user, given by id or by name.
pub fn user_id(user: &str) -> Option<u32> {
    user.parse().ok().or_else(|| platform::user_id(user))
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn host(addresses: &[&str]) -> Host {
        Host {
            name: "host".to_owned(),
            interfaces: addresses
                .iter()
                .map(|address| Interface::new("eth0", address.parse().unwrap()))
                .collect(),
        }
    }

    #[test]
    fn finds_the_address_to_advertise() {
        let cases: &[(&[&str], Result<&str, &str>)] = &[
            (&["127.0.0.1", "10.1.2.3"], Ok("10.1.2.3")),
            (&["127.0.0.1", "8.8.8.8", "100.100.0.1"], Ok("100.100.0.1")),
            (&["127.0.0.1", "::1"], Ok("127.0.0.1")),
            (&["127.0.0.1", "8.8.8.8"], Ok("127.0.0.1")),
            (&["8.8.8.8"], Err("No private IP address found")),
            (
                &["10.0.0.1", "192.168.0.1"],
                Err("Multiple private IPs found. Please configure one."),
            ),
        ];
        for (addresses, expected) in cases {
            let found = host(addresses)
                .private_ipv4()
                .map(|ip| ip.to_string())
                .map_err(|it| it.to_string());
            assert_eq!(found.as_deref().map_err(String::as_str), *expected, "{addresses:?}");
        }
        assert_eq!(
            host(&["::1", "fe80::1", "2001:db8::1"]).public_ipv6(),
            Ok("2001:db8::1".parse().unwrap())
        );
    }

    #[test]
    fn resolves_address_templates() {
        let machine = host(&["127.0.0.1", "10.1.2.3", "192.168.0.1", "8.8.8.8"]);
        let cases = [
            ("10.0.0.9", Ok("10.0.0.9")),
            ("{{ GetPrivateIP }}", Ok("10.1.2.3")),
            ("{{GetPublicIP}}", Ok("8.8.8.8")),
            ("{{ GetPublicIPs }}", Ok("8.8.8.8")),
            ("{{ GetInterfaceIP \"eth0\" }}", Ok("127.0.0.1")),
            (
                "{{ GetPrivateIPs }}",
                Err("Multiple addresses found (\"10.1.2.3 192.168.0.1\"), please configure one."),
            ),
            (
                "{{ GetInterfaceIP \"eth9\" }}",
                Err("No addresses found for {{ GetInterfaceIP \"eth9\" }}, please configure one."),
            ),
            ("{{ GetAll }}", Err("address template {{ GetAll }}: 'GetAll' is not supported")),
        ];
        for (text, expected) in cases {
            let resolved = machine.resolve(text);
            assert_eq!(
                resolved.map_err(|it| it.to_string()).as_deref().map_err(String::as_str),
                expected
            );
        }
    }

    #[test]
    fn resolves_user_ids() {
        assert_eq!(user_id("1234"), Some(1234));
        assert_eq!(user_id("root"), Some(0));
        assert_eq!(user_id("no such user"), None);
        assert_eq!(user_id(""), None);
    }
}
