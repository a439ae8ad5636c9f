//! `consul leave`.

use anyhow::Context as _;
use serde_json::json;

use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

pub(super) const SYNTAX: Syntax = Syntax {
    name: "leave",
    arguments: &[],
    summary: "Gracefully leave the cluster and shut down",
    about: "Tell a running agent to leave the cluster gracefully and shut down. Its node and services are removed from \
            the catalog immediately, and a server is removed from the Raft peers.",
    example: "consul leave",
    flags: &[output::FORMAT, http::AGENT, http::RPC],
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    if !parsed.arguments.is_empty() {
        let message = format!("Error found unexpected args: [{}]", parsed.arguments.join(" "));
        return Err(Failure::usage(message));
    }
    let client = http::client_with_rpc_addr(parsed, console)?;
    http::block_on(async { client.agent_leave().await.context("Error leaving") })?;
    output::report(parsed, console, "Graceful leave complete", &json!({"Left": true}));
    Ok(OK)
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn sends_one_request() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(""));
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["leave", &flag], b"", &[]);
        assert_eq!((printed.status, printed.stdout.as_str()), (0, "Graceful leave complete\n"));
        assert_eq!(mock.request_lines(), ["PUT /v1/agent/leave"]);

        let printed = consul(&["leave", &flag, "x"], b"", &[]);
        assert_eq!(printed.status, 1);
        assert_eq!(printed.error(), "Error found unexpected args: [x]\n");
        assert!(mock.request_lines().is_empty());
    }
}
