//! UDP checks: send an empty datagram. A response and silence until the timeout are passing. The
//! status is critical if sending fails, or if all addresses of the host refuse the port.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::target::Target;
use super::{Probe, ProbeResult};

#[derive(Debug)]
pub(super) struct Udp(pub(super) Target);

impl Udp {
    async fn run(&self) -> ProbeResult {
        let Self(target) = self;
        let address = &target.address;
        let mut is_resolved = false;
        let attempts = async {
            let peers = target.resolve().await?;
            is_resolved = true;
            let mut first_error = None;
            for peer in peers {
                let Err(error) = exchange(peer).await else { return Ok(()) };
                first_error.get_or_insert_with(|| target.dial_error(error));
            }
            first_error.map_or(Ok(()), Err)
        };
        let outcome = timeout(target.timeout, attempts).await;
        match outcome {
            Ok(Err(error)) => ProbeResult::critical(format!("dial udp {error}")),
            Err(_) if !is_resolved => ProbeResult::critical(format!(
                "dial udp {address}: name not resolved within {:?}",
                target.timeout
            )),
            Ok(Ok(())) | Err(_) => ProbeResult::passing(format!("UDP connect {address}: Success")),
        }
    }
}

/// Sends a datagram and waits for a response. Only a connected socket receives ICMP errors.
async fn exchange(peer: SocketAddr) -> io::Result<()> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(peer).await?;
    socket.send(&[]).await?;
    socket.recv(&mut [0]).await.map(drop)
}

impl Probe for Udp {
    fn check(&self) -> BoxFuture<'_, ProbeResult> {
        self.run().boxed()
    }
}
