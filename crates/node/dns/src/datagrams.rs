//! The UDP socket, which answers from the address that received the request.
//!
//! Clients only accept answers from the address that they sent their request to.
//! If a socket is bound to a wildcard address, the kernel would choose the source address of an answer by the route to the client.
//! So such a socket asks the kernel for the destination of each datagram (`IP_PKTINFO`), and sets it as the source of the answer.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::cmsg_space;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::sockopt::{Ipv4PacketInfo, Ipv6RecvPacketInfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// The UDP socket of the server.
#[derive(Debug)]
pub(crate) struct Datagrams {
    socket: UdpSocket,
    /// Whether answers need an explicit source address.
    sets_source: bool,
}

/// The sender of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Client {
    pub(crate) address: SocketAddr,
    /// The address that received the datagram; known only for wildcard sockets.
    local_address: Option<IpAddr>,
}

impl Datagrams {
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Self> {
        let address = socket.local_addr()?.ip();
        // macOS fills in other fields, and treats dual-stack sockets differently. Its kernel chooses the source.
        let sets_source = address.is_unspecified() && cfg!(target_os = "linux");
        match address {
            _ if !sets_source => {}
            IpAddr::V4(_) => setsockopt(&socket, Ipv4PacketInfo, &true)?,
            // It covers IPv4 datagrams on this socket, too.
            IpAddr::V6(_) => setsockopt(&socket, Ipv6RecvPacketInfo, &true)?,
        }
        Ok(Self { socket, sets_source })
    }

    /// Waits for the next datagram.
    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Client)> {
        if self.sets_source {
            let receive = || receive_with_local_address(&self.socket, buffer);
            return self.socket.async_io(Interest::READABLE, receive).await;
        }
        let (length, address) = self.socket.recv_from(buffer).await?;
        Ok((length, Client::new(address)))
    }

    /// Returns the next datagram if one is queued, or else [`io::ErrorKind::WouldBlock`].
    pub(crate) fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Client)> {
        if self.sets_source {
            let receive = || receive_with_local_address(&self.socket, buffer);
            return self.socket.try_io(Interest::READABLE, receive);
        }
        let (length, address) = self.socket.try_recv_from(buffer)?;
        Ok((length, Client::new(address)))
    }

    /// Sends an answer from the address that received the request.
    pub(crate) async fn send(&self, answer: &[u8], client: Client) -> io::Result<()> {
        match client.local_address {
            Some(source) => {
                let send = || send_from_local_address(&self.socket, answer, client.address, source);
                self.socket.async_io(Interest::WRITABLE, send).await
            }
            None => self.socket.send_to(answer, client.address).await.map(|_| ()),
        }
    }
}

impl Client {
    fn new(address: SocketAddr) -> Self {
        Self { address, local_address: None }
    }
}

fn receive_with_local_address(
    socket: &UdpSocket,
    buffer: &mut [u8],
) -> io::Result<(usize, Client)> {
    let mut control = cmsg_space!(in6_pktinfo);
    let mut buffers = [IoSliceMut::new(buffer)];
    let received = recvmsg::<SockaddrStorage>(
        socket.as_raw_fd(),
        &mut buffers,
        Some(&mut control),
        MsgFlags::empty(),
    )?;
    let sender = received.address.as_ref();
    let address = sender
        .and_then(|it| it.as_sockaddr_in().map(|it| SocketAddr::V4((*it).into())))
        .or_else(|| {
            sender.and_then(|it| it.as_sockaddr_in6().map(|it| SocketAddr::V6((*it).into())))
        })
        .ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "a datagram without a sender address")
        })?;
    let local_address = received.cmsgs()?.find_map(|message| match message {
        // `ipi_addr` may be a broadcast address; `ipi_spec_dst` is the local address that received the datagram.
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(IpAddr::V4(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes())))
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => {
            Some(IpAddr::V6(Ipv6Addr::from(info.ipi6_addr.s6_addr)))
        }
        _ => None,
    });
    Ok((received.bytes, Client { address, local_address }))
}

fn send_from_local_address(
    socket: &UdpSocket,
    answer: &[u8],
    to: SocketAddr,
    source: IpAddr,
) -> io::Result<()> {
    // The interface is left open, since the route back may use another one.
    let (v4, v6);
    let message = match source {
        IpAddr::V4(source) => {
            v4 = in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: in_addr { s_addr: u32::from_ne_bytes(source.octets()) },
                ipi_addr: in_addr { s_addr: 0 },
            };
            ControlMessage::Ipv4PacketInfo(&v4)
        }
        IpAddr::V6(source) => {
            v6 = in6_pktinfo { ipi6_addr: in6_addr { s6_addr: source.octets() }, ipi6_ifindex: 0 };
            ControlMessage::Ipv6PacketInfo(&v6)
        }
    };
    sendmsg(
        socket.as_raw_fd(),
        &[IoSlice::new(answer)],
        &[message],
        MsgFlags::empty(),
        Some(&SockaddrStorage::from(to)),
    )?;
    Ok(())
}
