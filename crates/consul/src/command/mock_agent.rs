//! A mock of an agent's HTTP API: responds as a test specifies, and records the requests.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use locks::Mutex;

/// A recorded request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReceivedRequest {
    /// Method and target, as in `GET /v1/kv/a?stale=`.
    pub(crate) line: String,
    /// Headers by name, in lower case.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

/// A response to send.
#[derive(Debug, Clone)]
pub(crate) struct MockResponse {
    pub(crate) status: u16,
    pub(crate) headers: &'static [(&'static str, &'static str)],
    pub(crate) body: Vec<u8>,
    /// Bytes of the body after which the connection is closed early.
    pub(crate) truncate_to: Option<usize>,
}

impl MockResponse {
    pub(crate) fn ok(body: impl Into<Vec<u8>>) -> Self {
        Self { status: 200, headers: &[], body: body.into(), truncate_to: None }
    }

    /// A successful response of an agent with `behavior_version = "1.22"`.
    pub(crate) fn current(body: impl Into<Vec<u8>>) -> Self {
        Self { headers: &[(client::BehaviorVersion::HEADER, "1.22")], ..Self::ok(body) }
    }

    pub(crate) fn status(status: u16, body: &str) -> Self {
        Self { status, ..Self::ok(body) }
    }
}

/// A running mock server. Dropping it stops it.
pub(crate) struct MockAgent {
    /// Its address, for `-http-addr`.
    pub(crate) address: String,
    received: Arc<Mutex<Vec<ReceivedRequest>>>,
    stopping: Arc<AtomicBool>,
    wake: Box<dyn Fn()>,
    acceptor: Option<JoinHandle<()>>,
}

impl MockAgent {
    pub(crate) fn tcp(
        response: impl Fn(&ReceivedRequest) -> MockResponse + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let accept = move || {
            let stream = listener.accept().unwrap().0;
            (
                Box::new(stream.try_clone().unwrap()) as Box<dyn Read + Send>,
                Box::new(stream) as Box<dyn Write + Send>,
            )
        };
        let wake = move || drop(std::net::TcpStream::connect(address));
        Self::start(address.to_string(), accept, wake, response)
    }

    pub(crate) fn unix(
        path: &Path,
        response: impl Fn(&ReceivedRequest) -> MockResponse + Send + Sync + 'static,
    ) -> Self {
        let listener = UnixListener::bind(path).unwrap();
        let accept = move || {
            let stream = listener.accept().unwrap().0;
            (
                Box::new(stream.try_clone().unwrap()) as Box<dyn Read + Send>,
                Box::new(stream) as Box<dyn Write + Send>,
            )
        };
        let path = path.to_owned();
        let address = format!("unix://{}", path.display());
        Self::start(
            address,
            accept,
            move || drop(std::os::unix::net::UnixStream::connect(&path)),
            response,
        )
    }

    fn start(
        address: String,
        accept: impl Fn() -> (Box<dyn Read + Send>, Box<dyn Write + Send>) + Send + 'static,
        wake: impl Fn() + 'static,
        response: impl Fn(&ReceivedRequest) -> MockResponse + Send + Sync + 'static,
    ) -> Self {
        let received = Arc::new(Mutex::new(Vec::new()));
        let stopping = Arc::new(AtomicBool::new(false));
        let (log, stop, response) =
            (Arc::clone(&received), Arc::clone(&stopping), Arc::new(response));
        let acceptor = std::thread::spawn(move || {
            let mut connections = Vec::new();
            loop {
                let (input, output) = accept();
                if stop.load(Ordering::SeqCst) {
                    break;
                }
                let (log, response) = (Arc::clone(&log), Arc::clone(&response));
                connections
                    .push(std::thread::spawn(move || serve(input, output, &log, &*response)));
            }
            // Each thread ends when the client closes its connection.
            for connection in connections {
                connection.join().unwrap();
            }
        });
        Self { address, received, stopping, wake: Box::new(wake), acceptor: Some(acceptor) }
    }

    /// Runs a command against the mock, and returns its exit status with its result or error. Blanks separate the arguments.
    pub(crate) fn run(&self, command: &str, arguments: &str) -> (u8, String) {
        let line = format!("{command} -http-addr={} {arguments}", self.address);
        let words: Vec<_> = line.split_whitespace().collect();
        crate::console::tests::consul(&words, b"", &[]).outcome()
    }

    /// Takes the requests recorded since the last call.
    pub(crate) fn requests(&self) -> Vec<ReceivedRequest> {
        std::mem::take(&mut self.received.lock())
    }

    /// Takes the request lines recorded since the last call.
    pub(crate) fn request_lines(&self) -> Vec<String> {
        self.requests().into_iter().map(|received| received.line).collect()
    }
}

impl Drop for MockAgent {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::SeqCst);
        (self.wake)();
        let ended = self.acceptor.take().unwrap().join();
        if !std::thread::panicking() {
            ended.unwrap();
        }
    }
}

fn serve(
    input: Box<dyn Read + Send>,
    mut output: Box<dyn Write + Send>,
    log: &Mutex<Vec<ReceivedRequest>>,
    answer: &(dyn Fn(&ReceivedRequest) -> MockResponse + Send + Sync),
) {
    let mut input = BufReader::new(input);
    while let Some(received) = read_request(&mut input) {
        let reply = answer(&received);
        log.lock().push(received);
        let mut text =
            format!("HTTP/1.1 {} Status\r\nContent-Length: {}\r\n", reply.status, reply.body.len());
        for (name, value) in reply.headers {
            text.push_str(&format!("{name}: {value}\r\n"));
        }
        text.push_str("\r\n");
        let body = &reply.body[..reply.truncate_to.unwrap_or(reply.body.len())];
        if output.write_all(text.as_bytes()).is_err()
            || output.write_all(body).is_err()
            || reply.truncate_to.is_some()
        {
            break;
        }
    }
}

fn read_request(input: &mut impl BufRead) -> Option<ReceivedRequest> {
    let line = |input: &mut dyn BufRead| {
        let mut line = String::new();
        let size = input.read_line(&mut line).unwrap_or(0);
        (size > 0).then(|| line.trim_end().to_owned())
    };
    let first = line(input)?;
    let mut received = ReceivedRequest {
        line: first.trim_end_matches(" HTTP/1.1").to_owned(),
        ..ReceivedRequest::default()
    };
    loop {
        let header = line(input)?;
        let Some((name, value)) = header.split_once(':') else {
            break;
        };
        received.headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    if let Some(length) = received.headers.get("content-length") {
        received.body = vec![0; length.parse().unwrap()];
        input.read_exact(&mut received.body).ok()?;
    } else if received.headers.contains_key("transfer-encoding") {
        loop {
            let size = usize::from_str_radix(&line(input)?, 16).unwrap();
            let mut chunk = vec![0; size + 2];
            input.read_exact(&mut chunk).ok()?;
            if size == 0 {
                break;
            }
            received.body.extend_from_slice(&chunk[..size]);
        }
    }
    Some(received)
}
