//! `consul force-leave`.

use anyhow::Context as _;

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::http;
use crate::outcome::{Failure, OK, Status};

flags! {
    /// Flags of `force-leave`.
    struct ForceLeaveFlags {
        /// Also remove the member from the member lists.
        prune: bool,
        /// Change only the WAN pool, where NODE is the name of a server, a dot and its datacenter.
        wan: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "force-leave",
    arguments: &[Argument::word("NODE")],
    summary: "Force a failed member into the left state",
    about: "Force a failed member into the left state. The leader then removes its node from the catalog immediately \
            instead of after three days. A server also loses its vote. Fail for an unknown name, and for a member that \
            shows that it is still alive.",
    example: "consul force-leave db-3",
    flags: &[ForceLeaveFlags::TABLE, http::AGENT, http::RPC],
};

/// The member has left gossip, and a leader finishes the removal as soon as there is one.
const NO_LEADER: &str = "Warning: the cluster has no leader, so the node stays in the catalog, and a server keeps its vote, \
    until one is elected. If a majority of the servers is lost for good, run `consul operator recover` on a remaining one.";

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let [node] = &parsed.arguments[..] else {
        let message = "A single node name must be specified to force leave.";
        return Err(Failure::usage(message));
    };
    let client = http::client_with_rpc_addr(parsed, console)?;
    let lacks_leader = http::block_on(async {
        let ForceLeaveFlags { prune, wan } = ForceLeaveFlags::read(parsed);
        let done = match (wan, prune) {
            (true, _) => client.agent_force_leave_wan(node, prune).await,
            (false, true) => client.agent_prune(node).await,
            (false, false) => client.agent_force_leave(node).await,
        };
        done.context("Error force leaving")?;
        Ok(!wan && client.status_leader().await.is_ok_and(|leader| leader.is_empty()))
    })?;
    if lacks_leader {
        console.eprintln(NO_LEADER);
    }
    Ok(OK)
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn success_prints_nothing() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(r#""10.0.0.1:8300""#));
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["force-leave", &flag, "db 3"], b"", &[]);
        assert_eq!((printed.status, printed.stdout.as_str(), printed.stderr.as_str()), (0, "", ""));
        assert_eq!(consul(&["force-leave", &flag, "-prune", "a"], b"", &[]).status, 0);
        assert_eq!(mock.run("force-leave", "-wan -prune a.dc2").0, 0);
        let mut requests = mock.request_lines();
        requests.retain(|line| line.starts_with("PUT"));
        assert_eq!(
            requests,
            [
                "PUT /v1/agent/force-leave/db%203",
                "PUT /v1/agent/force-leave/a?prune=1",
                "PUT /v1/agent/force-leave/a.dc2?wan=1&prune=1"
            ]
        );
        assert_eq!(consul(&["force-leave", &flag], b"", &[]).status, 1);
    }

    #[test]
    fn without_a_leader_it_warns_that_a_server_keeps_its_vote() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(r#""""#));
        let printed =
            consul(&["force-leave", &format!("-http-addr={}", mock.address), "s3"], b"", &[]);
        assert_eq!(printed.status, 0);
        assert!(printed.stderr.contains("keeps its vote"), "{}", printed.stderr);
    }
}
