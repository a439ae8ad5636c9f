//! Delays IP packets in user space, because the kernels of small virtual machines lack `netem`.
//!
//! A packet socket receives a copy of each packet before the router discards it, and a raw socket
//! sends the copy later.

use std::collections::VecDeque;
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::net::{AddressFamily, SocketFlags, SocketType, eth, ipproto, socket_with};

use super::router::Subnet;

const MTU: usize = 1500;
/// The length of an IPv4 header without options.
const HEADER: usize = 20;
/// Further packets are lost, as in a real router.
const QUEUE_MAX: usize = 10_000;

/// A thread that delays one direction of a link. It ends after the value is dropped.
#[derive(Debug)]
pub(super) struct Delay {
    stop: Arc<AtomicBool>,
}

impl Delay {
    pub(super) fn start(from: Subnet, to: Subnet, time: Duration) -> io::Result<Self> {
        // The methods of `UdpSocket` work on any datagram socket.
        let open = |family, kind, protocol| {
            socket_with(family, kind, SocketFlags::CLOEXEC, Some(protocol)).map(UdpSocket::from)
        };
        let input = open(AddressFamily::PACKET, SocketType::DGRAM, eth::IP)?;
        let output = open(AddressFamily::INET, SocketType::RAW, ipproto::RAW)?;
        input.set_read_timeout(Some(Duration::from_millis(2)))?;
        let stop = Arc::new(AtomicBool::new(false));
        let delay = Self { stop: Arc::clone(&stop) };
        std::thread::spawn(move || {
            let (mut queue, mut buffer) = (VecDeque::new(), [0; MTU]);
            while !stop.load(Ordering::Relaxed) {
                if let Ok(length) = input.recv(&mut buffer)
                    && from.contains(&buffer[12..16])
                    && to.contains(&buffer[16..20])
                    && queue.len() < QUEUE_MAX
                {
                    queue.push_back((Instant::now() + time, buffer[..length].to_vec()));
                }
                while let Some((_, mut packet)) =
                    queue.pop_front_if(|(due, _)| *due <= Instant::now())
                {
                    complete_checksum(&mut packet);
                    let target = Ipv4Addr::new(packet[16], packet[17], packet[18], packet[19]);
                    // An error is a lost packet.
                    let _ = output.send_to(&packet, (target, 0));
                }
            }
        });
        Ok(delay)
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Computes the TCP or UDP checksum (RFC 1071), which the sender has left to the virtual device.
fn complete_checksum(packet: &mut [u8]) {
    const TCP: u8 = 6;
    const UDP: u8 = 17;
    let protocol = packet[9];
    let field = match protocol {
        TCP => HEADER + 16..HEADER + 18,
        UDP => HEADER + 6..HEADER + 8,
        _ => return,
    };
    packet[field.clone()].fill(0);
    // The addresses of the pseudo-header directly precede the segment.
    let word = |pair: &[u8]| u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]);
    let words: usize = packet[12..].chunks(2).map(word).map(usize::from).sum();
    let sum = (words + usize::from(protocol) + packet.len() - HEADER) % 0xffff;
    let sum = u16::try_from(sum).expect("a remainder of 16 bits");
    packet[field].copy_from_slice(&(!sum).to_be_bytes());
}
