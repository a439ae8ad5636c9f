//! Tests of the HTTP server as a client sees it. Most use a stream in memory and paused time, some
//! use real sockets.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod http2;
mod https;
mod wake_ups;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_server::{
    Body, BodyError, Config, Listener, Request, Response, Server, Service, ServiceResponse,
    StatusCode, UnixSocketOptions,
};
use locks::watch;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, timeout};

/// The service under test. Each path has its own behaviour.
struct TestService {
    /// Long polls and slow requests complete when this is true.
    release: watch::Receiver<bool>,
    /// The number of futures that wait for `release`, and the number of completed slow requests.
    waiting: Arc<AtomicUsize>,
    completed: Arc<AtomicUsize>,
}

struct CountGuard(Arc<AtomicUsize>);

impl CountGuard {
    fn new(counter: &Arc<AtomicUsize>) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(counter))
    }
}

impl Drop for CountGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Service for TestService {
    fn is_blocking(&self, request: &Request) -> bool {
        request.path() == b"/park"
    }

    fn call(&self, mut request: Request) -> ServiceResponse {
        let path = String::from_utf8_lossy(request.path()).into_owned();
        let query = request.query().map(|query| String::from_utf8_lossy(query).into_owned());
        let size = query.as_deref().and_then(|size| size.parse().ok()).unwrap_or(1000);
        match path.as_str() {
            // Responds at once and ignores the body.
            "/now" => text(query.unwrap_or_default()).into(),
            "/size" => text(vec![b'x'; size]).into(),
            // Returns the body, up to the size in the query.
            "/echo" => ServiceResponse::deferred(async move {
                match request.take_body().collect(size).await {
                    Ok(body) => text(body),
                    Err(BodyError::TooLarge) => {
                        Response::text(StatusCode::PAYLOAD_TOO_LARGE, "too large")
                    }
                    Err(error) => {
                        Response::text(StatusCode::BAD_REQUEST, format!("broken: {error}"))
                    }
                }
            }),
            // Returns the length of the body, which another task reads in chunks.
            "/count" => {
                let counting = tokio::spawn(count(request.into_body()));
                ServiceResponse::deferred(async move { text(counting.await.unwrap()) })
            }
            "/park" => {
                let counted = CountGuard::new(&self.waiting);
                let gate = self.release.clone();
                ServiceResponse::long_poll(async move {
                    released(gate).await;
                    drop(counted);
                    text(query.unwrap_or_default())
                })
            }
            "/slow" => {
                let completed = Arc::clone(&self.completed);
                let counted = CountGuard::new(&self.waiting);
                let gate = self.release.clone();
                ServiceResponse::deferred(async move {
                    released(gate).await;
                    drop(counted);
                    completed.fetch_add(1, Ordering::Relaxed);
                    text("slow")
                })
            }
            // Streams as many bytes as the query says.
            "/stream" => {
                let (sender, receiver) = mpsc::channel(1);
                tokio::spawn(async move {
                    for start in (0..size).step_by(100) {
                        let chunk = vec![b'x'; (size - start).min(100)];
                        if sender.send(Ok::<_, std::io::Error>(Bytes::from(chunk))).await.is_err() {
                            return;
                        }
                        sender.send(Ok(Bytes::new())).await.ok();
                    }
                });
                Response::new(StatusCode::OK).with_channel(receiver).into()
            }
            // Streams 1 MiB in large chunks, none of which is ready at once.
            "/list" => {
                let chunks = futures::stream::unfold(0, |sent| async move {
                    yield_now().await;
                    (sent < 4).then(|| {
                        (std::io::Result::Ok(Bytes::from(vec![b'x'; 256 << 10])), sent + 1)
                    })
                });
                Response::new(StatusCode::OK).with_stream(chunks).into()
            }
            "/stream-breaks" => {
                let (sender, receiver) = mpsc::channel(2);
                sender.try_send(Ok(Bytes::from("some"))).unwrap();
                sender.try_send(Err("the disk is gone")).unwrap();
                Response::new(StatusCode::OK).with_channel(receiver).into()
            }
            // Streams until the client disconnects.
            "/endless" => {
                let counted = CountGuard::new(&self.waiting);
                let (sender, receiver) = mpsc::channel::<std::io::Result<Bytes>>(1);
                tokio::spawn(async move {
                    sender.send(Ok(Bytes::from("first"))).await.ok();
                    sender.closed().await;
                    drop(counted);
                });
                Response::new(StatusCode::OK).with_channel(receiver).into()
            }
            "/download" => Response::text(StatusCode::OK, vec![b'x'; size]).into_download().into(),
            "/empty" => Response::new(StatusCode::NO_CONTENT).into(),
            other => Response::text(StatusCode::NOT_FOUND, other.to_owned()).into(),
        }
    }
}

fn text(body: impl Into<Bytes>) -> Response {
    Response::text(StatusCode::OK, body)
}

async fn count(mut body: Body) -> String {
    let mut length = 0;
    while let Some(chunk) = body.next().await {
        match chunk {
            Ok(chunk) => length += chunk.len(),
            Err(error) => return format!("{length}, then {error}"),
        }
    }
    length.to_string()
}

async fn released(mut gate: watch::Receiver<bool>) {
    gate.wait_for(|open| *open).await.unwrap();
}

/// An HTTP client on a stream.
struct Client<T> {
    stream: T,
    /// Received bytes that no response has used yet.
    input: Vec<u8>,
}

struct TestServer {
    engine: Arc<Server<TestService>>,
    release: watch::Sender<bool>,
    waiting: Arc<AtomicUsize>,
    completed: Arc<AtomicUsize>,
}

fn test_server(config: Config) -> TestServer {
    let (gate, receiver) = watch::channel(false);
    let (waiting, completed) = <(Arc<AtomicUsize>, Arc<AtomicUsize>)>::default();
    let subject = TestService {
        release: receiver,
        waiting: Arc::clone(&waiting),
        completed: Arc::clone(&completed),
    };
    TestServer { engine: Server::new(subject, config), release: gate, waiting, completed }
}

impl TestServer {
    fn connect(&self) -> (Client<DuplexStream>, JoinHandle<()>) {
        self.connect_with_buffer(64 << 10)
    }

    fn connect_with_buffer(&self, bytes: usize) -> (Client<DuplexStream>, JoinHandle<()>) {
        let (ours, theirs) = tokio::io::duplex(bytes);
        let engine = Arc::clone(&self.engine);
        let server = tokio::spawn(async move { engine.serve_stream(theirs, None).await });
        (Client { stream: ours, input: Vec::new() }, server)
    }
}

fn connect() -> Client<DuplexStream> {
    test_server(Config::default()).connect().0
}

impl<T: AsyncRead + AsyncWrite + Unpin> Client<T> {
    async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream.write_all(bytes.as_ref()).await.unwrap();
    }

    /// Receives some bytes. Returns false when the connection is closed.
    async fn receive(&mut self) -> bool {
        let reading = self.stream.read_buf(&mut self.input);
        let read = timeout(Duration::from_secs(3600), reading).await;
        read.expect("nothing comes").is_ok_and(|read| read > 0)
    }

    async fn read_line(&mut self) -> String {
        loop {
            if let Some(end) = self.input.windows(2).position(|pair| pair == b"\r\n") {
                let line = self.input.drain(..end + 2).collect();
                return String::from_utf8(line).unwrap().trim_end().to_owned();
            }
            assert!(self.receive().await, "closed in the middle of a line: {:?}", self.input);
        }
    }

    async fn read_exact(&mut self, length: usize) -> String {
        while self.input.len() < length {
            assert!(self.receive().await, "closed in the middle of a body: {:?}", self.input);
        }
        String::from_utf8(self.input.drain(..length).collect()).unwrap()
    }

    /// Receives everything until the connection is closed.
    async fn read_to_end(&mut self) -> String {
        while self.receive().await {}
        String::from_utf8(std::mem::take(&mut self.input)).unwrap()
    }

    async fn read_head(&mut self) -> (String, Vec<String>) {
        let status = self.read_line().await;
        let mut headers = Vec::new();
        loop {
            match self.read_line().await {
                line if line.is_empty() => break,
                line if line.starts_with("Date: ") => {}
                line => headers.push(line),
            }
        }
        assert!(headers.contains(&"X-Content-Type-Options: nosniff".to_owned()), "{headers:?}");
        (status, headers)
    }

    /// Receives a response and returns `<status>: <body>`, or `<status> close: <body>` with `Connection: close`.
    async fn response(&mut self) -> String {
        let (status, headers) = self.read_head().await;
        let header = |name: &str| {
            let line = headers.iter().find(|line| line.starts_with(name));
            line.map(|line| line[name.len()..].to_owned())
        };
        let body = if header("Transfer-Encoding: chunked").is_some() {
            let mut body = String::new();
            loop {
                let size = usize::from_str_radix(&self.read_line().await, 16).unwrap();
                body += &self.read_exact(size).await;
                assert_eq!(self.read_line().await, "");
                if size == 0 {
                    break body;
                }
            }
        } else {
            let length = header("Content-Length: ").map_or(0, |length| length.parse().unwrap());
            self.read_exact(length).await
        };
        let close = if header("Connection: close").is_some() { " close" } else { "" };
        format!("{}{close}: {body}", status.split_once(' ').unwrap().1)
    }

    async fn request(&mut self, request: &str) -> String {
        self.send(request).await;
        self.response().await
    }

    /// Asserts that the connection is open and that no unexpected bytes have arrived.
    async fn assert_open(&mut self) {
        assert_eq!(
            self.request("GET /now?alive HTTP/1.1\r\nHost: x\r\n\r\n").await,
            "200 OK: alive"
        );
    }

    async fn assert_closed(&mut self) {
        assert_eq!(self.read_to_end().await, "");
    }
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")
}

fn put(path: &str, body: &str) -> String {
    let length = body.len();
    format!("PUT {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n{body}")
}

fn put_chunked(path: &str, chunks: &[&str]) -> String {
    let mut text = format!("PUT {path} HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    for chunk in chunks {
        text += &format!("{:x}\r\n{chunk}\r\n", chunk.len());
    }
    text + "0\r\n\r\n"
}

/// Yields until the other tasks are idle.
async fn yield_until_idle() {
    for _ in 0..20 {
        yield_now().await;
    }
}

#[tokio::test]
async fn pipelined_requests_are_answered_in_order() {
    let mut client = connect();
    let all = [
        get("/now?1"),
        put("/echo", "two"),
        put_chunked("/echo", &["th", "ree"]),
        get("/stream?250"),
        "\r\n".to_owned(),
        get("/now?5"),
    ];
    client.send(all.concat()).await;
    assert_eq!(client.response().await, "200 OK: 1");
    assert_eq!(client.response().await, "200 OK: two");
    assert_eq!(client.response().await, "200 OK: three");
    assert_eq!(client.response().await, format!("200 OK: {}", "x".repeat(250)));
    assert_eq!(client.response().await, "200 OK: 5");
    client.assert_open().await;
}

#[tokio::test]
async fn requests_that_come_while_one_is_parked_wait_their_turn() {
    let world = test_server(Config::default());
    let (mut client, _server) = world.connect();
    client.send([get("/park?1"), get("/now?2"), put("/echo", "three")].concat()).await;
    yield_until_idle().await;
    assert_eq!(world.waiting.load(Ordering::Relaxed), 1);
    let more = get("/park?4");
    client.send(&more[..10]).await;
    yield_until_idle().await;
    client.send(&more[10..]).await;
    yield_until_idle().await;
    world.release.send_replace(true);
    assert_eq!(client.response().await, "200 OK: 1");
    assert_eq!(client.response().await, "200 OK: 2");
    assert_eq!(client.response().await, "200 OK: three");
    assert_eq!(client.response().await, "200 OK: 4");
    client.assert_open().await;
}

#[tokio::test]
async fn a_request_may_come_in_any_pieces() {
    let request = [put("/echo", "one"), put_chunked("/echo", &["t", "wo"]), get("/now?3")].concat();
    let expected = ["200 OK: one", "200 OK: two", "200 OK: 3"];
    for cut in 0..=request.len() {
        let mut client = connect();
        client.send(&request[..cut]).await;
        yield_until_idle().await;
        client.send(&request[cut..]).await;
        for expected in expected {
            assert_eq!(client.response().await, expected, "cut at {cut}");
        }
    }
    let mut client = connect();
    for byte in request.as_bytes() {
        client.send([*byte]).await;
        yield_until_idle().await;
    }
    for expected in expected {
        assert_eq!(client.response().await, expected);
    }
}

#[tokio::test]
async fn head_has_all_but_the_body() {
    let mut client = connect();
    for (path, length) in
        [("/size?70000", "Content-Length: 70000"), ("/stream", "Transfer-Encoding: chunked")]
    {
        client.send(get(path).replace("GET", "HEAD")).await;
        let (status, headers) = client.read_head().await;
        assert_eq!(status, "HTTP/1.1 200 OK");
        assert!(headers.contains(&length.to_owned()), "{headers:?}");
    }
    client.assert_open().await;
}

#[tokio::test]
async fn a_connection_lives_as_long_as_the_client_asks() {
    for (request, expected) in [
        (get("/now?a"), "200 OK: a"),
        ("GET /now?b HTTP/1.0\r\nConnection: keep-alive\r\n\r\n".into(), "200 OK: b"),
        (get("/empty"), "204 No Content: "),
    ] {
        let mut client = connect();
        assert_eq!(client.request(&request).await, expected);
        client.assert_open().await;
    }
    for (request, expected) in [
        ("GET /now?c HTTP/1.0\r\n\r\n".into(), "200 OK close: c"),
        (get("/now?d").replace("Host: x", "Host: x\r\nConnection: close"), "200 OK close: d"),
    ] {
        let mut client = connect();
        assert_eq!(client.request(&request).await, expected);
        client.assert_closed().await;
    }
}

#[tokio::test]
async fn a_client_of_1_0_is_answered_in_1_0() {
    let mut client = connect();
    client.send("GET /now HTTP/1.0\r\nConnection: keep-alive\r\n\r\n").await;
    let (status, headers) = client.read_head().await;
    assert_eq!(status, "HTTP/1.0 200 OK");
    assert!(headers.contains(&"Connection: keep-alive".to_owned()), "{headers:?}");
    client.send("GET /stream?150 HTTP/1.0\r\nConnection: keep-alive\r\n\r\n").await;
    let (_, headers) = client.read_head().await;
    assert!(!headers.iter().any(|line| line.contains("chunked")), "{headers:?}");
    assert_eq!(client.read_to_end().await, "x".repeat(150));
}

#[tokio::test]
async fn expect_header_gets_100_continue() {
    let expecting = |length: usize| {
        put("/echo?10", "").replace(": 0", &format!(": {length}\r\nExpect: 100-continue"))
    };
    let mut client = connect();
    client.send(expecting(5)).await;
    assert_eq!(client.read_line().await, "HTTP/1.1 100 Continue");
    assert_eq!(client.read_line().await, "");
    assert_eq!(client.request("hello").await, "200 OK: hello");
    // The body arrives together with the head.
    assert_eq!(client.request(&(expecting(5) + "hello")).await, "200 OK: hello");
    client.send(expecting(5) + "he").await;
    yield_until_idle().await;
    assert_eq!(client.request("llo").await, "200 OK: hello");
    // The client may or may not send the rejected body, so the connection is closed.
    assert_eq!(
        client.request(&expecting(11)).await,
        "413 Request Entity Too Large close: too large"
    );
    client.assert_closed().await;
}

#[tokio::test]
async fn a_body_is_read_to_its_limit() {
    let mut client = connect();
    assert_eq!(client.request(&put("/echo?5", "hello")).await, "200 OK: hello");
    assert_eq!(client.request(&put_chunked("/echo?5", &["he", "l", "lo"])).await, "200 OK: hello");
    assert_eq!(client.request(&put("/echo", "")).await, "200 OK: ");
    assert_eq!(client.request(&put_chunked("/echo", &[])).await, "200 OK: ");
    let large = "413 Request Entity Too Large";
    assert_eq!(client.request(&put("/echo?4", "hello")).await, format!("{large}: too large"));
    client.assert_open().await;
    let chunked = put_chunked("/echo?4", &["he", "l", "lo"]);
    assert_eq!(
        client.request(&chunked[..chunked.len() - 1]).await,
        format!("{large} close: too large")
    );
    client.assert_closed().await;
}

#[tokio::test]
async fn content_length_is_not_trusted() {
    for path in ["/echo", "/now"] {
        let mut client = connect();
        let request = put(path, "").replace(": 0", ": 123456789012345678");
        assert!(client.request(&request).await.contains(" close: "));
        // The client can still send for a while, so that it receives the response.
        client.send(vec![b'x'; 100_000]).await;
        client.assert_closed().await;
    }
    let world = test_server(Config::default());
    let (mut client, _server) = world.connect();
    client.send(put("/count", "").replace(": 0", ": 123456789012345678")).await;
    client.send("hello").await;
    yield_until_idle().await;
    client.stream.shutdown().await.unwrap();
    assert_eq!(client.response().await, "200 OK close: 5, then unexpected EOF");
}

#[tokio::test]
async fn unread_body_is_not_parsed_as_a_request() {
    let mut client = connect();
    assert_eq!(client.request(&put("/now?1", &get("/now?2"))).await, "200 OK: 1");
    client.assert_open().await;
    let request = put("/now?1", &get("/now?2"));
    client.send(&request[..request.len() - 20]).await;
    assert_eq!(client.response().await, "200 OK: 1");
    client.send(&request[request.len() - 20..]).await;
    client.assert_open().await;
    assert_eq!(client.request(&put_chunked("/now?1", &["x"])[..70]).await, "200 OK close: 1");
    client.assert_closed().await;
}

#[tokio::test]
async fn a_broken_body_ends_the_connection() {
    for (path, expected) in [
        ("/echo", "400 Bad Request close: broken: unexpected EOF"),
        ("/count", "200 OK close: 2, then unexpected EOF"),
    ] {
        let mut client = connect();
        let request = put_chunked(path, &["ab", "cd"]).replace("\r\ncd", "\ncd");
        assert_eq!(client.request(&request).await, expected);
        client.assert_closed().await;
    }
}

#[tokio::test]
async fn a_large_body_flows_through_small_buffers() {
    let world = test_server(Config::default());
    let (client, _server) = world.connect_with_buffer(1000);
    let (mut reading, mut writing) = tokio::io::split(client.stream);
    let sending = tokio::spawn(async move {
        for _ in 0..2 {
            let head = put("/count", "").replace(": 0", ": 3000000");
            writing.write_all(head.as_bytes()).await.unwrap();
            writing.write_all(&vec![b'x'; 3_000_000]).await.unwrap();
            writing
                .write_all(put_chunked("/count", &["x".repeat(70_000).as_str(); 10]).as_bytes())
                .await
                .unwrap();
        }
        writing
    });
    let mut output = Vec::new();
    let count = |output: &[u8], what: &str| String::from_utf8_lossy(output).matches(what).count();
    while count(&output, "\r\n3000000") < 2 || count(&output, "\r\n700000") < 2 {
        let read = reading.read_buf(&mut output).await.unwrap();
        assert!(read > 0, "{}", String::from_utf8_lossy(&output));
    }
    sending.await.unwrap();
}

#[tokio::test]
async fn a_slow_reader_gets_every_byte() {
    let world = test_server(Config::default());
    for path in ["/size?100000", "/size?9000", "/stream?100000"] {
        for buffer in [1, 7, 1000, 20_000] {
            let (mut client, _server) = world.connect_with_buffer(buffer);
            client.send(get(path)).await;
            yield_until_idle().await;
            let (_, size) = path.split_once('?').unwrap();
            let response = client.response().await;
            assert_eq!(response.len(), "200 OK: ".len() + size.parse::<usize>().unwrap());
            client.assert_open().await;
        }
    }
}

#[tokio::test]
async fn a_parked_request_is_dropped_when_its_client_hangs_up() {
    let world = test_server(Config::default());
    let (mut client, server) = world.connect();
    client.send([get("/park"), get("/now")].concat()).await;
    yield_until_idle().await;
    assert_eq!(world.waiting.load(Ordering::Relaxed), 1);
    drop(client);
    server.await.unwrap();
    assert_eq!(world.waiting.load(Ordering::Relaxed), 0);
    assert_eq!(world.engine.connections(), 0);
}

/// `nc`, `socat` and other programs call `shutdown` after their request.
#[tokio::test(start_paused = true)]
async fn a_client_that_closes_its_sending_side_is_answered() {
    for (request, version) in
        [(get("/park?1"), "1.1"), ("GET /park?1 HTTP/1.0\n\n".to_owned(), "1.0")]
    {
        // The longest wait is that of a blocking query.
        for wait in [1, 10, 30, 3_000, 660_000] {
            let world = test_server(Config::default());
            let (mut client, server) = world.connect();
            client.send(&request).await;
            client.stream.shutdown().await.unwrap();
            tokio::time::sleep(Duration::from_millis(wait)).await;
            assert_eq!(world.waiting.load(Ordering::Relaxed), 1, "{wait}");
            world.release.send_replace(true);
            let (status, headers) = client.read_head().await;
            assert_eq!(status, format!("HTTP/{version} 200 OK"), "{wait}");
            assert!(headers.contains(&"Content-Length: 1".to_owned()));
            assert_eq!(client.read_to_end().await, "1");
            server.await.unwrap();
        }
    }
    // Pipelined requests get their responses, too, including streams.
    let world = test_server(Config::default());
    let (mut client, server) = world.connect();
    let requests = [get("/park?1"), get("/stream?250"), get("/park?3")];
    client.send(requests.concat()).await;
    client.stream.shutdown().await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    world.release.send_replace(true);
    assert_eq!(client.response().await, "200 OK: 1");
    let streamed = format!("200 OK: {}", "x".repeat(250));
    assert_eq!(client.response().await, streamed);
    assert_eq!(client.response().await, "200 OK: 3");
    client.assert_closed().await;
    server.await.unwrap();
}

/// A read can't distinguish a disconnected client from one that has closed its sending side.
#[tokio::test]
async fn a_hang_up_ends_a_parked_request_over_real_sockets_too() {
    let listener = loopback();
    let running = run(Config::default(), listener.clone());
    let waiting = || running.world.waiting.load(Ordering::Relaxed);
    let mut disconnecting = connect_tcp(&listener).await;
    let mut listening = connect_tcp(&listener).await;
    disconnecting.send(get("/park?1")).await;
    listening.send(get("/park?2")).await;
    listening.stream.shutdown().await.unwrap();
    wait_until(|| waiting() == 2).await;
    drop(disconnecting);
    wait_until(|| waiting() == 1).await;
    running.world.release.send_replace(true);
    assert_eq!(listening.response().await, "200 OK: 2");
    listening.assert_closed().await;
}

#[tokio::test]
async fn shell_scripts_are_understood() {
    for (request, expected) in [
        ("GET /now?1 HTTP/1.0\n\n", "200 OK close: 1"),
        ("\n\nGET /now?1 HTTP/1.1\nHost: x\n\n", "200 OK: 1"),
        ("GET /now?1 HTTP/1.0\r\n\n", "200 OK close: 1"),
        ("PUT /echo HTTP/1.0\nContent-Length: 2\n\nhi", "200 OK close: hi"),
        (
            "PUT /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nhi",
            "200 OK: hi",
        ),
        (
            "PUT /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2 \r\nhi\r\n0 \r\n\r\n",
            "200 OK: hi",
        ),
    ] {
        assert_eq!(connect().request(request).await, expected, "{request:?}");
    }
    // The end of this head is ambiguous, so the bytes after it must not be parsed as a request.
    let mut client = connect();
    let ambiguous = "GET /now?1 HTTP/1.1\r\nHost: x\r\nA: b\n\n";
    client.send(ambiguous.to_owned() + &get("/now?2")).await;
    assert_eq!(client.response().await, "200 OK close: 1");
    client.assert_closed().await;
}

#[tokio::test]
async fn a_parked_request_with_a_body_on_its_way_loses_neither() {
    let world = test_server(Config::default());
    let (mut client, _server) = world.connect();
    let request = put("/park?1", &get("/now?2"));
    client.send(&request[..request.len() - 5]).await;
    yield_until_idle().await;
    assert_eq!(world.waiting.load(Ordering::Relaxed), 1);
    client.send(&request[request.len() - 5..]).await;
    yield_until_idle().await;
    world.release.send_replace(true);
    assert_eq!(client.response().await, "200 OK: 1");
    client.assert_open().await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_is_dropped_when_its_client_hangs_up() {
    let world = test_server(Config::default());
    let (mut client, server) = world.connect();
    client.send(get("/endless")).await;
    client.read_head().await;
    assert_eq!(client.read_exact(10).await, "5\r\nfirst\r\n");
    assert_eq!(world.waiting.load(Ordering::Relaxed), 1);
    drop(client);
    server.await.unwrap();
    yield_until_idle().await;
    assert_eq!(world.waiting.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn other_requests_complete_when_their_client_hangs_up() {
    let world = test_server(Config::default());
    let (mut client, server) = world.connect();
    client.send(get("/slow")).await;
    yield_until_idle().await;
    drop(client);
    yield_until_idle().await;
    world.release.send_replace(true);
    server.await.unwrap();
    assert_eq!(world.completed.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn stream_error_is_visible_to_the_client() {
    let mut client = connect();
    client.send(get("/stream-breaks")).await;
    client.read_head().await;
    assert_eq!(client.read_to_end().await, "4\r\nsome\r\n");
}

#[tokio::test]
async fn malformed_requests_get_the_errors_of_the_original() {
    for (request, status, body) in [
        ("hello\r\n\r\n", "400 Bad Request", "400 Bad Request"),
        ("GET /%zz HTTP/1.1\r\nHost: x\r\n\r\n", "400 Bad Request", "400 Bad Request"),
        // Rejected before the head is complete.
        ("GET /\n", "400 Bad Request", "400 Bad Request"),
        (
            "GET / HTTP/1.1\r\n\r\n",
            "400 Bad Request",
            "400 Bad Request: missing required Host header",
        ),
        (
            "PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
            "400 Bad Request",
            "400 Bad Request",
        ),
    ] {
        let mut client = connect();
        let expected = format!("{status} close: {body}");
        assert_eq!(client.request(&(get("/now?1") + request)).await, "200 OK: 1");
        assert_eq!(client.response().await, expected, "{request:?}");
        client.assert_closed().await;
    }
}

#[tokio::test]
async fn a_head_has_a_limit() {
    let world = test_server(Config { head_bytes_max: 1000, ..Config::default() });
    let padded = |length: usize| {
        let bare = get("/now?1").replace("Host: x", "Host: x\r\nA: ");
        bare.replace("A: ", &format!("A: {}", "a".repeat(length - bare.len())))
    };
    let (mut client, _server) = world.connect();
    assert_eq!(client.request(&padded(1000)).await, "200 OK: 1");
    let rejection =
        "431 Request Header Fields Too Large close: 431 Request Header Fields Too Large";
    assert_eq!(client.request(&padded(1001)).await, rejection);
    client.assert_closed().await;
    // A head without an end.
    let (mut client, _server) = world.connect();
    assert_eq!(client.request(&padded(5000)[..1001]).await, rejection);
    client.assert_closed().await;
    let (mut client, _server) = world.connect();
    client.send(get("/park")).await;
    client.send(get("/now").repeat(1000)).await;
    yield_until_idle().await;
    world.release.send_replace(true);
    for _ in 0..1001 {
        assert_eq!(client.response().await, "200 OK: ");
    }
}

/// Waits until the connection is closed and returns the elapsed seconds.
async fn seconds_until_closed(mut client: Client<DuplexStream>) -> u64 {
    let start = Instant::now();
    client.read_to_end().await;
    start.elapsed().as_secs()
}

#[tokio::test(start_paused = true)]
async fn silent_clients_time_out() {
    let world = test_server(Config::default());
    let config = Config::default();

    let (client, _server) = world.connect();
    assert_eq!(seconds_until_closed(client).await, config.idle_timeout.as_secs());

    // Each request postpones the deadline.
    let (mut client, _server) = world.connect();
    for _ in 0..5 {
        tokio::time::advance(config.idle_timeout * 2 / 3).await;
        client.assert_open().await;
    }
    assert_eq!(seconds_until_closed(client).await, config.idle_timeout.as_secs());

    // The deadline of a head doesn't depend on how it is split.
    let (client, _server) = world.connect();
    let (mut reading, mut writing) = tokio::io::split(client.stream);
    let start = Instant::now();
    let dribbling = tokio::spawn(async move {
        for byte in get("/now").bytes().cycle() {
            if byte == b'\n' || writing.write_all(&[byte]).await.is_err() {
                continue;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    reading.read_to_end(&mut Vec::new()).await.unwrap();
    assert_eq!(start.elapsed().as_secs(), config.head_timeout.as_secs());
    dribbling.abort();

    // The head of a pipelined request has the same deadline.
    let (mut client, _server) = world.connect();
    assert_eq!(client.request(&(get("/now?1") + "GET /")).await, "200 OK: 1");
    assert_eq!(seconds_until_closed(client).await, config.head_timeout.as_secs());

    // The deadline of a body begins again with each byte. The handler gets an error and sends the response.
    let (mut client, _server) = world.connect();
    let start = Instant::now();
    client.send(put("/echo", "").replace(": 0", ": 10")).await;
    for _ in 0..3 {
        tokio::time::sleep(config.body_timeout * 2 / 3).await;
        client.send("x").await;
    }
    let expected = "400 Bad Request close: broken: timed out while reading the request body";
    assert_eq!(client.response().await, expected);
    assert_eq!(start.elapsed(), config.body_timeout * 3);
    client.assert_closed().await;
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_is_cut_off() {
    let config = Config::default();
    let world = test_server(config.clone());
    for (path, timeout) in [
        ("/size?100000", config.write_timeout),
        ("/stream?100000", config.write_timeout),
        ("/download?100000", config.download_timeout),
    ] {
        let (mut client, server) = world.connect_with_buffer(1000);
        let start = Instant::now();
        client.send(get(path)).await;
        tokio::time::sleep(timeout * 2 / 3).await;
        client.read_exact(500).await;
        server.await.unwrap();
        assert_eq!(start.elapsed(), timeout * 5 / 3);
        // The response is truncated.
        assert!(client.read_to_end().await.len() < 100_000);
    }
}

#[tokio::test(start_paused = true)]
async fn parked_requests_do_not_time_out() {
    let world = test_server(Config::default());
    let (mut client, _server) = world.connect();
    client.send(get("/park?1")).await;
    tokio::time::sleep(Duration::from_secs(3000)).await;
    world.release.send_replace(true);
    assert_eq!(client.response().await, "200 OK: 1");
    client.assert_open().await;
}

/// A server on real sockets that runs until the test shuts it down.
struct RunningServer {
    world: TestServer,
    shutdown: oneshot::Sender<()>,
    serving: JoinHandle<std::io::Result<()>>,
}

fn run(config: Config, listener: Listener) -> RunningServer {
    let world = test_server(config);
    let engine = Arc::clone(&world.engine);
    let (shutdown, shutdown_signal) = oneshot::channel();
    let serving = tokio::spawn(async move {
        engine.serve(vec![listener], async move { shutdown_signal.await.unwrap_or_default() }).await
    });
    RunningServer { world, shutdown, serving }
}

async fn connect_tcp(listener: &Listener) -> Client<tokio::net::TcpStream> {
    let stream = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    Client { stream, input: Vec::new() }
}

fn loopback() -> Listener {
    Listener::tcp("127.0.0.1:0".parse().unwrap()).unwrap()
}

/// Waits until a condition holds that depends on real sockets.
async fn wait_until(condition: impl Fn() -> bool) {
    let waiting = async {
        let mut poll_interval = tokio::time::interval(Duration::from_millis(1));
        while !condition() {
            poll_interval.tick().await;
        }
    };
    timeout(Duration::from_secs(30), waiting).await.expect("timed out waiting for the condition");
}

#[tokio::test]
async fn shutdown_ends_parked_requests_and_completes_running_ones() {
    let listener = loopback();
    let running = run(Config::default(), listener.clone());
    let mut idle = connect_tcp(&listener).await;
    idle.assert_open().await;
    let mut parked = connect_tcp(&listener).await;
    parked.send(get("/park")).await;
    let mut slow = connect_tcp(&listener).await;
    slow.assert_open().await;
    slow.send(get("/slow")).await;
    wait_until(|| running.world.waiting.load(Ordering::Relaxed) == 2).await;
    running.shutdown.send(()).unwrap();
    parked.assert_closed().await;
    idle.assert_closed().await;
    assert_eq!(running.world.waiting.load(Ordering::Relaxed), 1);
    running.world.release.send_replace(true);
    assert_eq!(slow.response().await, "200 OK close: slow");
    slow.assert_closed().await;
    running.serving.await.unwrap().unwrap();
    assert_eq!(running.world.engine.connections(), 0);
}

#[tokio::test]
async fn shutdown_does_not_wait_for_ever() {
    let listener = loopback();
    let config = Config { shutdown_timeout: Duration::from_millis(10), ..Config::default() };
    let running = run(config, listener.clone());
    let mut slow = connect_tcp(&listener).await;
    slow.send(get("/slow")).await;
    wait_until(|| running.world.waiting.load(Ordering::Relaxed) == 1).await;
    running.shutdown.send(()).unwrap();
    running.serving.await.unwrap().unwrap();
    slow.assert_closed().await;
    assert_eq!(running.world.completed.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn large_chunks_reach_clients_that_close_their_sending_side() {
    let send = async |line: &str| {
        let mut client = connect();
        client.send(format!("{line}\r\nHost: x\r\n\r\n")).await;
        client.stream.shutdown().await.unwrap();
        client
    };
    let chunked = send("GET /list HTTP/1.1").await.response().await;
    assert_eq!(chunked.strip_prefix("200 OK: ").map(str::len), Some(1 << 20));
    for (line, length) in
        [("GET /list HTTP/1.0", 1 << 20), ("HEAD /list HTTP/1.1", 0), ("HEAD /list HTTP/1.0", 0)]
    {
        let mut client = send(line).await;
        assert!(client.read_head().await.0.ends_with("200 OK"), "{line}");
        assert_eq!(client.read_to_end().await.len(), length, "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unread_stream_is_cut_off_after_30_seconds() {
    let (mut client, serving) = test_server(Config::default()).connect();
    let start = Instant::now();
    client.send(get("/list")).await;
    serving.await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 30);
}

async fn assert_unavailable(client: &mut Client<impl AsyncRead + AsyncWrite + Unpin>) {
    let (status, headers) = client.read_head().await;
    assert!(status.ends_with("503 Service Unavailable"), "{status}");
    assert!(headers.contains(&"Retry-After: 5".to_owned()), "{headers:?}");
    assert!(client.read_to_end().await.starts_with("too many connections: "));
}

#[tokio::test]
async fn only_short_requests_are_served_over_the_limit() {
    let listener = loopback();
    let _running = run(Config { connections_max: 0, ..Config::default() }, listener.clone());
    let mut blocking = connect_tcp(&listener).await;
    blocking.send(get("/park")).await;
    assert_unavailable(&mut blocking).await;
    let mut short = connect_tcp(&listener).await;
    assert_eq!(short.request(&get("/now?a")).await, "200 OK close: a");
    short.assert_closed().await;
}

#[tokio::test]
async fn connections_over_the_limit_are_rejected() {
    let listener = loopback();
    let running =
        run(Config { connections_max: 2, reserve_size: 0, ..Config::default() }, listener.clone());
    let mut first = connect_tcp(&listener).await;
    let mut second = connect_tcp(&listener).await;
    first.assert_open().await;
    second.assert_open().await;
    let mut third = connect_tcp(&listener).await;
    assert_unavailable(&mut third).await;
    drop(first);
    wait_until(|| running.world.engine.connections() == 1).await;
    connect_tcp(&listener).await.assert_open().await;
    second.assert_open().await;
}

#[tokio::test]
async fn loopback_can_be_exempt_from_the_limit_of_an_address() {
    let listener = loopback();
    let config =
        Config { client_connections_max: Some(1), limits_loopback: false, ..Config::default() };
    for (address, limit) in [("::1", None), ("::ffff:127.0.0.2", None), ("10.0.0.1", Some(1))] {
        assert_eq!(config.limit_of(address.parse().unwrap()), limit);
    }
    let _running = run(config, listener.clone());
    let mut first = connect_tcp(&listener).await;
    first.assert_open().await;
    connect_tcp(&listener).await.assert_open().await;
}

#[tokio::test]
async fn one_address_has_a_limit_of_its_own() {
    let listener = loopback();
    let running =
        run(Config { client_connections_max: Some(1), ..Config::default() }, listener.clone());
    for _ in 0..2 {
        let mut first = connect_tcp(&listener).await;
        first.assert_open().await;
        let response = connect_tcp(&listener).await.response().await;
        assert!(
            response.starts_with("429 ") && response.ends_with("conns_per_client"),
            "{response}"
        );
        drop(first);
        wait_until(|| running.world.engine.connections() == 0).await;
    }
}

#[tokio::test]
async fn a_handler_that_panics_takes_only_its_connection_along() {
    let listener = loopback();
    let service = |request: Request| -> ServiceResponse {
        assert_ne!(request.path(), b"/panic");
        text("fine").into()
    };
    let engine = Server::new(service, Config::default());
    let listeners = vec![listener.clone()];
    let serving =
        tokio::spawn(async move { engine.serve(listeners, std::future::pending()).await });
    let mut other = connect_tcp(&listener).await;
    let mut client = connect_tcp(&listener).await;
    client.send(get("/panic")).await;
    client.assert_closed().await;
    assert_eq!(other.request(&get("/")).await, "200 OK: fine");
    assert!(!serving.is_finished());
}

#[tokio::test]
async fn several_threads_serve_one_listener() {
    let listener = loopback();
    let first = run(Config::default(), listener.clone());
    let clone = listener.clone();
    let (shutdown, shutdown_signal) = oneshot::channel::<()>();
    let engine = Arc::clone(&first.world.engine);
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(
            engine.serve(vec![clone], async move { shutdown_signal.await.unwrap_or_default() }),
        )
    });
    for _ in 0..20 {
        connect_tcp(&listener).await.assert_open().await;
    }
    shutdown.send(()).unwrap();
    tokio::task::spawn_blocking(move || thread.join().unwrap().unwrap()).await.unwrap();
    connect_tcp(&listener).await.assert_open().await;
    first.shutdown.send(()).unwrap();
    first.serving.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_unix_socket_is_made_and_removed() {
    use std::os::unix::fs::PermissionsExt;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("consul.sock");
    // A socket file that a killed process left behind.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    assert!(path.exists());
    let options = UnixSocketOptions { mode: Some(0o600), ..UnixSocketOptions::default() };
    let listener = Listener::unix(&path, &options).unwrap();
    let mode = std::fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let running = run(Config::default(), listener);
    let stream = tokio::net::UnixStream::connect(&path).await.unwrap();
    let mut client = Client { stream, input: Vec::new() };
    assert_eq!(client.request(&put("/echo", "hello")).await, "200 OK: hello");
    running.shutdown.send(()).unwrap();
    running.serving.await.unwrap().unwrap();
    assert!(!path.exists());
}

#[test]
fn bind_replaces_only_socket_files() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("precious");
    std::fs::write(&path, "data").unwrap();
    let error = Listener::unix(&path, &UnixSocketOptions::default()).unwrap_err();
    assert!(error.to_string().ends_with("precious exists and is not a socket"), "{error}");
    assert_eq!(std::fs::read(&path).unwrap(), b"data");
}

#[test]
fn replaced_socket_file_is_not_removed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("consul.sock");
    let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _runtime = tokio.enter();
    let ours = Listener::unix(&path, &UnixSocketOptions::default()).unwrap();
    let theirs = Listener::unix(&path, &UnixSocketOptions::default()).unwrap();
    drop(ours);
    assert!(path.exists());
    drop(theirs);
    assert!(!path.exists());
}

mod properties {
    use super::*;
    use proptest::prelude::*;

    /// Fragments of requests. Random bytes alone would never form a valid request line.
    fn fragment() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            proptest::collection::vec(any::<u8>(), 0..20),
            proptest::sample::select(vec![
                "GET /now HTTP/1.1\r\n",
                "GET /now HTTP/1.1\n",
                "Content-Length: 3\n",
                " folded\r\n",
                "PUT /echo HTTP/1.1\r\n",
                "PUT /count HTTP/1.0\r\n",
                "Host: x\r\n",
                "Content-Length: 3\r\n",
                "Content-Length: 0\r\n",
                "Transfer-Encoding: chunked\r\n",
                "Expect: 100-continue\r\n",
                "Connection: close\r\n",
                "\r\n",
                "\r\n\r\n",
                "abc",
                "3\r\nabc\r\n",
                "0\r\n\r\n",
                "GET /stream?300 HTTP/1.1\r\nHost: x\r\n\r\n",
                "%",
                "/",
                " ",
                "\n",
            ])
            .prop_map(|text| text.as_bytes().to_vec()),
        ]
    }

    proptest! {
        #[test]
        fn arbitrary_input_ends_the_connection_cleanly(
            fragments in proptest::collection::vec(fragment(), 0..30),
        ) {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
            runtime.block_on(async {
                let bytes = fragments.concat();
                let world = test_server(Config::default());
                let mut outputs = Vec::new();
                for chunks in [vec![&bytes[..]], fragments.iter().map(Vec::as_slice).collect()] {
                    let (client, server) = world.connect();
                    let (mut reading, mut writing) = tokio::io::split(client.stream);
                    let sending = tokio::spawn({
                        let chunks: Vec<_> = chunks.into_iter().map(<[u8]>::to_vec).collect();
                        async move {
                            for chunk in chunks {
                                if writing.write_all(&chunk).await.is_err() {
                                    break;
                                }
                                yield_until_idle().await;
                            }
                            writing.shutdown().await.ok();
                        }
                    });
                    let mut output = Vec::new();
                    reading.read_to_end(&mut output).await.ok();
                    sending.await.unwrap();
                    server.await.unwrap();
                    let text = String::from_utf8_lossy(&output).replace("HTTP/1.1 100 Continue\r\n\r\n", "");
                    // Only the date may differ.
                    let lines: Vec<_> = text.lines().filter(|line| !line.starts_with("Date: ")).map(str::to_owned).collect();
                    outputs.push(lines);
                }
                prop_assert_eq!(&outputs[0], &outputs[1]);
                Ok(())
            })?;
        }
    }
}
