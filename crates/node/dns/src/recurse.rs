//! Forwarding of requests to the recursors.
//!
//! An answer is accepted only if it comes from the recursor's address, to a port that was opened for this request alone, with the random ID and the question of the request. An attacker who can't see the request has to guess all of these at once.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use rand::seq::SliceRandom as _;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use crate::message::{self, HEADER_SIZE, Question, Request};
use crate::server::Transport;

/// The largest number of requests that wait for recursors; each has a socket of its own. Further ones fail at once.
const PENDING_MAX: usize = 512;

/// The largest UDP answer that is advertised to recursors, in bytes.
const RECURSOR_PAYLOAD_MAX: u16 = 4096;

/// The largest UDP answer that is forwarded, in bytes. Longer ones were cut off on receipt.
pub(crate) const UDP_ANSWER_MAX: usize = RECURSOR_PAYLOAD_MAX as usize;

/// The recursors, in the order in which they are tried.
#[derive(Debug)]
pub(crate) struct Recursors {
    addresses: Vec<SocketAddr>,
    /// Whether each request tries them in a random order instead.
    shuffle: bool,
    /// How long to wait for each recursor.
    timeout: Duration,
    permits: Semaphore,
}

impl Recursors {
    pub(crate) fn new(addresses: Vec<SocketAddr>, shuffle: bool, timeout: Duration) -> Self {
        Self { addresses, shuffle, timeout, permits: Semaphore::new(PENDING_MAX) }
    }

    /// Whether no recursors are configured.
    pub(crate) fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    /// Forwards a request, and returns the first answer with NOERROR or NXDOMAIN, or else the last one; `None` if no
    /// recursor answers.
    ///
    /// The answer gets the ID of the request and is otherwise unchanged. It may be longer than the client accepts.
    pub(crate) async fn forward(
        &self,
        request: &Request,
        question: &Question,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let Ok(_permit) = self.permits.try_acquire() else {
            tracing::warn!(
                "cannot forward a DNS request: {PENDING_MAX} are waiting for recursors already"
            );
            return None;
        };
        let mut addresses = self.addresses.clone();
        if self.shuffle {
            addresses.shuffle(&mut rand::rng());
        }
        let mut refusal = None;
        for address in &addresses {
            let answer = exchange(*address, request, question, transport);
            match tokio::time::timeout(self.timeout, answer).await {
                Ok(Ok(answer)) if matches!(answer[3] & 0xf, 0 | 3) => return Some(answer),
                Ok(Ok(answer)) => {
                    tracing::debug!("recursor {address} answered with code {}", answer[3] & 0xf);
                    refusal = Some(answer);
                }
                Ok(Err(error)) => tracing::warn!("recursor {address} failed: {error}"),
                Err(_) => {
                    tracing::warn!("recursor {address} didn't answer within {:?}", self.timeout);
                }
            }
        }
        if refusal.is_none() {
            tracing::warn!("cannot resolve {}: no recursor answered", question.name);
        }
        refusal
    }
}

async fn exchange(
    address: SocketAddr,
    request: &Request,
    question: &Question,
    transport: Transport,
) -> io::Result<Vec<u8>> {
    let udp_payload_size =
        request.edns.map_or(0, |edns| edns.udp_payload_size.min(RECURSOR_PAYLOAD_MAX));
    let mut query = message::encode_request(request, question, udp_payload_size);
    // Not from the seeded generator that shuffles answers: its state could be inferred from their order.
    let id = rand::random::<[u8; 2]>();
    query[..2].copy_from_slice(&id);
    let mut answer = match transport {
        Transport::Udp => over_udp(address, &query).await?,
        Transport::Tcp => over_tcp(address, &query).await?,
    };
    if answer[4..6] == [0, 0] {
        answer = message::encode_recursor_error(&answer, question);
    }
    answer[..2].copy_from_slice(&request.id.to_be_bytes());
    // Restore the client's spelling.
    let name = question.name.wire();
    answer[HEADER_SIZE..HEADER_SIZE + name.len()].copy_from_slice(name);
    Ok(answer)
}

async fn over_udp(address: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let local: SocketAddr = if address.is_ipv4() {
        (Ipv4Addr::UNSPECIFIED, 0).into()
    } else {
        (Ipv6Addr::UNSPECIFIED, 0).into()
    };
    // With port 0 the kernel chooses a random port. A connected socket only receives datagrams from this recursor.
    let socket = UdpSocket::bind(local).await?;
    socket.connect(address).await?;
    socket.send(query).await?;
    // One byte more shows that an answer was cut off.
    let mut buffer = vec![0; UDP_ANSWER_MAX + 1];
    loop {
        let length = socket.recv(&mut buffer).await?;
        // Other datagrams are dropped, since the right one may still arrive.
        if is_answer_to(&buffer[..length], query) {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn over_tcp(address: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(address).await?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat()).await?;
    let length = stream.read_u16().await?;
    let mut answer = Vec::new();
    // The buffer grows with the bytes received, not by the announced length.
    let mut limited = stream.take(u64::from(length));
    limited.read_to_end(&mut answer).await?;
    if answer.len() < usize::from(length) || !is_answer_to(&answer, query) {
        let text = "the answer doesn't match the request";
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    Ok(answer)
}

/// Whether `answer` has the ID and the question of `query`, regardless of case.
///
/// Errors may come without a question: some servers send only a header if they refuse a request or can't decode it.
fn is_answer_to(answer: &[u8], query: &[u8]) -> bool {
    let name_size = match message::decode(query) {
        message::Decoded::Request(Request { question: Some(question), .. }) => {
            question.name.wire().len()
        }
        _ => return false,
    };
    if let Some(header) = answer.first_chunk::<HEADER_SIZE>()
        && header[4..6] == [0, 0]
    {
        return header[..2] == query[..2] && header[2] & 0xf8 == 0x80 && header[3] & 0xf != 0;
    }
    let name_end = HEADER_SIZE + name_size;
    let (name, rest) = (HEADER_SIZE..name_end, name_end..name_end + 4);
    let (Some(header), Some(answer_name), Some(answer_type)) =
        (answer.first_chunk::<HEADER_SIZE>(), answer.get(name.clone()), answer.get(rest.clone()))
    else {
        return false;
    };
    header[..2] == query[..2]
        // A response with opcode QUERY.
        && header[2] & 0xf8 == 0x80
        && header[4..6] == [0, 1]
        && answer_name.eq_ignore_ascii_case(&query[name])
        && *answer_type == query[rest]
}
