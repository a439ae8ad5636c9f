//! The requests of the training's applications to one agent. Any status other than 200 is an error.

use std::cell::Cell;
use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use harness::{Agent, TIMEOUT, http};
use serde_json::Value;

use crate::bench::connection::{Pool, request};
use crate::bench::load::{Until, run};

/// The headers that HashiCorp's Go client adds.
const GO_HEADERS: &str = "User-Agent: Go-http-client/1.1\r\nAccept-Encoding: gzip\r\n";

const WATCHERS: usize = 1_000;

/// The number of changes that the watchers of a path see.
const CHANGES: u64 = 6;

/// The applications that call one agent.
pub(super) struct Caller<'a> {
    address: SocketAddr,
    /// The requests use these in turn. A plain cluster has none.
    tokens: &'a [String],
}

impl<'a> Caller<'a> {
    pub(super) fn new(agent: &Agent, tokens: &'a [String]) -> Self {
        Self { address: agent.spec.http(), tokens }
    }

    /// Returns a caller with the management token.
    pub(super) fn operator(agent: &'a Agent) -> Self {
        Self::new(agent, agent.token.as_slice())
    }

    /// Sends one request on a new connection, and returns the JSON of its response.
    pub(super) fn call(&self, method: &str, path: &str, body: &str) -> Result<Value> {
        let token = self.tokens.first().map(String::as_str);
        let response = http::Client::connect(self.address)
            .and_then(|client| {
                client.with_token(token).request(method, path, body.as_bytes(), TIMEOUT)
            })
            .with_context(|| format!("{method} {path}"))?;
        ensure!(response.status == 200, "{method} {path}: {} {}", response.status, response.text());
        Ok(response.json())
    }

    /// Sends `count` requests. `build` writes the n-th.
    pub(super) fn send(
        &self,
        connections: usize,
        count: u64,
        mut build: impl FnMut(u64, &mut Vec<u8>),
    ) -> Result<()> {
        let mut position = 0;
        run(self.address, connections, Until::Count(count), |number, out| {
            build(number, out);
            self.add_headers(position, out);
            position += 1;
        })?;
        Ok(())
    }

    /// Reads a path `count` times.
    pub(super) fn read(&self, connections: usize, count: u64, path: &str) -> Result<()> {
        self.send(connections, count, |_, out| request(out, "GET", path, b""))
            .with_context(|| format!("GET {path}"))
    }

    /// Keeps blocking queries on a path, which ends in `?` or `&`. Each call of `change` must change their answer.
    pub(super) fn watch(&self, path: &str, change: impl Fn(u64) -> Result<()>) -> Result<()> {
        let ask = |pool: &mut Pool, at: usize| {
            let connection = &mut pool.connections[at];
            let query = format!("{path}index={}&wait=10m", connection.response.index);
            request(&mut connection.out, "GET", &query, b"");
            self.add_headers(at, &mut connection.out);
            pool.send(at)
        };
        let newest = Cell::new(0);
        let ask_again = |pool: &mut Pool, at: usize| {
            let response = &pool.connections[at].response;
            ensure!(response.status == 200, "watching {path}: {}", response.shown());
            newest.set(response.index.max(newest.get()));
            ask(pool, at)
        };
        let mut pool = Pool::open(self.address, WATCHERS)?;
        for at in 0..WATCHERS {
            ask(&mut pool, at)?;
        }
        pool.receive(WATCHERS, ask_again)?;
        for number in 0..CHANGES {
            // While this query waits for its timeout, the others arrive and begin to wait too.
            self.read(1, 1, &format!("{path}index={}&wait=30ms", newest.get()))?;
            change(number)?;
            pool.receive(WATCHERS, ask_again)?;
        }
        Ok(())
    }

    /// Adds a token to the request at this position, and to every second one the Go client's headers.
    fn add_headers(&self, position: usize, out: &mut Vec<u8>) {
        let mut headers = String::new();
        if position.is_multiple_of(2) {
            headers.push_str(GO_HEADERS);
        }
        if !self.tokens.is_empty() {
            let token = &self.tokens[position % self.tokens.len()];
            headers.push_str(&format!("X-Consul-Token: {token}\r\n"));
        }
        let line_end = out.iter().position(|byte| *byte == b'\n').expect("a request has a line");
        out.splice(line_end + 1..line_end + 1, headers.into_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_take_turns_at_tokens_and_headers() {
        let tokens = ["first".to_owned(), "second".to_owned()];
        for (tokens, position, added) in [
            (&tokens[..], 2, format!("{GO_HEADERS}X-Consul-Token: first\r\n")),
            (&tokens[..], 3, "X-Consul-Token: second\r\n".to_owned()),
            (&tokens[..0], 3, String::new()),
        ] {
            let caller = Caller { address: SocketAddr::from(([127, 0, 0, 1], 0)), tokens };
            let mut out = b"PUT / HTTP/1.1\r\nContent-Length: 1\r\n\r\n\n".to_vec();
            caller.add_headers(position, &mut out);
            let expected = format!("PUT / HTTP/1.1\r\n{added}Content-Length: 1\r\n\r\n\n");
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }
}
