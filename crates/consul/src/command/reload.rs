//! `consul reload`.

use anyhow::Context as _;

use super::http;
use super::outcome::{Failure, OK, Status};
use crate::console::Console;
use crate::flags::{Parsed, Syntax};

pub(super) const SYNTAX: Syntax = Syntax {
    name: "reload",
    arguments: "",
    summary: "Trigger the agent to reload its configuration",
    about: "Tell a running agent to reload its configuration files. Settings that need a restart are listed in its log. \
            If the new configuration is invalid, the agent keeps the old one.",
    example: "consul reload",
    flags: &[http::AGENT, http::RPC],
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let client = http::client_with_rpc_addr(parsed, console)?;
    http::block_on(async { client.agent_reload().await.context("Error reloading") })?;
    console.println("Configuration reload triggered");
    Ok(OK)
}

#[cfg(test)]
mod tests {
    use crate::command::mock_agent::{MockAgent, MockResponse};
    use crate::console::tests::consul;

    #[test]
    fn reports_an_invalid_configuration() {
        let mock = MockAgent::tcp(|_| MockResponse::status(500, "Config has invalid keys: x"));
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["reload", &flag], b"", &[]);
        assert_eq!(
            (printed.status, printed.text()),
            (1, "Error reloading: Unexpected response code: 500 (Config has invalid keys: x)\n")
        );
        assert_eq!(mock.request_lines(), ["PUT /v1/agent/reload"]);
    }

    #[test]
    fn reports_success() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(""));
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["reload", &flag], b"", &[]);
        assert_eq!((printed.status, printed.text()), (0, "Configuration reload triggered\n"));
    }
}
