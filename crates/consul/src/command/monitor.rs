//! `consul monitor`.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use client::{Client, LogStream};
use tokio::time::sleep;

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::http;
use crate::http::long_running::{self, TokenWait};
use crate::outcome::{Failure, OK, Status};
use crate::output;

/// The pause before the log is requested again.
const RETRY: Duration = Duration::from_millis(500);

/// The number of recent lines with which an agent begins a stream, at most.
const REPLAYED_MAX: usize = 512;

/// The size from which a line is printed without its end.
const LINE_BYTES_MAX: usize = 1 << 20;

flags! {
    /// Flags of `monitor`.
    struct MonitorFlags {
        /// Minimum log level: trace, debug, info, warn or err.
        log_level: String as "level" = "INFO",
        /// Print each line as JSON.
        log_json: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "monitor",
    arguments: &[],
    summary: "Stream logs from a Consul agent",
    about: "Print the most recent log lines of a running agent, then new lines as they are written, until interrupted. \
            The log level is independent of the agent's own, so this can show more than the agent prints.",
    example: "consul monitor -log-level=debug",
    flags: &[MonitorFlags::TABLE, output::FORMAT, http::AGENT, long_running::LOGIN, http::RPC],
};

/// Reasons for the end of the stream.
enum StreamEnd {
    /// The agent exited or the connection was lost.
    Disconnected,
    /// Standard output is closed.
    OutputClosed,
}

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let mut flags = MonitorFlags::read(parsed);
    flags.log_json |= output::json_is_chosen(parsed);
    let agent = http::flags_with_rpc_addr(parsed, console);
    let client = long_running::client_from(agent, parsed, String::new(), console)?;
    let ended = long_running::block_on(&client, console, async |console| {
        let lines = open(&client, &flags).await.map_err(|error| match error {
            client::Error::Unexpected { code: 400, body } => anyhow!(body),
            other => other.into(),
        });
        let lines = lines.context("Error starting monitor")?;
        http::until_signal(follow(lines, &client, &flags, console)).await
    })?;
    match ended {
        Some(StreamEnd::Disconnected) => Err(Failure::new(
            "Remote side ended the monitor! This usually means that the\nremote side has exited or crashed.",
        )),
        Some(StreamEnd::OutputClosed) | None => Ok(OK),
    }
}

async fn open(client: &Client, flags: &MonitorFlags) -> Result<LogStream, client::Error> {
    let level = flags.log_level.to_uppercase();
    if flags.log_json {
        client.agent_monitor_json(&level).await
    } else {
        client.agent_monitor(&level).await
    }
}

/// Prints the log. The agent ends a stream whose token has ended, so a client that gets new tokens asks again.
async fn follow(
    mut lines: LogStream,
    client: &Client,
    flags: &MonitorFlags,
    console: &mut Console<'_>,
) -> Result<StreamEnd> {
    let mut printed = Printed::default();
    loop {
        while let Ok(Some(piece)) = lines.next().await {
            let new = printed.new_lines(&piece);
            if console.write(&new).and_then(|()| console.stdout.flush()).is_err() {
                return Ok(StreamEnd::OutputClosed);
            }
        }
        if !client.has_token_source() {
            return Ok(StreamEnd::Disconnected);
        }
        let Some(next) = reopen(client, flags, console).await? else {
            return Ok(StreamEnd::Disconnected);
        };
        lines = next;
        printed.expect_replay();
    }
}

/// Requests the log again, for as long as a new token may come; `None` if the agent is gone.
async fn reopen(
    client: &Client,
    flags: &MonitorFlags,
    console: &mut Console<'_>,
) -> Result<Option<LogStream>> {
    let (mut token_wait, mut has_warned) = (TokenWait::default(), false);
    loop {
        sleep(RETRY).await;
        match open(client, flags).await {
            Ok(lines) => return Ok(Some(lines)),
            Err(error) if token_wait.continues(client, &error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    console.eprintln(format_args!("Warning: {error}; waiting for a new token"));
                }
            }
            Err(error) if client.may_pass_with_new_token(&error) => {
                return Err(error).context("Error continuing monitor");
            }
            Err(_) => return Ok(None),
        }
    }
}

/// The last lines that were printed, so that the beginning of the next stream doesn't repeat them.
#[derive(Default)]
struct Printed {
    recent: VecDeque<Vec<u8>>,
    /// Those of earlier streams that this one has not repeated. Lines have their time, so later ones differ.
    expected: Vec<Vec<u8>>,
    /// The beginning of the next line.
    partial: Vec<u8>,
}

impl Printed {
    fn expect_replay(&mut self) {
        self.expected = self.recent.iter().cloned().collect();
        self.partial.clear();
    }

    /// Returns the lines that `piece` completes, without those that were printed already.
    fn new_lines(&mut self, piece: &[u8]) -> Vec<u8> {
        let mut new = Vec::new();
        for part in piece.split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(part);
            if !part.ends_with(b"\n") && self.partial.len() < LINE_BYTES_MAX {
                break;
            }
            let line = std::mem::take(&mut self.partial);
            if let Some(position) = self.expected.iter().position(|it| *it == line) {
                self.expected.swap_remove(position);
                continue;
            }
            new.extend_from_slice(&line);
            if self.recent.len() == REPLAYED_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back(line);
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn streams_lines_until_the_agent_exits() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("one\ntwo\n"));
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["monitor", &flag, "-log-level=debug"], b"", &[]);
        assert_eq!(printed.status, 1);
        assert_eq!(printed.stdout, "one\ntwo\n");
        assert!(printed.stderr.starts_with("Remote side ended the monitor!"));
        assert_eq!(mock.request_lines(), ["GET /v1/agent/monitor?loglevel=DEBUG"]);
    }

    #[test]
    fn json_output_has_nothing_else() {
        let mock = MockAgent::tcp(|_| MockResponse::ok("{}\n"));
        let flag = format!("-http-addr={}", mock.address);
        assert_eq!(consul(&["monitor", &flag, "-log-json"], b"", &[]).stdout, "{}\n");
        assert_eq!(mock.request_lines(), ["GET /v1/agent/monitor?loglevel=INFO&logjson=true"]);
    }

    #[test]
    fn reports_an_unknown_level() {
        let mock = MockAgent::tcp(|_| MockResponse::status(400, "Unknown log level: BOGUS"));
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["monitor", &flag, "-log-level=BOGUS"], b"", &[]);
        assert_eq!(
            (printed.status, printed.text()),
            (1, "Error starting monitor: Unknown log level: BOGUS\n")
        );
    }
}
