//! The limit of a write through a client agent: four processes that make only the hops and syncs of a PUT.
//!
//! The agent reads an HTTP request and passes its bytes to the leader. The leader passes them to two followers. All three
//! append them to a prepared file and call `fdatasync`. The agent responds when the leader and one follower have synced.
//! Each process has one thread, and treats all that has arrived as one batch.
//!
//! The relay leaves out everything else: encryption, tokens, the encoding of messages, checksums, the state and its history,
//! timers, heartbeats, gossip, and the message that tells followers of a commit. The leader doesn't even find the ends of
//! requests, and every acknowledgement is a count of bytes. A real agent can't do without TLS, but with it the limit would
//! depend on a library and on how that was compiled.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};

/// The first argument with which this program is a process of the relay.
pub(crate) const COMMAND: &str = "relay";

/// The size of a log. Writing begins at its start again when it is full.
const LOG_SIZE: usize = 16 << 20;

/// The largest batch.
const BATCH_MAX: usize = 256 << 10;

const RESPONSE: &[u8] =
    b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: 4\r\n\r\ntrue";

/// Runs one of the processes. A server ends when the process that sends to it does.
pub(crate) fn main(arguments: &[&str]) -> io::Result<()> {
    match *arguments {
        ["agent", own, leader] => {
            let leader = connect(leader)?;
            agent(&TcpListener::bind(own)?, &leader)
        }
        ["leader", own, file, one, other] => {
            let (log, followers) = (Log::create(file)?, [connect(one)?, connect(other)?]);
            leader(&accept(&TcpListener::bind(own)?)?, log, &followers)
        }
        ["follower", own, file] => {
            let log = Log::create(file)?;
            follower(&accept(&TcpListener::bind(own)?)?, log)
        }
        _ => Err(io::Error::other(
            "expected agent ADDRESS LEADER, leader ADDRESS FILE FOLLOWER FOLLOWER, or follower ADDRESS FILE",
        )),
    }
}

fn agent(listener: &TcpListener, mut leader: &TcpStream) -> io::Result<()> {
    const LISTENER: usize = usize::MAX;
    const LEADER: usize = usize::MAX - 1;
    let mut poller = Poller::new()?;
    poller.add(listener, LISTENER)?;
    poller.add(leader, LEADER)?;
    // Each connection, with the part of a request that it has sent.
    let mut clients: Vec<Option<(TcpStream, Vec<u8>)>> = Vec::new();
    // For each request, the count of bytes that acknowledges it, and its connection.
    let mut waiting: VecDeque<(u64, usize)> = VecDeque::new();
    let (mut scratch, mut batch, mut sent) = (vec![0; BATCH_MAX], Vec::new(), 0);
    loop {
        for source in poller.wait()? {
            if source == LISTENER {
                let stream = accept(listener)?;
                poller.add(&stream, clients.len())?;
                clients.push(Some((stream, Vec::new())));
            } else if source == LEADER {
                let committed = read_count(leader)?;
                while let Some((_, at)) = waiting.pop_front_if(|(end, _)| *end <= committed) {
                    clients[at].take_if(|(stream, _)| stream.write_all(RESPONSE).is_err());
                }
            } else if let Some((stream, request)) = &mut clients[source] {
                let Ok(length @ 1..) = stream.read(&mut scratch) else {
                    clients[source] = None;
                    continue;
                };
                request.extend_from_slice(&scratch[..length]);
                if is_complete(request) {
                    sent += request.len() as u64;
                    waiting.push_back((sent, source));
                    batch.append(request);
                }
            }
        }
        leader.write_all(&batch)?;
        batch.clear();
    }
}

fn leader(mut agent: &TcpStream, mut log: Log, followers: &[TcpStream; 2]) -> io::Result<()> {
    const AGENT: usize = 2;
    let mut poller = Poller::new()?;
    poller.add(&followers[0], 0)?;
    poller.add(&followers[1], 1)?;
    poller.add(agent, AGENT)?;
    let (mut batch, mut committed) = (vec![0; BATCH_MAX], 0);
    loop {
        let (before, mut has_batch) = (committed, false);
        for source in poller.wait()? {
            match followers.get(source) {
                // The leader has synced all that it has sent, so one follower completes the majority.
                Some(follower) => committed = read_count(follower)?.max(committed),
                None => has_batch = true,
            }
        }
        if committed > before {
            agent.write_all(&committed.to_le_bytes())?;
        }
        if has_batch {
            let length @ 1.. = agent.read(&mut batch)? else { return Ok(()) };
            for mut follower in followers {
                follower.write_all(&batch[..length])?;
            }
            log.append(&batch[..length])?;
        }
    }
}

fn follower(mut leader: &TcpStream, mut log: Log) -> io::Result<()> {
    let (mut batch, mut synced) = (vec![0; BATCH_MAX], 0_u64);
    while let length @ 1.. = leader.read(&mut batch)? {
        log.append(&batch[..length])?;
        synced += length as u64;
        leader.write_all(&synced.to_le_bytes())?;
    }
    Ok(())
}

/// Returns whether the bytes are a whole request.
fn is_complete(request: &[u8]) -> bool {
    const HEADER: &[u8] = b"content-length:";
    let (mut head, mut body) = (0, 0);
    for line in request.split_inclusive(|byte| *byte == b'\n') {
        head += line.len();
        if line == b"\r\n" {
            return request.len() >= head + body;
        }
        if let Some((name, value)) = line.split_at_checked(HEADER.len())
            && name.eq_ignore_ascii_case(HEADER)
        {
            body = String::from_utf8_lossy(value).trim().parse().unwrap_or(0);
        }
    }
    false
}

/// Reads the acknowledgements that have arrived, and returns the last.
fn read_count(mut stream: &TcpStream) -> io::Result<u64> {
    let mut counts = [[0; 8]; 64];
    let bytes = counts.as_flattened_mut();
    let length @ 1.. = stream.read(bytes)? else { return Err(ErrorKind::UnexpectedEof.into()) };
    let end = length.next_multiple_of(8);
    stream.read_exact(&mut bytes[length..end])?;
    Ok(u64::from_le_bytes(counts[end / 8 - 1]))
}

fn accept(listener: &TcpListener) -> io::Result<TcpStream> {
    let (stream, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Connects to a process that may still be starting.
fn connect(address: &str) -> io::Result<TcpStream> {
    for _ in 0..1_000 {
        if let Ok(stream) = TcpStream::connect(address) {
            stream.set_nodelay(true)?;
            return Ok(stream);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Err(io::Error::other(format!("nothing listens on {address}")))
}

/// A file of zeros, so that a sync has only data to write.
struct Log {
    file: File,
    position: usize,
}

impl Log {
    fn create(path: &str) -> io::Result<Self> {
        let mut file = File::create(path)?;
        // A larger write can get larger pages in the kernel's cache, with which each sync has more to do.
        for _ in 0..LOG_SIZE / 4096 {
            file.write_all(&[0; 4096])?;
        }
        file.sync_all()?;
        Ok(Self { file, position: 0 })
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.position + bytes.len() > LOG_SIZE {
            self.position = 0;
        }
        self.file.write_all_at(bytes, self.position as u64)?;
        self.position += bytes.len();
        self.file.sync_data()
    }
}

struct Poller {
    epoll: OwnedFd,
    events: Vec<epoll::Event>,
}

impl Poller {
    fn new() -> io::Result<Self> {
        Ok(Self { epoll: epoll::create(CreateFlags::CLOEXEC)?, events: Vec::with_capacity(256) })
    }

    fn add(&self, socket: impl AsFd, name: usize) -> io::Result<()> {
        Ok(epoll::add(&self.epoll, socket, EventData::new_u64(name as u64), EventFlags::IN)?)
    }

    /// Waits until sockets are readable, and returns their names.
    fn wait(&mut self) -> io::Result<Vec<usize>> {
        self.events.clear();
        epoll::wait(&self.epoll, rustix::buffer::spare_capacity(&mut self.events), None)?;
        Ok(self.events.iter().filter_map(|event| event.data.u64().try_into().ok()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_complete_at_its_last_byte() {
        let put = b"PUT /v1/kv/a HTTP/1.1\r\nContent-Length: 4\r\nHost: x\r\n\r\na\r\nb";
        for request in [&put[..], b"GET / HTTP/1.1\r\n\r\n"] {
            assert!(is_complete(request));
            assert!((0..request.len()).all(|end| !is_complete(&request[..end])));
        }
    }
}
