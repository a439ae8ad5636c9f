//! `consul monitor`.

use anyhow::{Context as _, anyhow};

use super::http;
use super::outcome::{Failure, OK, Status};
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};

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
    arguments: "",
    summary: "Stream logs from a Consul agent",
    about: "Print the most recent log lines of a running agent, then new lines as they are written, until interrupted. \
            The log level is independent of the agent's own, so this can show more than the agent prints.",
    example: "consul monitor -log-level=debug",
    flags: &[MonitorFlags::TABLE, http::AGENT, http::RPC],
};

/// Reasons for the end of the stream.
enum StreamEnd {
    /// The agent exited or the connection was lost.
    Disconnected,
    /// Standard output is closed.
    OutputClosed,
}

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = MonitorFlags::read(parsed);
    let client = http::client_with_rpc_addr(parsed, console)?;
    let level = flags.log_level.to_uppercase();
    let ended = http::block_on(async {
        let lines = if flags.log_json {
            client.agent_monitor_json(&level).await
        } else {
            client.agent_monitor(&level).await
        };
        let lines = lines.map_err(|error| match error {
            client::Error::Unexpected { code: 400, body } => anyhow!(body),
            other => other.into(),
        });
        let mut lines = lines.context("Error starting monitor")?;
        let follow = async {
            while let Ok(Some(piece)) = lines.next().await {
                let written = console.write(&piece).and_then(|()| console.stdout.flush());
                if written.is_err() {
                    return Ok(StreamEnd::OutputClosed);
                }
            }
            Ok(StreamEnd::Disconnected)
        };
        http::until_signal(follow).await
    })?;
    match ended {
        Some(StreamEnd::Disconnected) => Err(Failure::new(
            "Remote side ended the monitor! This usually means that the\nremote side has exited or crashed.",
        )),
        Some(StreamEnd::OutputClosed) | None => Ok(OK),
    }
}

#[cfg(test)]
mod tests {
    use crate::command::mock_agent::{MockAgent, MockResponse};
    use crate::console::tests::consul;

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
