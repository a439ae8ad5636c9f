//! `consul tls status`, `rotate` and `revoke`: the cluster's own certificate authority.

pub(super) mod create;
mod gossip_keys;

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::Client;
use client::bodies::authority::{Authority, JoinToken};
use serde_json::json;

use crate::console::Console;
use crate::flags::{Argument, GoTime, Parsed, Syntax, flags};
use crate::outcome::{Failure, Status};
use crate::output::table::Table;
use crate::{http, output};

/// How long `rotate` waits for the end of the rotation, in polls.
const POLLS: usize = 120;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What follows from the revocation of the server's token of `consul setup secrets`.
pub(super) const REPLACE_CLIENT_TOKEN: &str = "That was server.token of 'consul setup secrets'. Its holder can still pose as \
    this cluster to machines that join with client.token, so replace and revoke that one too. Create the new one with: consul \
    join-token create -lasting";

flags! {
    /// Flags of `tls rotate`.
    struct RotateFlags {
        /// Return without waiting for the agents.
        detach: bool,
    }

    /// Flags of `tls revoke`.
    struct RevokeFlags {
        /// Wait this long for the old gossip key to go, and fail if it stays. Without it, the command reports after 3 s.
        wait: Option<GoTime> as "duration",
        /// Keep the join token that has admitted the node. With it, the machine can join again.
        keep_join_token: bool,
        /// Revoke that token even if it is lasting. No other machine can then join with it.
        revoke_join_token: bool,
    }
}

pub(super) const STATUS: Syntax = Syntax {
    name: "tls status",
    arguments: &[],
    summary: "Show the cluster's certificate authority",
    about: "Show the trusted roots, what a rotation or a new gossip key waits for, and the nodes that have joined with a token.",
    example: "consul tls status",
    flags: &[output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(super) const ROTATE: Syntax = Syntax {
    name: "tls rotate",
    arguments: &[],
    summary: "Replace the cluster's certificate authority",
    about: "Replace the key and the root of the cluster's authority while it runs. The previous root is trusted until \
            all voters and all running agents have a new certificate; the others get one when they return. The command waits for that \
            for a minute, and the rotation continues without it.",
    example: "consul tls rotate",
    flags: &[RotateFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(super) const REVOKE: Syntax = Syntax {
    name: "tls revoke",
    arguments: &[Argument::word("NODE")],
    summary: "Bar a node that has joined with a token",
    about: "Bar a node: its connections, sessions, services and token end, and its certificate is never renewed. The join \
            token that has admitted it ends too; a lasting one needs -keep-join-token or -revoke-join-token. All other \
            agents get a new gossip key. The old one goes when they and the backup have that; until then the command names \
            who lacks it. A server also knows the authority's key, so rotate that too.",
    example: "consul tls revoke web-7",
    flags: &[RevokeFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

fn waiting(status: &Authority) -> String {
    match &status.waits_for[..] {
        [] => "The rotation is about to end".to_owned(),
        names if names.len() > 10 => format!(
            "The rotation waits for {} agents, such as {}",
            names.len(),
            names[..10].join(", ")
        ),
        names => format!("The rotation waits for {}", names.join(", ")),
    }
}

pub(super) async fn status(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let status = client.authority(&http::query_options(parsed)).await;
    let status = status.context("Error reading the authority")?;
    output::print(parsed, console, &status, |console| print_status(&status, console))
}

fn print_status(status: &Authority, console: &mut Console<'_>) {
    for (age, root) in status.roots.iter().rev().enumerate() {
        let label = if age == 0 { "Root" } else { "Previous root" };
        console.println(format_args!("{label}: sha256:{}", root.sha256));
    }
    if status.rotating {
        console.println(waiting(status));
    }
    if let Some(replacement) = &status.gossip_key
        && replacement.replacing
    {
        console.println(gossip_keys::waiting(replacement));
    }
    let mut table = Table::new(["Node", "Type", "Joined"]);
    for node in &status.nodes {
        let role = if node.server { "server" } else { "client" };
        table.row([node.node.as_str(), role, node.join_time.as_str()]);
    }
    console.println("");
    table.print(console);
}

pub(super) async fn rotate(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let started = client.rotate_authority(&http::write_options(parsed)).await;
    let mut status = started.context("Error rotating the authority")?;
    output::say(parsed, console, "Added a new root");
    if RotateFlags::read(parsed).detach {
        output::conclude(parsed, console, &json!(status));
        return Ok(());
    }
    for _ in 0..POLLS {
        tokio::time::sleep(POLL_INTERVAL).await;
        // An election doesn't end the rotation.
        status = client.authority(&http::query_options(parsed)).await.unwrap_or(status);
        if !status.rotating {
            let text = "All running agents have new certificates, and the previous root is retired";
            output::report(parsed, console, text, &json!(status));
            return Ok(());
        }
    }
    Err(anyhow!("{}. It continues; see 'consul tls status'", waiting(&status)))
}

/// Returns the id of the join token that has admitted a node. The first server of `init` has none.
fn join_token_of(status: &Authority, node: &str) -> Option<String> {
    let joined = status.nodes.iter().find(|joined| joined.node.eq_ignore_ascii_case(node))?;
    let is_token = !model::parse_uuid(joined.join_token.as_bytes())?.is_nil();
    is_token.then(|| joined.join_token.clone())
}

/// Makes sure that the join token of a revoked node has ended, unless it is kept, and says so.
///
/// `before` are the join tokens from before the revocation.
async fn settle_join_token(
    client: &Client,
    parsed: &Parsed,
    id: &str,
    before: &[JoinToken],
    console: &mut Console<'_>,
) -> Result<()> {
    let tokens = client.join_tokens(&http::query_options(parsed)).await?;
    if tokens.iter().any(|token| token.id == id) {
        if RevokeFlags::read(parsed).keep_join_token {
            output::say(parsed, console, format!("Its join token {id} stays valid"));
            return Ok(());
        }
        // A leader of release 0.7.0 keeps it.
        client.revoke_join_token(id, &http::write_options(parsed)).await?;
    }
    let ended =
        format!("Its join token {id} has ended; machines that are yet to join need a new one");
    output::say(parsed, console, ended);
    if before.iter().any(|token| token.id == id && token.founding) {
        output::with_instructions(parsed, console, |console| console.println(REPLACE_CLIENT_TOKEN));
    }
    Ok(())
}

pub(super) fn revoke(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    const FAILED: &str = "Error revoking the node";
    http::with_client(parsed, console, async |client, console| {
        let [node] = &parsed.arguments[..] else {
            bail!("Expected the name of one node\n{}", REVOKE.hint());
        };
        let RevokeFlags { wait, keep_join_token, revoke_join_token } = RevokeFlags::read(parsed);
        if keep_join_token && revoke_join_token {
            bail!("Expected only one of -keep-join-token and -revoke-join-token");
        }
        let wait = wait.map(|it| it.to_std().context("-wait must not be negative")).transpose()?;
        let (query, write) = (http::query_options(parsed), http::write_options(parsed));
        let join_token = join_token_of(&client.authority(&query).await.context(FAILED)?, node);
        let mut tokens = Vec::new();
        if revoke_join_token {
            tokens = client.join_tokens(&query).await.context(FAILED)?;
            client.revoke_node_and_join_token(node, &write).await.context(FAILED)?;
        } else {
            client.revoke_node(node, keep_join_token, &write).await.context(FAILED)?;
        }
        output::say(parsed, console, format!("Revoked node {node:?}"));
        if let Some(id) = &join_token {
            let settled = settle_join_token(client, parsed, id, &tokens, console).await;
            settled.with_context(|| format!("Error revoking join token {id}"))?;
        }
        let is_replaced = gossip_keys::report(client, parsed, wait, console).await;
        let json = json!({"Node": node, "GossipKeyReplaced": matches!(is_replaced, Ok(true))});
        output::conclude(parsed, console, &json);
        is_replaced.map(drop)
    })
}
