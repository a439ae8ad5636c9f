//! Asks the operating system what became of the bytes of a TCP connection.

use std::time::Duration;

use crate::dialer::MaybeTlsStream;
use crate::liveness::{Delivery, Tracked};

impl Tracked for MaybeTlsStream {
    fn delivery(&mut self) -> Option<Delivery> {
        system::delivery(self.socket())
    }

    fn discard_undelivered(&mut self) {
        // It fails only for a connection that is gone already.
        let _ = rustix::net::sockopt::set_socket_linger(self.socket(), Some(Duration::ZERO));
    }
}

#[cfg(target_os = "linux")]
mod system {
    use std::time::Duration;

    use nix::sys::socket::getsockopt;
    use nix::{getsockopt_impl, libc, sockopt_impl};
    use tokio::net::TcpStream;

    use crate::liveness::Delivery;

    /// The start of `struct tcp_info` in `linux/tcp.h`. nix panics if the kernel returns less, and Linux 2.6 has this much.
    type Words = [u32; 19];

    /// The positions of `tcpi_unacked`, `tcpi_last_data_recv`, `tcpi_last_ack_recv`, `tcpi_rtt` and `tcpi_rttvar`.
    const UNACKED: usize = 6;
    const LAST_DATA_MS: usize = 13;
    const LAST_ACK_MS: usize = 14;
    const RTT_US: usize = 17;
    const RTT_VARIATION_US: usize = 18;

    // Neither nix, socket2 nor rustix has this option; see `muting.rs` about the macro.
    // `TCP_USER_TIMEOUT` is no substitute: it is fixed, and also ends a connection whose peer is slow to read.
    sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, Words);

    pub(super) fn delivery(socket: &TcpStream) -> Option<Delivery> {
        let info = getsockopt(socket, TcpInfo).ok()?;
        // Bytes that a local firewall drops never count as sent. The kernel then counts unanswered probes.
        let [_state, _congestion, _retransmits, probes] = info[0].to_ne_bytes();
        let round_trip = u64::from(info[RTT_US]) + u64::from(info[RTT_VARIATION_US]);
        Some(Delivery {
            is_in_flight: info[UNACKED] > 0 || probes > 0,
            since_ack: Duration::from_millis(info[LAST_ACK_MS].into()),
            since_data: Duration::from_millis(info[LAST_DATA_MS].into()),
            round_trip: Duration::from_micros(round_trip),
        })
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    pub(super) fn delivery(_: &tokio::net::TcpStream) -> Option<crate::liveness::Delivery> {
        None
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_peer_that_reads_nothing_acknowledges_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut near, _far) = (MaybeTlsStream::Plain(near), listener.accept().await.unwrap());
        let acknowledged = async {
            loop {
                near.write_u8(1).await.unwrap();
                tokio::time::sleep(Duration::from_millis(50)).await;
                let seen = near.delivery().unwrap();
                if !seen.is_in_flight && seen.since_ack < seen.since_data {
                    return seen;
                }
            }
        };
        let seen = tokio::time::timeout(Duration::from_secs(60), acknowledged).await.unwrap();
        assert!(!seen.round_trip.is_zero() && seen.since_data.as_secs() < 120, "{seen:?}");
    }
}
