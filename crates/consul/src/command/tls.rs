//! `consul tls status`, `rotate` and `revoke`: the cluster's own certificate authority.

pub(super) mod create;
mod gossip_keys;

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Method};
use serde_json::{Value, json};

use crate::console::Console;
use crate::flags::{Argument, GoTime, Parsed, Syntax, flags};
use crate::outcome::{Failure, Status};
use crate::output::table::Table;
use crate::{http, output};

/// How long `rotate` waits for the end of the rotation, in polls.
const POLLS: usize = 120;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

const PATH: &str = "/v1/operator/authority";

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
            token that has admitted it ends too. All other agents get a new gossip key. The old one goes when they and \
            the backup have that; until then the command names who lacks it. A server also knows the authority's key, so \
            rotate that too.",
    example: "consul tls revoke web-7",
    flags: &[RevokeFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

fn texts(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

fn waiting(status: &Value) -> String {
    match &texts(&status["WaitsFor"])[..] {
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
    let wants_json = output::wants_json(parsed)?;
    let status: Value =
        http::read_json(client, parsed, PATH, None).await.context("Error reading the authority")?;
    if wants_json {
        output::print_json(console, &status);
        return Ok(());
    }
    for (age, root) in status["Roots"].as_array().into_iter().flatten().rev().enumerate() {
        let label = if age == 0 { "Root" } else { "Previous root" };
        console.println(format_args!(
            "{label}: sha256:{}",
            root["SHA256"].as_str().unwrap_or_default()
        ));
    }
    if status["Rotating"] == true {
        console.println(waiting(&status));
    }
    if status["GossipKey"]["Replacing"] == true {
        console.println(gossip_keys::waiting(&status));
    }
    let mut table = Table::new(["Node", "Type", "Joined"]);
    for node in status["Nodes"].as_array().into_iter().flatten() {
        let text = |field: &str| node[field].as_str().unwrap_or_default();
        table.row([
            text("Node"),
            if node["Server"] == true { "server" } else { "client" },
            text("JoinTime"),
        ]);
    }
    console.println("");
    table.print(console);
    Ok(())
}

pub(super) async fn rotate(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let started =
        client.send_json(Method::PUT, (PATH, "/rotate"), None, &http::write_options(parsed)).await;
    let mut status = started.context("Error rotating the authority")?;
    output::say(parsed, console, "Added a new root");
    if RotateFlags::read(parsed).detach {
        output::conclude(parsed, console, &status);
        return Ok(());
    }
    for _ in 0..POLLS {
        tokio::time::sleep(POLL_INTERVAL).await;
        // An election doesn't end the rotation.
        status = http::read_json(client, parsed, PATH, None).await.unwrap_or(status);
        if status["Rotating"] == false {
            let text = "All running agents have new certificates, and the previous root is retired";
            output::report(parsed, console, text, &status);
            return Ok(());
        }
    }
    Err(anyhow!("{}. It continues; see 'consul tls status'", waiting(&status)))
}

/// Returns the id of the join token that has admitted a node. The first server has none.
fn join_token_of(status: &Value, node: &str) -> Option<String> {
    let has_name =
        |row: &&Value| row["Node"].as_str().is_some_and(|name| name.eq_ignore_ascii_case(node));
    let id = status["Nodes"].as_array()?.iter().find(has_name)?["JoinToken"].as_str()?;
    let is_token = !model::parse_uuid(id.as_bytes())?.is_nil();
    is_token.then(|| id.to_owned())
}

/// Makes sure that the join token of a revoked node has ended, unless it is kept. Returns a sentence on it.
async fn settle_join_token(
    client: &Client,
    parsed: &Parsed,
    id: &str,
    is_kept: bool,
) -> Result<String> {
    let tokens: Vec<Value> =
        http::read_json(client, parsed, "/v1/operator/join-tokens", None).await?;
    if tokens.iter().any(|token| token["ID"] == id) {
        if is_kept {
            return Ok(format!("Its join token {id} stays valid"));
        }
        // A leader of release 0.7.0 keeps it.
        let target = ("/v1/operator/join-token/", id);
        client.send_json(Method::DELETE, target, None, &http::write_options(parsed)).await?;
    }
    Ok(format!("Its join token {id} has ended; machines that are yet to join need a new one"))
}

pub(super) fn revoke(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::with_client(parsed, console, async |client, console| {
        let [node] = &parsed.arguments[..] else {
            bail!("Expected the name of one node\n{}", REVOKE.hint());
        };
        let RevokeFlags { wait, keep_join_token } = RevokeFlags::read(parsed);
        let wait = wait.map(|it| it.to_std().context("-wait must not be negative")).transpose()?;
        let status = http::read_json(client, parsed, PATH, None).await;
        let join_token = join_token_of(&status.context("Error revoking the node")?, node);
        let revoked = client.revoke_node(node, keep_join_token, &http::write_options(parsed)).await;
        revoked.context("Error revoking the node")?;
        output::say(parsed, console, format!("Revoked node {node:?}"));
        if let Some(id) = &join_token {
            let outcome = settle_join_token(client, parsed, id, keep_join_token).await;
            let outcome = outcome.with_context(|| format!("Error revoking join token {id}"))?;
            output::say(parsed, console, outcome);
        }
        let is_replaced = gossip_keys::report(client, parsed, wait, console).await;
        let json = json!({"Node": node, "GossipKeyReplaced": matches!(is_replaced, Ok(true))});
        output::conclude(parsed, console, &json);
        is_replaced.map(drop)
    })
}
