//! A mock of an agent's HTTP API: responds as a test specifies, and records the requests.

use std::collections::BTreeMap;
use std::path::Path;

use fakes::http::{MockServer, Request, Response};

/// A recorded request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReceivedRequest {
    /// Method and target, as in `GET /v1/kv/a?stale=`.
    pub(crate) line: String,
    /// Headers by name, in lower case.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

impl From<&Request> for ReceivedRequest {
    fn from(request: &Request) -> Self {
        let headers = request.headers().map(|(name, value)| (name.to_lowercase(), value.into()));
        Self { line: request.line(), headers: headers.collect(), body: request.body.clone() }
    }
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

    pub(crate) fn status(status: u16, body: &str) -> Self {
        Self { status, ..Self::ok(body) }
    }

    fn encode(&self) -> Response {
        let whole = Response::with_headers(self.status, self.headers, &self.body);
        match self.truncate_to {
            Some(sent) => whole.cut_off(self.body.len() - sent),
            None => whole,
        }
    }
}

/// A running mock server. Dropping it stops it.
pub(crate) struct MockAgent {
    /// Its address, for `-http-addr`.
    pub(crate) address: String,
    server: MockServer,
}

impl MockAgent {
    pub(crate) fn tcp(
        response: impl Fn(&ReceivedRequest) -> MockResponse + Send + Sync + 'static,
    ) -> Self {
        let server = MockServer::start(move |request| response(&request.into()).encode());
        Self { address: server.address().to_string(), server }
    }

    pub(crate) fn unix(
        path: &Path,
        response: impl Fn(&ReceivedRequest) -> MockResponse + Send + Sync + 'static,
    ) -> Self {
        let server =
            MockServer::start_unix(path, move |request| response(&request.into()).encode());
        Self { address: format!("unix://{}", path.display()), server }
    }

    /// Runs a command against the mock, and returns its exit status with its result or error. Blanks separate the arguments.
    pub(crate) fn run(&self, command: &str, arguments: &str) -> (u8, String) {
        let line = format!("{command} -http-addr={} {arguments}", self.address);
        let words: Vec<_> = line.split_whitespace().collect();
        crate::testing::consul(&words, b"", &[]).outcome()
    }

    /// Takes the requests recorded since the last call.
    pub(crate) fn requests(&self) -> Vec<ReceivedRequest> {
        self.server.take_requests().iter().map(ReceivedRequest::from).collect()
    }

    /// Takes the request lines recorded since the last call.
    pub(crate) fn request_lines(&self) -> Vec<String> {
        self.requests().into_iter().map(|received| received.line).collect()
    }
}
