//! `consul operator can-stop`.
//!
//! It judges by the state of autopilot.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{AutopilotState, Client, QueryOptions};
use gocompat::GoDuration;
use model::member_tags::MemberTags;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::console::Console;
use crate::flags::{Argument, GoTime, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags of `operator can-stop`.
    struct CanStopFlags {
        /// How long to wait until the node can be stopped.
        wait: Option<GoTime> as "time",
    }
}

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "operator can-stop",
    arguments: &[Argument::word("NODE")],
    summary: "Check that the quorum survives the stop of a node",
    about: "Exit with status 0 only if a majority of the voters is healthy without this node, and has responded to the \
            leader since the command began. That takes about two seconds. The command stops and reserves nothing, so \
            stop one server at a time.",
    example: "consul operator can-stop -wait=5m s2",
    flags: &[CanStopFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

/// The longest silence that `LastContact` omits: two heartbeat intervals at the highest `raft_multiplier`.
const UNREPORTED_SILENCE: Duration = Duration::from_secs(2);

/// How long the command waits for responses of healthy voters, whatever `-wait` says.
const CONFIRMATION_MAX: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The timeout of the requests of one attempt. An agent holds them for 7 s while there is no leader.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let [node] = &parsed.arguments[..] else {
        return Err(Failure::usage("Expected the name of one node."));
    };
    let Some(wait) = CanStopFlags::read(parsed).wait.map_or(Some(Duration::ZERO), |it| it.to_std())
    else {
        return Err(Failure::usage("-wait must not be negative."));
    };
    let client = http::client(parsed, console)?;
    let datacenter = http::write_options(parsed).datacenter;
    let options = QueryOptions { datacenter, ..QueryOptions::default() };
    let tally = http::block_on(decide(&client, &options, node, wait));
    let tally = tally.with_context(|| format!("Do not stop {node}"))?;
    let json = json!({"Node": node, "Voters": tally.voters, "Healthy": tally.healthy, "Quorum": tally.quorum(), "Unhealthy": tally.unhealthy});
    output::report(parsed, console, format!("{node} can be stopped: {tally}"), &json);
    Ok(OK)
}

/// Asks the leader until the quorum is known to survive, or the time is up.
async fn decide(
    client: &Client,
    options: &QueryOptions,
    node: &str,
    wait: Duration,
) -> Result<Tally> {
    let (began, mut is_known) = (Instant::now(), false);
    loop {
        let attempt = async {
            let age = began.elapsed();
            let state = client.autopilot_state(options).await?;
            let is_peer = state.servers.values().any(|server| is_named(server, node));
            // A node outside of the Raft configuration has no vote, but a typing error must not pass as one.
            is_known = is_known
                || is_peer
                || (client.catalog_nodes(options).await?.value.iter())
                    .any(|it| it.node.eq_ignore_ascii_case(node));
            let is_stranger = !is_peer && is_running_server(client, options, node).await?;
            Ok::<_, client::Error>((!is_stranger).then(|| Tally::of(&state, node, age)))
        };
        let (reason, limit) = match timeout(ATTEMPT_TIMEOUT, attempt).await {
            Ok(Ok(None)) => (
                anyhow!("it is a server that this leader doesn't count; see `consul doctor`"),
                wait,
            ),
            Ok(Ok(_)) if !is_known => {
                bail!("no node has this name, or the token may not read it");
            }
            Ok(Ok(Some(tally))) if tally.confirmed >= tally.quorum() => return Ok(tally),
            Ok(Ok(Some(tally))) if tally.healthy >= tally.quorum() => (
                anyhow!("too few of the other voters have responded to the leader lately"),
                wait.max(CONFIRMATION_MAX),
            ),
            Ok(Ok(Some(tally))) => (anyhow!("{tally}"), wait),
            Ok(Err(error)) => {
                (anyhow!(error).context("the health of the servers is unknown"), wait)
            }
            Err(_) => (anyhow!("the agent has not responded within {ATTEMPT_TIMEOUT:?}"), wait),
        };
        if began.elapsed() >= limit {
            return Err(reason);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Whether the agent's pool has an alive server of this name. It may be a voter of another generation.
async fn is_running_server(
    client: &Client,
    options: &QueryOptions,
    node: &str,
) -> Result<bool, client::Error> {
    Ok(client.agent_members(false).await?.iter().any(|it| {
        let tags = MemberTags::parse(&it.tags);
        let is_there = options.datacenter.is_empty() || tags.is_in(&options.datacenter);
        it.name.eq_ignore_ascii_case(node)
            && it.status == client::Member::ALIVE
            && tags.is_server()
            && is_there
    }))
}

fn is_named(server: &Value, node: &str) -> bool {
    server["Name"].as_str().is_some_and(|name| name.eq_ignore_ascii_case(node))
}

/// The voters, and how many of them remain without a node.
#[derive(Debug, PartialEq, Eq)]
struct Tally {
    /// All voters. A stopped one keeps its vote.
    voters: usize,
    /// The other voters that are healthy.
    healthy: usize,
    /// Those of them that have responded since the command began. One that has just been stopped still counts as healthy.
    confirmed: usize,
    /// The names of the other voters that are not healthy.
    unhealthy: Vec<String>,
}

impl Tally {
    /// Counts the voters in a state that was requested `age` after the command began.
    fn of(state: &AutopilotState, node: &str, age: Duration) -> Self {
        let others = state.servers.values().filter(|server| {
            matches!(server["Status"].as_str(), Some("leader" | "voter")) && !is_named(server, node)
        });
        let (healthy, unhealthy): (Vec<_>, Vec<_>) = others.partition(|it| it["Healthy"] == true);
        let has_responded = |server: &Value| {
            let overdue = server["LastContact"].as_str().and_then(|it| GoDuration::parse(it).ok());
            overdue.is_some_and(|it| it.0 >= 0 && it.to_std() + UNREPORTED_SILENCE < age)
        };
        Self {
            voters: state.voters.len(),
            healthy: healthy.len(),
            confirmed: healthy.iter().filter(|it| has_responded(it)).count(),
            unhealthy: unhealthy
                .iter()
                .filter_map(|it| it["Name"].as_str())
                .map(Into::into)
                .collect(),
        }
    }

    fn quorum(&self) -> usize {
        self.voters / 2 + 1
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { voters, healthy, unhealthy, .. } = self;
        write!(
            f,
            "{healthy} of {voters} voters are healthy without it, and the quorum is {}",
            self.quorum()
        )?;
        if !unhealthy.is_empty() {
            write!(f, "; not healthy: {}", unhealthy.join(", "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    /// Returns the state of the servers `s0`, `s1` and so on, each of which is described by a word.
    fn state(servers: &str) -> AutopilotState {
        let mut state = AutopilotState::default();
        for (number, kind) in servers.split(' ').enumerate() {
            let name = format!("s{number}");
            let status = if kind == "learner" { "non-voter" } else { "voter" };
            let overdue = if kind == "silent" { "1.5s" } else { "0s" };
            let server = json!({"Name": name, "Status": status, "Healthy": kind != "dead", "LastContact": overdue});
            state.voters.extend((kind != "learner").then(|| name.clone()));
            state.servers.insert(name, server);
        }
        state
    }

    #[test]
    fn only_other_voters_that_have_responded_count() {
        for (servers, node, seconds, expected) in [
            ("up up up", "S0", 3, true),
            ("up up up", "s0", 1, false),
            ("up up silent", "s0", 3, false),
            ("up up dead", "s0", 3, false),
            ("up up dead", "s2", 3, true),
            ("up up dead", "web", 3, true),
            ("up up learner", "s0", 3, false),
            ("up up learner", "s2", 3, true),
            ("up", "s0", 3, false),
            ("up up up dead", "s0", 3, false),
            ("up up up up dead", "s0", 3, true),
        ] {
            let tally = Tally::of(&state(servers), node, Duration::from_secs(seconds));
            assert_eq!(tally.confirmed >= tally.quorum(), expected, "{node} of {servers}");
        }
    }

    #[test]
    fn doubts_and_unknown_names_fail() {
        let mock = MockAgent::tcp(|request| match &*request.line {
            "GET /v1/catalog/nodes" => MockResponse::ok("[]"),
            "GET /v1/agent/members" => {
                MockResponse::ok(r#"[{"Name":"copy","Status":1,"Tags":{"role":"consul"}}]"#)
            }
            "GET /v1/operator/autopilot/state" => {
                MockResponse::ok(serde_json::to_vec(&state("up up dead")).unwrap())
            }
            _ => MockResponse::status(500, "No cluster leader"),
        });
        for (arguments, expected) in [
            ("s0 -wait=1ms", "the quorum is 2; not healthy: s2"),
            ("s9 -wait=1h", "no node has this name"),
            ("s2 -datacenter=east", "No cluster leader"),
            ("copy", "a server that this leader doesn't count"),
            ("s2 s1", "one node"),
        ] {
            let (status, output) = mock.run("operator can-stop", arguments);
            assert!(status != 0 && output.contains(expected), "{arguments}: {output}");
        }
    }
}
