//! A resolver that asks for addresses with EDNS (RFC 1035, section 4.1; RFC 6891; RFC 8914).

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use crate::bench::dns::{A, question};

pub(super) const SERVFAIL: u8 = 2;

/// The time after which a question is sent again. One that reaches an agent as it stops is lost.
const RESEND: Duration = Duration::from_secs(1);

/// An OPT record for responses of 1,232 bytes.
const OPT: [u8; 11] = [0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(super) code: u8,
    pub(crate) addresses: BTreeSet<Ipv4Addr>,
    /// Whether it has the extended error "Stale Answer".
    pub(super) is_stale: bool,
}

impl Answer {
    /// Whether it is NOERROR or NXDOMAIN, which an application believes.
    pub(super) fn is_definite(&self) -> bool {
        matches!(self.code, 0 | 3)
    }
}

/// Looks up a service, or `TAG.SERVICE`. Returns `None` without a well-formed response.
pub(crate) fn look_up(agent: SocketAddr, service: &str, timeout: Duration) -> Option<Answer> {
    let labels = Vec::from_iter(service.split('.').chain(["service", "consul"]));
    let mut query = question(&labels, A);
    let records = query.len();
    query[11] = 1;
    query.extend(OPT);
    let (socket, began) = (UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?, Instant::now());
    socket.connect(agent).ok()?;
    socket.set_read_timeout(Some(RESEND)).ok()?;
    let mut response = [0; 1232];
    while began.elapsed() < timeout {
        socket.send(&query).ok()?;
        match socket.recv(&mut response) {
            Ok(size) => return parse(&response[..size], records),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => break,
            Err(_) => {}
        }
    }
    None
}

/// Reads a response whose records begin at `at`.
fn parse(response: &[u8], mut at: usize) -> Option<Answer> {
    let number = |bytes: &[u8], at: usize| {
        Some(usize::from(u16::from_be_bytes(bytes.get(at..at + 2)?.try_into().ok()?)))
    };
    let mut answer = Answer { code: response.get(3)? & 15, ..Answer::default() };
    while at < response.len() {
        // A name ends with an empty label or a pointer.
        while let length @ 1..192 = *response.get(at)? {
            at += 1 + usize::from(length);
        }
        at += if response[at] == 0 { 1 } else { 2 };
        let (kind, size) = (number(response, at)?, number(response, at + 8)?);
        let mut data = response.get(at + 10..at + 10 + size)?;
        at += 10 + size;
        if kind == usize::from(A) {
            answer.addresses.insert(<[u8; 4]>::try_from(data).ok()?.into());
        }
        while kind == 41 && !data.is_empty() {
            answer.is_stale |= number(data, 0)? == 15 && number(data, 4) == Some(3);
            data = data.get(4 + number(data, 2)?..)?;
        }
    }
    Some(answer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_the_extended_error_are_read() {
        let asked = question(&["web"], A);
        let address = [192, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 10, 0, 0, 7];
        for (error, is_stale) in [(3, true), (22, false)] {
            let options = [0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 6, 0, 15, 0, 2, 0, error];
            let response = [&asked[..], &address, &options].concat();
            let addresses = BTreeSet::from([Ipv4Addr::new(10, 0, 0, 7)]);
            assert_eq!(
                parse(&response, asked.len()),
                Some(Answer { code: 0, addresses, is_stale })
            );
            assert_eq!(parse(&response[..response.len() - 1], asked.len()), None);
        }
    }
}
