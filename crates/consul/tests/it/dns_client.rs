//! A minimal DNS client that shares no code with the program.

use std::io::{Read as _, Result, Write as _};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use crate::process::TIMEOUT;

/// Record types.
pub(crate) const A: u16 = 1;
pub(crate) const SRV: u16 = 33;

/// Time to wait for a response before the query is repeated.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// A DNS response.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) rcode: u8,
    /// Type and RDATA of the records in the answer section.
    pub(crate) records: Vec<(u16, Vec<u8>)>,
}

/// Repeats a query over UDP until the response satisfies a predicate, and returns that response.
pub(crate) fn query_udp(
    server: SocketAddr,
    name: &str,
    kind: u16,
    is_so: impl Fn(&Response) -> bool,
) -> Response {
    until(is_so, || {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        socket.set_read_timeout(Some(QUERY_TIMEOUT))?;
        socket.send_to(&encode_query(name, kind), server)?;
        let mut reply = [0; 512];
        let (length, _) = socket.recv_from(&mut reply)?;
        Ok(reply[..length].to_vec())
    })
}

/// Sends all queries over UDP before it reads a response, and returns the responses in the order of the names.
pub(crate) fn query_burst(server: SocketAddr, names: &[&str], kind: u16) -> Vec<Response> {
    let sockets = Vec::from_iter(names.iter().map(|_| UdpSocket::bind("127.0.0.1:0").unwrap()));
    for (socket, name) in sockets.iter().zip(names) {
        socket.send_to(&encode_query(name, kind), server).unwrap();
    }
    let receive = |socket: &UdpSocket| {
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut reply = [0; 512];
        let length = socket.recv(&mut reply).unwrap();
        parse(&reply[..length])
    };
    sockets.iter().map(receive).collect()
}

/// Repeats a query over TCP until the response satisfies a predicate, and returns that response.
pub(crate) fn query_tcp(
    server: SocketAddr,
    name: &str,
    kind: u16,
    is_so: impl Fn(&Response) -> bool,
) -> Response {
    until(is_so, || {
        let mut stream = TcpStream::connect(server)?;
        stream.set_read_timeout(Some(QUERY_TIMEOUT))?;
        let question = encode_query(name, kind);
        let length = u16::try_from(question.len()).unwrap();
        stream.write_all(&length.to_be_bytes())?;
        stream.write_all(&question)?;
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut reply = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut reply)?;
        Ok(reply)
    })
}

fn until(is_so: impl Fn(&Response) -> bool, ask: impl Fn() -> Result<Vec<u8>>) -> Response {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let reply = ask().map(|bytes| parse(&bytes));
        match reply {
            Ok(reply) if is_so(&reply) => return reply,
            other => assert!(Instant::now() < deadline, "unexpected response: {other:?}"),
        }
        std::thread::park_timeout(Duration::from_millis(2));
    }
}

fn encode_query(name: &str, kind: u16) -> Vec<u8> {
    // Header with one question and the RD flag.
    let mut bytes = vec![0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        bytes.push(u8::try_from(label.len()).unwrap());
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.push(0);
    bytes.extend_from_slice(&kind.to_be_bytes());
    bytes.extend_from_slice(&[0, 1]);
    bytes
}

fn parse(bytes: &[u8]) -> Response {
    let number = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
    assert_eq!(number(0), 0x1234);
    let mut at = 12;
    for _ in 0..number(4) {
        at = skip_name(bytes, at) + 4;
    }
    let records = (0..number(6)).map(|_| {
        at = skip_name(bytes, at);
        let (kind, length) = (number(at), usize::from(number(at + 8)));
        let content = bytes[at + 10..at + 10 + length].to_vec();
        at += 10 + length;
        (kind, content)
    });
    Response { records: records.collect(), rcode: bytes[3] & 0xf }
}

/// Returns the offset behind the name at `at`.
fn skip_name(bytes: &[u8], mut at: usize) -> usize {
    loop {
        match bytes[at] {
            0 => return at + 1,
            // A compression pointer ends the name.
            0xc0.. => return at + 2,
            length => at += 1 + usize::from(length),
        }
    }
}
