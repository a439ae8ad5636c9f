//! `consul operator raft`.

use anyhow::{Context as _, Result, bail};
use client::{Client, RaftServer};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::output::table::Table;
use crate::{http, output, usage};

flags! {
    /// Flags of `operator raft`.
    struct RaftFlags {
        /// List the Raft peers.
        list_peers: bool,
        /// With list-peers, also show how far each server's log reaches.
        detailed: bool,
        /// Remove the Raft peer given by -address or -id.
        remove_peer: bool,
        /// Address of the server to remove.
        address: String as "ip:port",
        /// Raft ID or node ID of the server to remove, or of the new leader.
        id: String as "id",
    }
}

/// The words that select an action.
const ACTIONS: [&str; 3] = ["list-peers", "remove-peer", "transfer-leader"];

pub(crate) const RAFT: Syntax = Syntax {
    name: "operator raft",
    arguments: &[
        Argument::word("[list-peers | remove-peer | transfer-leader]").with_choices(&ACTIONS)
    ],
    summary: "List and remove Raft peers, or transfer leadership",
    about: "List the Raft peers, remove one, or transfer leadership. To remove a failed server, use force-leave; use remove-peer only for a \
            server that is no longer a member but still a Raft peer. The actions list-peers and remove-peer can \
            also be flags.",
    example: "consul operator raft -list-peers\nconsul operator raft -remove-peer -address=10.0.0.3:8300",
    flags: &[RaftFlags::TABLE, output::FORMAT, http::STALE, http::DATACENTER, http::AGENT],
};

const SUBCOMMAND_ERROR: &str = "Operator \"raft\" subcommand failed";

/// The requested action.
enum Action {
    List,
    Remove,
    Transfer,
}

pub(crate) fn raft(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let word = parsed.arguments.first().map(String::as_str);
    let flags = RaftFlags::read(parsed);
    if flags.remove_peer && (flags.list_peers || word.is_some_and(|word| word != "remove-peer")) {
        return Err(failure("-remove-peer cannot be combined with another action"));
    }
    if !flags.address.is_empty() && !flags.id.is_empty() && flags.address != flags.id {
        return Err(failure("cannot give both an address and id"));
    }
    let action = match word {
        Some("list-peers") => Action::List,
        Some("remove-peer") => Action::Remove,
        Some("transfer-leader") => Action::Transfer,
        Some(other) => return Err(unknown_subcommand(other)),
        None if flags.list_peers => Action::List,
        None if flags.remove_peer => Action::Remove,
        None if peer(parsed).is_some() => {
            return Err(failure("-address and -id need the action remove-peer or transfer-leader"));
        }
        None => {
            console.println(usage::of_command(&RAFT, false));
            return Ok(OK);
        }
    };
    let client = http::client(parsed, console)?;
    let done = http::block_on(async {
        match action {
            Action::List => list(&client, parsed, console).await,
            Action::Remove => remove(&client, parsed, console).await,
            Action::Transfer => transfer(&client, parsed, console).await,
        }
    });
    done.context(SUBCOMMAND_ERROR)?;
    Ok(OK)
}

fn unknown_subcommand(word: &str) -> Failure {
    let near = crate::flags::suggest(word, ACTIONS.into_iter());
    let hint = near.map(|near| format!("\ndid you mean 'consul operator raft {near}'?"));
    failure(&format!("unknown subcommand {word:?}{}", hint.unwrap_or_default()))
}

/// A server of the Raft configuration, with the fields that [`RaftServer`] lacks.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Peer {
    #[serde(flatten)]
    server: RaftServer,
    #[serde(skip_serializing_if = "Option::is_none")]
    protocol_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_index: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    servers: Option<Vec<Peer>>,
}

async fn list(client: &Client, parsed: &Parsed, console: &mut Console<'_>) -> Result<()> {
    const COLUMNS: [&str; 8] = [
        "Node",
        "ID",
        "Address",
        "State",
        "Voter",
        "RaftProtocol",
        "Commit Index",
        "Trails Leader By",
    ];
    let is_json = output::wants_json(parsed)?;
    let Configuration { servers } =
        http::read_json(client, parsed, "/v1/operator/raft/configuration", None).await?;
    let peers = servers.unwrap_or_default();
    if is_json {
        output::print_json(console, &peers);
        return Ok(());
    }
    let leader_index = peers.iter().find(|it| it.server.leader).and_then(|it| it.last_index);
    let mut table = Table::new(COLUMNS);
    for Peer { server, protocol_version, last_index } in &peers {
        let lag = leader_index.zip(*last_index).filter(|_| !server.leader);
        let lag = match lag.map(|(leader, own)| leader.saturating_sub(own)) {
            None => "-".to_owned(),
            Some(1) => "1 commit".to_owned(),
            Some(count) => format!("{count} commits"),
        };
        table.row([
            &server.node,
            &server.id,
            &server.address,
            if server.leader { "leader" } else { "follower" },
            if server.voter { "true" } else { "false" },
            protocol_version.as_deref().unwrap_or("-"),
            &last_index.map_or("-".to_owned(), |index| index.to_string()),
            &lag,
        ]);
    }
    if !RaftFlags::read(parsed).detailed {
        table.truncate(6);
    }
    table.print(console);
    Ok(())
}

async fn remove(client: &Client, parsed: &Parsed, console: &mut Console<'_>) -> Result<()> {
    let peer = peer(parsed).context("an address is required for the peer to remove")?;
    let address = RaftFlags::read(parsed).address;
    client.raft_remove_peer(&peer, &http::write_options(parsed)).await?;
    let kind = if address.is_empty() { "id" } else { "address" };
    output::report(
        parsed,
        console,
        format!("Removed peer with {kind} {peer:?}"),
        &json!({"Removed": peer}),
    );
    Ok(())
}

async fn transfer(client: &Client, parsed: &Parsed, console: &mut Console<'_>) -> Result<()> {
    if let Some(argument) = parsed.arguments.iter().find(|word| *word != "transfer-leader") {
        bail!("unexpected argument {argument:?}: name the new leader with -id");
    }
    let id = peer(parsed).unwrap_or_default();
    client.raft_transfer_leader(&id, &http::write_options(parsed)).await?;
    output::report(parsed, console, "Success", &json!({"Success": true}));
    Ok(())
}

/// Returns the server that the flags name.
fn peer(parsed: &Parsed) -> Option<String> {
    let RaftFlags { address, id, .. } = RaftFlags::read(parsed);
    [address, id].into_iter().find(|text| !text.is_empty())
}

fn failure(reason: &str) -> Failure {
    Failure::new(format!("{SUBCOMMAND_ERROR}: {reason}"))
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn a_removal_that_would_not_happen_fails() {
        for flags in [&["-address=a:1"][..], &["-list-peers", "-remove-peer", "-address=a:1"]] {
            let printed = consul(&[&["operator", "raft"], flags].concat(), b"", &[]);
            assert!(printed.status == 1 && printed.error().contains("action"), "{flags:?}");
        }
    }

    #[test]
    fn two_names_of_a_peer_are_refused() {
        let printed =
            consul(&["operator", "raft", "remove-peer", "-address=a:1", "-id=b"], b"", &[]);
        assert!(printed.status == 1 && printed.error().contains("both"), "{printed:?}");
    }

    #[test]
    fn lists_peers() {
        let table = "\
Node       ID             Address        State     Voter  RaftProtocol
n1         10.0.0.1:8300  10.0.0.1:8300  leader    true   -
(unknown)  10.0.0.2:8300  10.0.0.2:8300  follower  false  -\n";
        for words in [&["-list-peers", "-stale"][..], &["list-peers", "-stale"]] {
            let mock = MockAgent::tcp(|_| {
                MockResponse::ok(
                    r#"{"Servers":[{"ID":"10.0.0.1:8300","Node":"n1","Address":"10.0.0.1:8300","Leader":true,"Voter":true},{"ID":"10.0.0.2:8300","Node":"(unknown)","Address":"10.0.0.2:8300","Leader":false,"Voter":false}],"Index":22}"#,
                )
            });
            let flag = format!("-http-addr={}", mock.address);
            let line = [&["operator", "raft"], words, &[&flag]].concat();
            let printed = consul(&line, b"", &[]);
            assert_eq!((printed.status, printed.stdout.as_str()), (0, table));
            assert_eq!(mock.request_lines(), ["GET /v1/operator/raft/configuration?stale="]);
        }
    }

    #[test]
    fn removes_a_peer() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(""));
        let flag = format!("-http-addr={}", mock.address);
        let line = ["operator", "raft", "-remove-peer", "-address=10.0.0.2:8300", &flag];
        let printed = consul(&line, b"", &[]);
        assert_eq!(
            (printed.status, printed.stdout.as_str()),
            (0, "Removed peer with address \"10.0.0.2:8300\"\n")
        );
        assert_eq!(mock.request_lines(), ["DELETE /v1/operator/raft/peer?address=10.0.0.2%3A8300"]);
    }

    #[test]
    fn flags_before_the_subcommand_apply() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(""));
        let flag = format!("-http-addr={}", mock.address);
        let line = ["operator", "raft", "-stale", "-datacenter=dc2", "remove-peer", "-id=a", &flag];
        assert_eq!(consul(&line, b"", &[]).status, 0);
        assert_eq!(mock.request_lines(), ["DELETE /v1/operator/raft/peer?address=a&dc=dc2"]);
    }

    #[test]
    fn invalid_actions() {
        let output = |words: &[&str]| consul(&[&["operator", "raft"], words].concat(), b"", &[]);
        assert_eq!(
            output(&["-remove-peer"]).error(),
            "Operator \"raft\" subcommand failed: an address is required for the peer to remove\n"
        );
        let unknown = output(&["foo"]);
        assert_eq!(
            (unknown.status, unknown.error()),
            (1, "Operator \"raft\" subcommand failed: unknown subcommand \"foo\"\n")
        );
        let nothing = output(&[]);
        assert_eq!(nothing.status, 0);
        assert!(nothing.stdout.starts_with("Usage: consul operator raft"));
    }

    #[test]
    fn the_peers_have_the_protocol_and_on_request_the_lag() {
        let peers = r#"{"Servers":[
            {"ID":"a","Node":"n1","Address":"a:1","Leader":true,"Voter":true,"ProtocolVersion":"3","LastIndex":9},
            {"ID":"b","Node":"n2","Address":"b:1","Voter":true,"ProtocolVersion":"3","LastIndex":7}]}"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(peers));
        let plain = "\
Node  ID  Address  State     Voter  RaftProtocol
n1    a   a:1      leader    true   3
n2    b   b:1      follower  true   3\n";
        assert_eq!(mock.run("operator raft list-peers", ""), (0, plain.to_owned()));
        let detailed = "\
Node  ID  Address  State     Voter  RaftProtocol  Commit Index  Trails Leader By
n1    a   a:1      leader    true   3             9             -
n2    b   b:1      follower  true   3             7             2 commits\n";
        assert_eq!(mock.run("operator raft list-peers", "-detailed"), (0, detailed.to_owned()));
        let removed = mock.run("operator raft remove-peer", "-id=b");
        assert_eq!(removed, (0, "Removed peer with id \"b\"\n".to_owned()));
    }
}
