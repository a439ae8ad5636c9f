//! `consul join`.

use anyhow::anyhow;
use serde_json::json;
use wording::cause;

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags of `join`.
    struct JoinFlags {
        /// Join a server to the WAN pool, which connects datacenters.
        wan: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "join",
    arguments: &[Argument::name("ADDRESS...")],
    summary: "Tell a Consul agent to join a cluster",
    about: "Tell a running agent to join a cluster through one or more of its members. One reachable member is enough. \
            An address is host, host:port or [ip]:port, with the port for gossip.",
    example: "consul join 10.0.0.1 10.0.0.2:8301",
    flags: &[JoinFlags::TABLE, output::FORMAT, http::AGENT, http::RPC],
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    if parsed.arguments.is_empty() {
        let message = "At least one address to join must be specified.";
        return Err(Failure::usage(message));
    }
    let client = http::client_with_rpc_addr(parsed, console)?;
    let wan = JoinFlags::read(parsed).wan;
    let (mut joined, mut failed, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    http::block_on(async {
        for address in &parsed.arguments {
            match client.agent_join(address, wan).await {
                Ok(()) => joined.push(address),
                Err(cause) => {
                    failed.push(address);
                    failures.push(reason(cause));
                }
            }
        }
        Ok(())
    })?;
    let reached = joined.len();
    if reached == 0 {
        return Err(cause::join(failures).context("Error joining the cluster").into());
    }
    for failure in &failures {
        console.eprintln(failure);
    }
    let text = format!("Successfully joined cluster by contacting {reached} nodes.");
    output::report(parsed, console, text, &json!({"Joined": joined, "Failed": failed}));
    Ok(OK)
}

/// Returns the agent's error message, without the HTTP status.
fn reason(failure: client::Error) -> anyhow::Error {
    match failure {
        client::Error::Unexpected { code: 500, body } => anyhow!(body),
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn one_reachable_member_is_enough() {
        let mock = MockAgent::tcp(|received| {
            if received.line.contains("10.9") {
                MockResponse::status(
                    500,
                    "1 error(s) occurred:\n\n* Failed to join 10.9.0.1: connection refused",
                )
            } else {
                MockResponse::ok("")
            }
        });
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["join", &flag, "10.0.0.1:8301", "10.9.0.1"], b"", &[]);
        assert_eq!(printed.status, 0);
        assert_eq!(printed.stdout, "Successfully joined cluster by contacting 1 nodes.\n");
        assert_eq!(
            mock.request_lines(),
            ["PUT /v1/agent/join/10.0.0.1:8301", "PUT /v1/agent/join/10.9.0.1"]
        );

        let printed = consul(&["join", "-wan", &flag, "10.9.0.1"], b"", &[]);
        assert_eq!(printed.status, 1);
        assert_eq!(
            printed.error(),
            "Error joining the cluster: 1 error(s) occurred:\n\n* Failed to join 10.9.0.1: connection refused\n"
        );
        assert_eq!(mock.request_lines(), ["PUT /v1/agent/join/10.9.0.1?wan=1"]);
    }

    #[test]
    fn an_address_is_required() {
        let printed = consul(&["join"], b"", &[]);
        assert_eq!(printed.status, 1);
        assert_eq!(printed.stdout, "");
        assert_eq!(
            printed.stderr,
            "At least one address to join must be specified.\n\
             Usage: consul join [options] ADDRESS...\nFor more information, try 'consul join -h'.\n"
        );
    }
}
