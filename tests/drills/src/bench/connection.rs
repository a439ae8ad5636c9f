//! The connections of the load generator, polled by one epoll instance. They speak HTTP/1.1, or the protocol of a peer.

mod etcd;
pub(crate) mod grpc;
mod protocol;
pub(crate) mod zookeeper;

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::net::{self, AddressFamily, SocketType};

pub(crate) use self::protocol::{Operation, Protocol};

/// After this time a server counts as hung.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Writes one request.
pub(crate) fn request(out: &mut Vec<u8>, method: &str, path: &str, body: &[u8]) {
    out.clear();
    out.extend_from_slice(method.as_bytes());
    out.push(b' ');
    out.extend_from_slice(path.as_bytes());
    out.extend_from_slice(b" HTTP/1.1\r\nHost: localhost\r\n");
    if method != "GET" {
        out.extend_from_slice(format!("Content-Length: {}\r\n", body.len()).as_bytes());
    }
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(body);
}

/// Adds a token to a request.
pub(crate) fn authorize(request: &mut Vec<u8>, token: &str) {
    let line_end = find(request, b"\r\n", 0).expect("a request has a first line");
    request.splice(line_end..line_end, format!("\r\nX-Consul-Token: {token}").into_bytes());
}

/// Returns the length as the binary protocols write it.
fn length_of(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).expect("a request is small").to_be_bytes()
}

/// A response, parsed as it arrives.
#[derive(Debug, Default)]
pub(crate) struct Response {
    bytes: Vec<u8>,
    /// Where the body begins; 0 while the head is incomplete.
    body: usize,
    pub(crate) status: u16,
    /// `X-Consul-Index`, 0 if there was none.
    pub(crate) index: u64,
    length: usize,
    chunked: bool,
    /// Where the next chunk's size line begins.
    chunk: usize,
}

impl Response {
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        *self = Self { bytes: std::mem::take(&mut self.bytes), ..Self::default() };
    }

    /// Returns the beginning of what was received, for error messages.
    pub(crate) fn shown(&self) -> String {
        String::from_utf8_lossy(&self.bytes).chars().take(300).collect()
    }

    /// Fails unless the status is 200.
    pub(crate) fn expect_success(&self) -> Result<()> {
        ensure!(self.status == 200, "unexpected response: {}", self.shown());
        Ok(())
    }

    /// Returns the body; with its chunk headers if it is chunked.
    pub(crate) fn body(&self) -> &[u8] {
        self.bytes.get(self.body..).unwrap_or_default()
    }

    /// Returns the body of a complete response without chunk headers.
    pub(crate) fn into_body(mut self) -> Result<Vec<u8>> {
        self.bytes.drain(..self.body);
        if !self.chunked {
            return Ok(self.bytes);
        }
        let mut joined = Vec::with_capacity(self.bytes.len());
        let mut rest = self.bytes.as_slice();
        while let Some(end) = find(rest, b"\r\n", 0) {
            let size = chunk_size(&rest[..end])?;
            let chunk = rest.get(end + 2..end + 2 + size).context("a chunk")?;
            joined.extend_from_slice(chunk);
            rest = rest.get(end + 2 + size + 2..).unwrap_or_default();
        }
        Ok(joined)
    }

    /// Adds received bytes and returns whether the response is complete.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<bool> {
        self.bytes.extend_from_slice(bytes);
        if self.body == 0 {
            let Some(end) = find(&self.bytes, b"\r\n\r\n", 0) else {
                return Ok(false);
            };
            self.body = end + 4;
            self.chunk = self.body;
            self.read_head(end)?;
        }
        if !self.chunked {
            return Ok(self.bytes.len() >= self.body + self.length);
        }
        while let Some(end) = find(&self.bytes, b"\r\n", self.chunk) {
            let size = chunk_size(&self.bytes[self.chunk..end])?;
            let next = end + 2 + size + 2;
            if self.bytes.len() < next {
                return Ok(false);
            }
            self.chunk = next;
            if size == 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Drops the part of the body that is parsed already.
    fn discard_body(&mut self) {
        if self.chunked {
            self.bytes.drain(self.body..self.chunk);
            self.chunk = self.body;
        } else if self.body > 0 {
            self.length = self.length.saturating_sub(self.bytes.len() - self.body);
            self.bytes.truncate(self.body);
        }
    }

    fn read_head(&mut self, end: usize) -> Result<()> {
        let head = std::str::from_utf8(&self.bytes[..end]).context("head of a response")?;
        let mut lines = head.split("\r\n");
        let status = lines.next().and_then(|line| line.split(' ').nth(1));
        self.status = status.unwrap_or_default().parse().context("status of a response")?;
        for line in lines {
            let Some((name, value)) = line.split_once(':') else {
                continue;
            };
            let value = value.trim();
            if name.eq_ignore_ascii_case("content-length") {
                self.length = value.parse().context("length of a response")?;
            } else if name.eq_ignore_ascii_case("transfer-encoding") {
                self.chunked = value.eq_ignore_ascii_case("chunked");
            } else if name.eq_ignore_ascii_case("x-consul-index") {
                self.index = value.parse().context("index of a response")?;
            }
        }
        Ok(())
    }
}

fn chunk_size(line: &[u8]) -> Result<usize> {
    let line = std::str::from_utf8(line).context("size of a chunk")?;
    usize::from_str_radix(line.trim(), 16).context("size of a chunk")
}

fn find(bytes: &[u8], needle: &[u8], from: usize) -> Option<usize> {
    Some(from + memchr::memmem::find(bytes.get(from..)?, needle)?)
}

/// A connection with at most one outstanding request.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: TcpStream,
    protocol: Protocol,
    /// The request; the buffer is reused.
    pub(crate) out: Vec<u8>,
    written: usize,
    pub(crate) response: Response,
    pub(crate) sent: Instant,
}

impl Connection {
    fn new(stream: TcpStream, protocol: Protocol) -> Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let (out, response) = Default::default();
        Ok(Self { stream, protocol, out, written: 0, response, sent: Instant::now() })
    }

    /// Writes the request for an operation.
    pub(crate) fn encode(&mut self, operation: Operation<'_>) {
        self.protocol.encode(operation, &mut self.out);
    }

    /// Returns true when the whole request is written.
    fn write(&mut self) -> Result<bool> {
        while self.written < self.out.len() {
            match self.stream.write(&self.out[self.written..]) {
                Ok(0) => bail!("the server closed the connection while a request was written"),
                Ok(n) => self.written += n,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error).context("writing a request"),
            }
        }
        Ok(true)
    }

    /// Returns true when the response is complete.
    fn read(&mut self, scratch: &mut [u8], discards_body: bool) -> Result<bool> {
        loop {
            match self.stream.read(scratch) {
                Ok(0) => bail!("the server closed the connection before its response was complete"),
                Ok(n) => {
                    if self.protocol.decode(&scratch[..n], &mut self.response)? {
                        return Ok(true);
                    }
                    if discards_body {
                        self.response.discard_body();
                    }
                    if n < scratch.len() {
                        return Ok(false);
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error).context("reading a response"),
            }
        }
    }
}

/// Connections that one thread serves.
pub(crate) struct Pool {
    epoll: OwnedFd,
    pub(crate) connections: Vec<Connection>,
    events: Vec<epoll::Event>,
    scratch: Vec<u8>,
    discards_bodies: bool,
    /// The longest wait of [`Self::receive`].
    timeout: Duration,
}

impl Pool {
    /// How many of thousands of connections begin at once, which bounds the queues on both sides.
    pub(crate) const BATCH: usize = 256;

    pub(crate) fn open(address: SocketAddr, count: usize) -> Result<Self> {
        Self::of_http(address, count, || TcpStream::connect(address))
    }

    /// Like [`Self::open`], with this source address.
    pub(crate) fn open_from(source: Ipv4Addr, address: SocketAddr, count: usize) -> Result<Self> {
        Self::of_http(address, count, || {
            let socket = net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
            net::bind(&socket, &SocketAddr::from((source, 0)))?;
            net::connect(&socket, &address)?;
            Ok(socket.into())
        })
    }

    fn of_http(
        address: SocketAddr,
        count: usize,
        open: impl Fn() -> std::io::Result<TcpStream>,
    ) -> Result<Self> {
        let pool = Self::connect(&Protocol::Http { token: None }, count, TIMEOUT, |_| open());
        pool.with_context(|| format!("connecting to {address}"))
    }

    /// Opens the n-th connection with `open`, and waits until all are ready for a request.
    pub(crate) fn connect(
        protocol: &Protocol,
        count: usize,
        timeout: Duration,
        open: impl Fn(usize) -> std::io::Result<TcpStream>,
    ) -> Result<Self> {
        let mut pool = Self {
            epoll: epoll::create(CreateFlags::CLOEXEC).context("creating an epoll")?,
            connections: Vec::with_capacity(count),
            events: Vec::with_capacity(1024),
            scratch: vec![0; 256 * 1024],
            discards_bodies: false,
            timeout,
        };
        let mut greeted = 0;
        for at in 0..count {
            let stream = open(at).with_context(|| format!("connection {at} of {count}"))?;
            epoll::add(&pool.epoll, &stream, EventData::new_u64(at as u64), EventFlags::IN)?;
            pool.connections.push(Connection::new(stream, protocol.clone())?);
            if let Some(greeting) = protocol.greeting() {
                pool.connections[at].out = greeting;
                pool.send(at)?;
                greeted += 1;
            }
            if greeted == Self::BATCH || at + 1 == count {
                pool.receive(std::mem::take(&mut greeted), |_, _| Ok(()))?;
            }
        }
        Ok(pool)
    }

    /// Drops bodies as they arrive, so that long lists cost this process no page faults.
    pub(crate) fn discarding_bodies(self) -> Self {
        Self { discards_bodies: true, ..self }
    }

    /// Sends a request on the first connection, waits for its response, and returns the latency.
    pub(crate) fn exchange(&mut self, method: &str, path: &str, body: &[u8]) -> Result<Duration> {
        request(&mut self.connections[0].out, method, path, body);
        self.send(0)?;
        self.receive(1, |_, _| Ok(()))?;
        Ok(self.connections[0].sent.elapsed())
    }

    /// Polls until at least `count` responses are complete.
    pub(crate) fn receive(
        &mut self,
        count: usize,
        mut done: impl FnMut(&mut Self, usize) -> Result<()>,
    ) -> Result<()> {
        let start = Instant::now();
        let mut complete = 0;
        while complete < count {
            if start.elapsed() > self.timeout {
                bail!("only {complete} of {count} responses within {:?}", self.timeout);
            }
            complete += self.poll(Duration::from_millis(100), &mut done)?;
        }
        Ok(())
    }

    /// Calls `trigger` and returns the time until every connection is readable, accurate to a millisecond.
    ///
    /// Nothing is read, so that the time for parsing the responses doesn't count.
    pub(crate) fn time_until_readable(
        &self,
        trigger: impl FnOnce() -> Result<()>,
    ) -> Result<Duration> {
        let arrivals = epoll::create(CreateFlags::CLOEXEC).context("creating an epoll")?;
        let flags = EventFlags::IN | EventFlags::ONESHOT;
        for connection in &self.connections {
            epoll::add(&arrivals, &connection.stream, EventData::new_u64(0), flags)?;
        }
        let count = self.connections.len();
        let mut events = Vec::with_capacity(count);
        let timeout = TIMEOUT.try_into().context("a timeout")?;
        let start = Instant::now();
        trigger()?;
        while events.len() < count {
            // On loopback the server would pay for waking this thread with each response.
            std::thread::sleep(Duration::from_millis(1));
            let free = rustix::buffer::spare_capacity(&mut events);
            if epoll::wait(&arrivals, free, Some(&timeout))? == 0 {
                bail!("only {} of {count} responses within {TIMEOUT:?}", events.len());
            }
        }
        Ok(start.elapsed())
    }

    /// Sends the request in the connection's `out`.
    pub(crate) fn send(&mut self, at: usize) -> Result<()> {
        let connection = &mut self.connections[at];
        connection.written = 0;
        connection.response.clear();
        connection.sent = Instant::now();
        if !connection.write()? {
            let flags = EventFlags::IN | EventFlags::OUT;
            epoll::modify(&self.epoll, &connection.stream, EventData::new_u64(at as u64), flags)?;
        }
        Ok(())
    }

    /// Waits for at most `timeout` and calls `done` with the index of each connection whose response is complete.
    pub(crate) fn poll(
        &mut self,
        timeout: Duration,
        mut done: impl FnMut(&mut Self, usize) -> Result<()>,
    ) -> Result<usize> {
        let timeout = timeout.try_into().context("a timeout")?;
        self.events.clear();
        match epoll::wait(
            &self.epoll,
            rustix::buffer::spare_capacity(&mut self.events),
            Some(&timeout),
        ) {
            Ok(_) => {}
            Err(rustix::io::Errno::INTR) => return Ok(0),
            Err(error) => return Err(error).context("waiting for responses"),
        }
        let events = std::mem::take(&mut self.events);
        let mut complete = 0;
        for event in &events {
            let at = usize::try_from(event.data.u64())?;
            let flags = event.flags;
            let connection = &mut self.connections[at];
            if flags.contains(EventFlags::OUT) && connection.write()? {
                epoll::modify(&self.epoll, &connection.stream, event.data, EventFlags::IN)?;
            }
            let readable = flags.intersects(EventFlags::IN | EventFlags::HUP | EventFlags::ERR);
            if readable && connection.read(&mut self.scratch, self.discards_bodies)? {
                complete += 1;
                done(self, at)?;
            }
        }
        self.events = events;
        Ok(complete)
    }
}

/// Sends one request on a new connection.
pub(crate) fn once(address: SocketAddr, method: &str, path: &str, body: &[u8]) -> Result<Response> {
    let mut stream =
        TcpStream::connect(address).with_context(|| format!("connecting to {address}"))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut out = Vec::new();
    request(&mut out, method, path, body);
    stream.write_all(&out).with_context(|| format!("{method} {path}"))?;
    let mut response = Response::default();
    let mut scratch = [0; 16 * 1024];
    loop {
        let n = stream.read(&mut scratch).with_context(|| format!("{method} {path}"))?;
        if n == 0 {
            bail!("{method} {path}: the server closed the connection");
        }
        if response.push(&scratch[..n])? {
            return Ok(response);
        }
    }
}

/// Like [`once`], but any status other than 200 is an error.
pub(crate) fn succeed(
    address: SocketAddr,
    method: &str,
    path: &str,
    body: &[u8],
) -> Result<Response> {
    let response = once(address, method, path, body)?;
    if response.status != 200 {
        bail!("{method} {path}: {}", response.shown());
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes hexadecimal digits, with any white space between them.
    pub(super) fn hex(text: &str) -> Vec<u8> {
        let digits = String::from_iter(text.split_whitespace());
        let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        (0..digits.len()).step_by(2).map(byte).collect()
    }

    #[test]
    fn a_response_is_complete_at_its_last_byte_however_it_is_cut() {
        let plain: &[u8] = b"HTTP/1.1 200 OK\r\nX-Consul-Index: 7\r\ncontent-length: 4\r\n\r\nblue";
        let chunked: &[u8] = b"HTTP/1.1 404 Not Found\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nblue\r\nA\r\n0123456789\r\n0\r\n\r\n";
        let empty: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
        for (bytes, status, index, text) in
            [(plain, 200, 7, "blue"), (chunked, 404, 0, "blue0123456789"), (empty, 200, 0, "")]
        {
            for cut in 1..bytes.len() {
                let mut response = Response::default();
                assert!(!response.push(&bytes[..cut]).unwrap(), "complete after {cut}");
                assert!(response.push(&bytes[cut..]).unwrap());
                assert_eq!((response.status, response.index), (status, index));
                let body = response.into_body().unwrap();
                assert_eq!(String::from_utf8(body).unwrap(), text);
            }
            let mut response = Response::default();
            for (at, byte) in bytes.iter().enumerate() {
                assert_eq!(response.push(&[*byte]).unwrap(), at + 1 == bytes.len());
                response.discard_body();
            }
            assert!(response.body().is_empty());
        }
    }

    #[test]
    fn an_invalid_response_is_an_error() {
        assert!(Response::default().push(b"nonsense\r\n\r\n").is_err());
        assert!(
            Response::default()
                .push(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n")
                .is_err()
        );
    }
}
