//! `consul info`.

use anyhow::Context as _;

use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

pub(super) const SYNTAX: Syntax = Syntax {
    name: "info",
    arguments: &[],
    summary: "Print debugging information about an agent",
    about: "Print runtime information about an agent for debugging: build, role, Raft state and gossip pools.",
    example: "consul info",
    flags: &[output::FORMAT, http::AGENT, http::RPC],
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let client = http::client_with_rpc_addr(parsed, console)?;
    let sections =
        http::block_on(async { client.agent_stats().await.context("Error querying agent") })?;
    output::print(parsed, console, &sections, |console| {
        for (section, stats) in &sections {
            let section = console.escape(section).into_owned();
            console.println(format_args!("{section}:"));
            for (name, value) in stats {
                let (name, value) = (console.escape(name), console.escape(value));
                let line = format!("\t{name} = {value}");
                console.println(line);
            }
        }
    })?;
    Ok(OK)
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn prints_sorted_sections() {
        let mock = MockAgent::tcp(|_| {
            MockResponse::ok(
                r#"{"Config":{},"Stats":{"raft":{"term":"2","state":"Leader"},"agent":{"checks":"0"}}}"#,
            )
        });
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["info", &flag, "-rpc-addr=x"], b"", &[]);
        assert_eq!(printed.stdout, "agent:\n\tchecks = 0\nraft:\n\tstate = Leader\n\tterm = 2\n");
        assert!(printed.stderr.contains("-rpc-addr is ignored"), "{}", printed.stderr);
        assert_eq!(mock.request_lines(), ["GET /v1/agent/self"]);
    }
}
