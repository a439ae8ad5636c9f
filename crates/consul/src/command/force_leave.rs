//! `consul force-leave`.

use super::{OK, http, usage_error};
use crate::console::Console;
use crate::flags::{Flag, Parsed, Syntax};

pub(super) const SYNTAX: Syntax = Syntax {
    name: "force-leave",
    arguments: "NODE",
    summary: "Force a failed member into the left state",
    about: "Force a failed member into the left state. The leader then removes its node from the catalog immediately \
            instead of after three days. A server also loses its vote. Fail for an unknown name, and for a member that \
            shows that it is still alive.",
    example: "consul force-leave db-3",
    flags: &[
        &[Flag::switch("prune", false, "Also remove the member from the member lists.")],
        http::AGENT,
        http::RPC,
    ],
};

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> u8 {
    let [node] = &parsed.arguments[..] else {
        let message = "A single node name must be specified to force leave.";
        return usage_error(console, &SYNTAX, message);
    };
    let client = match http::client_ignoring_rpc_addr(parsed, console) {
        Ok(client) => client,
        Err(error) => return http::fail(console, http::connect_error(&error)),
    };
    let done = http::block_on(async {
        let done = if parsed.switch("prune") {
            client.agent_prune(node).await
        } else {
            client.agent_force_leave(node).await
        };
        done.map_err(|error| format!("Error force leaving: {error}"))
    });
    match done {
        Ok(()) => OK,
        Err(error) => http::fail(console, error),
    }
}

#[cfg(test)]
mod tests {
    use crate::command::mock_agent::{MockAgent, MockResponse};
    use crate::console::tests::consul;

    #[test]
    fn success_prints_nothing() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(""));
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["force-leave", &flag, "db 3"], b"", &[]);
        assert_eq!((printed.status, printed.stdout.as_str()), (0, ""));
        assert_eq!(consul(&["force-leave", &flag, "-prune", "a"], b"", &[]).status, 0);
        assert_eq!(
            mock.request_lines(),
            ["PUT /v1/agent/force-leave/db%203", "PUT /v1/agent/force-leave/a?prune=1"]
        );
        assert_eq!(consul(&["force-leave", &flag], b"", &[]).status, 1);
    }
}
