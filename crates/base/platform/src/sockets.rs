//! Listening sockets, whose wildcard address can cover IPv4 and IPv6.
//!
//! Such a socket is one of IPv6, on which IPv4 peers have mapped addresses like `::ffff:10.0.0.1` (RFC 3493, section 3.7).
//! Pass each peer's address through [`canonical`].

use std::io;
use std::net::{Ipv6Addr, SocketAddr, TcpListener, UdpSocket};

pub use socket2::Socket;
use socket2::{Domain, Type};

/// Maximum number of attempts to find a port that is free for both TCP and UDP.
const PORT_ATTEMPTS: usize = 16;

/// The address families on which a wildcard listens. A specific address has only its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Families {
    /// IPv4 for `0.0.0.0`. For `::` the system decides, as Linux does by `net.ipv6.bindv6only`.
    System,
    /// Only that of the address, which leaves the other one to another socket.
    Own,
    /// Both, as in Go. Where that fails, as on a host without IPv6, those of [`System`](Self::System).
    Both,
}

/// Sets options of a TCP socket before it listens. Accepted sockets inherit most of them.
pub type Configure = fn(&Socket) -> io::Result<()>;

/// Opens a TCP listener that doesn't block.
pub fn tcp(
    address: SocketAddr,
    families: Families,
    backlog: i32,
    configure: Configure,
) -> io::Result<TcpListener> {
    open(address, families, |endpoint| endpoint.tcp(backlog, configure))
}

/// Opens a TCP listener and a UDP socket with the same port and families. Port 0 picks one that is free for both.
pub fn tcp_and_udp(
    address: SocketAddr,
    families: Families,
    backlog: i32,
    configure: Configure,
) -> io::Result<(TcpListener, UdpSocket)> {
    open(address, families, |endpoint| {
        let mut attempts = if address.port() == 0 { PORT_ATTEMPTS } else { 1 };
        loop {
            attempts -= 1;
            let tcp = endpoint.tcp(backlog, configure)?;
            let udp = endpoint.socket(Type::DGRAM)?;
            match udp.bind(&tcp.local_addr()?.into()) {
                Ok(()) => return Ok((tcp, udp.into())),
                Err(error) if attempts == 0 => return Err(error),
                Err(_) => {}
            }
        }
    })
}

/// Converts a mapped address to IPv4. Others stay as they are, with their scope.
pub fn canonical(address: SocketAddr) -> SocketAddr {
    let ip = address.ip().to_canonical();
    if ip.is_ipv4() { SocketAddr::new(ip, address.port()) } else { address }
}

fn open<T>(
    address: SocketAddr,
    families: Families,
    bind: impl Fn(Endpoint) -> io::Result<T>,
) -> io::Result<T> {
    let own = Endpoint {
        address,
        only_v6: (families == Families::Own && address.is_ipv6()).then_some(true),
    };
    if families != Families::Both || !address.ip().is_unspecified() {
        return bind(own);
    }
    let both = (Ipv6Addr::UNSPECIFIED, address.port()).into();
    bind(Endpoint { address: both, only_v6: Some(false) }).or_else(|error| {
        let sockets = bind(own)?;
        let other = if address.is_ipv4() { "IPv6" } else { "IPv4" };
        if error.kind() == io::ErrorKind::AddrInUse {
            tracing::warn!("listening on {address} without {other}, where the port is in use");
        } else {
            tracing::info!("listening on {address} without {other}: {error}");
        }
        Ok(sockets)
    })
}

/// An address to bind, and the value of `IPV6_V6ONLY` if it is set.
#[derive(Clone, Copy)]
struct Endpoint {
    address: SocketAddr,
    only_v6: Option<bool>,
}

impl Endpoint {
    fn socket(self, kind: Type) -> io::Result<Socket> {
        let socket = Socket::new(Domain::for_address(self.address), kind, None)?;
        socket.set_nonblocking(true)?;
        if let Some(only_v6) = self.only_v6 {
            socket.set_only_v6(only_v6)?;
        }
        Ok(socket)
    }

    fn tcp(self, backlog: i32, configure: Configure) -> io::Result<TcpListener> {
        let socket = self.socket(Type::STREAM)?;
        socket.set_reuse_address(true)?;
        configure(&socket)?;
        socket.bind(&self.address.into())?;
        socket.listen(backlog)?;
        Ok(socket.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mapped_addresses_change() {
        for (given, expected) in [
            ("[::ffff:10.0.0.1]:7", "10.0.0.1:7"),
            ("10.0.0.1:7", "10.0.0.1:7"),
            ("[fe80::1%3]:7", "[fe80::1%3]:7"),
        ] {
            assert_eq!(canonical(given.parse().unwrap()).to_string(), expected);
        }
    }

    #[test]
    fn a_host_without_ipv6_listens_on_ipv4() {
        let bind = |endpoint: Endpoint| match endpoint.address {
            SocketAddr::V4(address) => Ok(address.to_string()),
            SocketAddr::V6(_) => Err(rustix::io::Errno::AFNOSUPPORT.into()),
        };
        assert_eq!(open("0.0.0.0:7".parse().unwrap(), Families::Both, bind).unwrap(), "0.0.0.0:7");
        assert!(open("[::]:7".parse().unwrap(), Families::Both, bind).is_err());
    }
}
