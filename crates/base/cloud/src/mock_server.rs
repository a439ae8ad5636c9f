//! A mock HTTP server on loopback for tests: it sends the responses that a test defines, and records requests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use locks::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// A received request.
#[derive(Debug, Clone)]
pub struct Request {
    /// The method, such as `GET`.
    pub method: String,
    /// The path and the query.
    pub target: String,
    /// The request line and headers as received.
    head: String,
    /// The body.
    pub body: String,
}

impl Request {
    /// Returns the value of a header, or an empty string.
    pub fn header(&self, name: &str) -> &str {
        let mut lines = self.head.lines().skip(1);
        lines
            .find_map(|line| {
                let (found, value) = line.split_once(':')?;
                found.eq_ignore_ascii_case(name).then_some(value.trim())
            })
            .unwrap_or_default()
    }
}

/// How the server responds.
#[derive(Debug, Clone)]
pub enum Response {
    /// With this status and body.
    Status(u16, String),
    /// Not at all: the connection stays open.
    Never,
    /// With an endless body.
    Endless,
    /// With a body that is cut off.
    Truncated,
}

/// A running server; it stops when it is dropped.
#[derive(Debug)]
pub struct MockServer {
    address: SocketAddr,
    requests: Arc<Mutex<Vec<Request>>>,
    task: JoinHandle<()>,
}

impl MockServer {
    /// Starts a server whose response depends on the number of earlier requests.
    pub async fn start_counting(
        reply: impl Fn(&Request, usize) -> Response + Send + Sync + 'static,
    ) -> Self {
        let before = AtomicUsize::new(0);
        Self::start(move |request| reply(request, before.fetch_add(1, Ordering::SeqCst))).await
    }

    /// Starts a server that responds as `respond` says.
    pub async fn start(reply: impl Fn(&Request) -> Response + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has a free port");
        let address = listener.local_addr().expect("it is bound");
        let asked = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&asked);
        let reply = Arc::new(reply);
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (seen, reply) = (Arc::clone(&seen), Arc::clone(&reply));
                connections.spawn(async move {
                    let mut stream = stream;
                    let Some(request) = read(&mut stream).await else {
                        return;
                    };
                    seen.lock().push(request.clone());
                    answer(&mut stream, reply(&request)).await;
                });
            }
        });
        Self { address, requests: asked, task }
    }

    /// Returns the base URL.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the requests received so far.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().clone()
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn read(stream: &mut TcpStream) -> Option<Request> {
    let mut bytes = Vec::new();
    let end = loop {
        if let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
            break end;
        }
        if stream.read_buf(&mut bytes).await.ok()? == 0 {
            return None;
        }
    };
    let head = String::from_utf8(bytes[..end].to_vec()).ok()?;
    let mut body = bytes.split_off(end + 4);
    let mut first = head.lines().next()?.split(' ');
    let mut request = Request {
        method: first.next()?.to_owned(),
        target: first.next()?.to_owned(),
        head: head.clone(),
        body: String::new(),
    };
    let length: usize = request.header("content-length").parse().unwrap_or(0);
    while body.len() < length {
        if stream.read_buf(&mut body).await.ok()? == 0 {
            return None;
        }
    }
    request.body = String::from_utf8(body).ok()?;
    Some(request)
}

/// Sends a response. Errors are ignored, since the client may have closed the connection.
async fn answer(stream: &mut TcpStream, reply: Response) {
    let head = |status: u16, length: usize| {
        format!("HTTP/1.1 {status} X\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n")
    };
    match reply {
        Response::Status(status, body) => {
            let whole = head(status, body.len()) + &body;
            let _ = stream.write_all(whole.as_bytes()).await;
        }
        Response::Never => std::future::pending().await,
        Response::Endless => {
            let _ = stream.write_all(b"HTTP/1.1 200 X\r\nConnection: close\r\n\r\n").await;
            let part = vec![b' '; 64 << 10];
            while stream.write_all(&part).await.is_ok() {}
        }
        Response::Truncated => {
            let _ = stream.write_all((head(200, 1000) + "half").as_bytes()).await;
        }
    }
}
