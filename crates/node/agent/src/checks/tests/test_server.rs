//! A server for tests, which responds to each request with configurable misbehaviour.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use locks::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use crate::checks::exchange::Connection;

/// An action on a connection. The server closes it after the last one.
#[derive(Debug, Clone)]
pub(super) enum Action {
    Send(Vec<u8>),
    /// Sends single bytes slowly.
    Drip,
    /// Sends the same bytes endlessly.
    Flood(&'static [u8]),
    /// Waits until the client closes the connection.
    Silence,
}

/// Sends these bytes and closes the connection.
pub(super) fn send(bytes: impl Into<Vec<u8>>) -> Vec<Action> {
    vec![Action::Send(bytes.into())]
}

/// A received request.
#[derive(Debug, Clone)]
pub(super) struct ReceivedRequest {
    /// The request line and the headers.
    pub(super) head: String,
    pub(super) body: String,
}

impl ReceivedRequest {
    /// Method and request target.
    pub(super) fn line(&self) -> &str {
        let line = self.head.lines().next().unwrap_or_default();
        line.strip_suffix(" HTTP/1.1").unwrap_or(line)
    }
}

type Handler = Arc<dyn Fn(&ReceivedRequest) -> Vec<Action> + Send + Sync>;

/// A running server. Dropping it stops it.
pub(super) struct TestServer {
    pub(super) address: SocketAddr,
    log: Arc<Log>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Log {
    received: Mutex<Vec<ReceivedRequest>>,
    flooded: AtomicU64,
}

impl TestServer {
    /// Listens on a loopback address, and performs the actions that `reply` returns for a request.
    pub(super) async fn new(
        reply: impl Fn(&ReceivedRequest) -> Vec<Action> + Send + Sync + 'static,
    ) -> Self {
        Self::over_tcp(None, Arc::new(reply)).await
    }

    /// Like [`Self::new`], over TLS.
    pub(super) async fn encrypted(
        acceptor: TlsAcceptor,
        reply: impl Fn(&ReceivedRequest) -> Vec<Action> + Send + Sync + 'static,
    ) -> Self {
        Self::over_tcp(Some(acceptor), Arc::new(reply)).await
    }

    async fn over_tcp(acceptor: Option<TlsAcceptor>, reply: Handler) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let log = Arc::new(Log::default());
        let shared_log = Arc::clone(&log);
        let task = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (log, reply) = (Arc::clone(&log), Arc::clone(&reply));
                let acceptor = acceptor.clone();
                tokio::spawn(async move {
                    match acceptor {
                        None => serve(stream, &log, &reply).await,
                        Some(acceptor) => match acceptor.accept(stream).await {
                            Ok(stream) => serve(stream, &log, &reply).await,
                            Err(_) => None,
                        },
                    }
                });
            }
        });
        Self { address, log: shared_log, task }
    }

    /// Listens on a Unix domain socket.
    pub(super) fn at(
        path: &Path,
        reply: impl Fn(&ReceivedRequest) -> Vec<Action> + Send + Sync + 'static,
    ) -> Self {
        let listener = UnixListener::bind(path).unwrap();
        let reply: Handler = Arc::new(reply);
        let log = Arc::new(Log::default());
        let shared_log = Arc::clone(&log);
        let task = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (log, reply) = (Arc::clone(&log), Arc::clone(&reply));
                tokio::spawn(async move { serve(stream, &log, &reply).await });
            }
        });
        Self { address: ([0, 0, 0, 0], 0).into(), log: shared_log, task }
    }

    /// The requests received so far.
    pub(super) fn requests(&self) -> Vec<ReceivedRequest> {
        self.log.received.lock().clone()
    }

    /// The number of bytes that clients have read of endless responses.
    pub(super) fn flooded(&self) -> u64 {
        self.log.flooded.load(Ordering::Relaxed)
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Reads one request and performs its actions; `None` if the client closes the connection.
async fn serve(mut stream: impl Connection, log: &Log, reply: &Handler) -> Option<()> {
    let mut bytes = Vec::new();
    let received = loop {
        if let Some(received) = parse_request(&bytes) {
            break received;
        }
        if stream.read_buf(&mut bytes).await.ok()? == 0 {
            return None;
        }
    };
    let actions = reply(&received);
    log.received.lock().push(received);
    for action in actions {
        match action {
            Action::Send(bytes) => {
                stream.write_all(&bytes).await.ok()?;
                stream.flush().await.ok()?;
            }
            Action::Drip => {
                let mut pace = tokio::time::interval(Duration::from_millis(5));
                loop {
                    pace.tick().await;
                    stream.write_all(b"x").await.ok()?;
                    stream.flush().await.ok()?;
                }
            }
            Action::Flood(bytes) => loop {
                stream.write_all(bytes).await.ok()?;
                log.flooded.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            },
            Action::Silence => while stream.read(&mut [0; 64]).await.ok()? > 0 {},
        }
    }
    stream.shutdown().await.ok()
}

fn parse_request(bytes: &[u8]) -> Option<ReceivedRequest> {
    let text = str::from_utf8(bytes).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    let size = head
        .lines()
        .filter_map(|line| line.split_once(": "))
        .find(|(name, _)| name.eq_ignore_ascii_case("content-length"))
        .map_or(0, |(_, size)| size.parse().unwrap());
    (body.len() == size).then(|| ReceivedRequest { head: head.to_owned(), body: body.to_owned() })
}
