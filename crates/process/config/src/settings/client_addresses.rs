//! The bind addresses of HTTP, HTTPS and DNS: `client_addr` and the group `addresses`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use super::network::parse_ip;
use crate::field::Text;
use crate::keys::Values;
use crate::location::Problem;

/// The address of an HTTP or HTTPS listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listener {
    /// A TCP address.
    Tcp(SocketAddr),
    /// A unix socket. An existing file at the path is replaced.
    Unix(PathBuf),
}

/// An element of `client_addr` or of a key in `addresses`: a bind address without a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientAddr {
    /// An IP address.
    Ip(IpAddr),
    /// A unix socket.
    Unix(PathBuf),
}

/// Why a string is not a [`ClientAddr`].
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidAddress {
    #[error("a unix socket needs a path, as in unix:///run/consul.sock")]
    NoPath,
    #[error("Failed to parse IP: {0}")]
    Ip(String),
}

impl ClientAddr {
    fn parse(text: &str) -> Result<Self, InvalidAddress> {
        match text.strip_prefix("unix://") {
            Some("") => Err(InvalidAddress::NoPath),
            Some(path) => Ok(Self::Unix(PathBuf::from(path))),
            None => parse_ip(text).map(Self::Ip).ok_or_else(|| InvalidAddress::Ip(text.to_owned())),
        }
    }

    fn at(self, port: u16) -> Listener {
        match self {
            Self::Ip(ip) => Listener::Tcp(SocketAddr::new(ip, port)),
            Self::Unix(path) => Listener::Unix(path),
        }
    }
}

/// Parses addresses that are separated by white space, and drops repeated ones.
pub(super) fn parse_list(text: &str) -> Result<Vec<ClientAddr>, InvalidAddress> {
    let mut addresses = Vec::new();
    for word in text.split_whitespace() {
        match ClientAddr::parse(word) {
            Ok(address) if addresses.contains(&address) => {}
            Ok(address) => addresses.push(address),
            // The path of a single socket may contain spaces.
            Err(error) => return ClientAddr::parse(text).map(|whole| vec![whole]).or(Err(error)),
        }
    }
    if addresses.is_empty() {
        addresses.push(ClientAddr::parse(text)?);
    }
    Ok(addresses)
}

/// Returns the listeners of `field`, or else of `client_addr`; none without a port.
pub(super) fn listeners(
    field: Text<'_>,
    client_addr: &[ClientAddr],
    port: Option<u16>,
) -> Result<Vec<Listener>, Problem> {
    let protocol = field.path.trim_start_matches("addresses.").to_uppercase();
    let is_ip = |address: &ClientAddr| matches!(address, ClientAddr::Ip(_));
    let mut addresses = client_addr.to_vec();
    if let Some(text) = field.given() {
        addresses = parse_list(text)
            .map_err(|error| field.problem(format!("Invalid {protocol} bind address: {error}")))?;
    } else if protocol != "HTTP" && addresses.iter().any(is_ip) {
        // Only HTTP is served on unix sockets.
        addresses.retain(is_ip);
    }
    Ok(addresses.into_iter().filter_map(|address| Some(address.at(port?))).collect())
}

/// Returns the DNS bind addresses, which cannot be unix sockets.
pub(super) fn dns_listeners(
    values: &Values<'_>,
    client_addr: &[ClientAddr],
    port: Option<u16>,
) -> Result<Vec<SocketAddr>, Problem> {
    if port.is_none() {
        return Ok(Vec::new());
    }
    let address = |listener| match listener {
        Listener::Tcp(address) => Ok(address),
        Listener::Unix(path) => Err(Problem::of(
            if values.addresses_dns.is_set() { values.addresses_dns } else { values.client_addr }
                .path,
            format!(
                "Invalid DNS bind address: cannot serve DNS on the unix socket {}; set addresses.dns to an IP address, \
                 or disable DNS with a negative ports.dns",
                path.display()
            ),
        )),
    };
    listeners(values.addresses_dns, client_addr, port)?.into_iter().map(address).collect()
}
