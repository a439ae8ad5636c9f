//! `consul join-token`.

use anyhow::{Context as _, Result, bail};
use authority::join_token::{self, Invitation};
use client::{Client, Method};
use serde_json::json;
use wording::labeled;

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::http;
use crate::outcome::{Failure, Status};
use crate::output;
use crate::output::secret_file::{self, SAVE_SECRET, SecretFile};
use crate::output::table::Table;

flags! {
    /// Flags of `join-token create`.
    struct CreateFlags {
        /// Admit servers instead of client agents.
        server: bool,
        /// Expire after this time. [default: 1h]
        ttl: Option<String> as "time",
        /// Admit at most this many agents. [default: one server, or any number of client agents]
        uses: Option<u64> as "number",
        /// Admit only the node with this name.
        node: String as "name",
        /// Name or address of a server, which agents try before the current addresses, and remember. [default: those of
        /// consul setup init]
        address: Vec<String> as "host[:port]",
        /// Admit the first server of a new datacenter with this name.
        new_datacenter: String as "name",
    }
}

pub(super) const CREATE: Syntax = Syntax {
    name: "join-token create",
    arguments: &[],
    summary: "Create a token with which agents join",
    about: "Create a join token and print it. An agent that is started with it gets a certificate, the gossip key, the \
            cluster's settings and its own ACL token. The cluster must come from 'consul agent -server -init'.",
    example: "consul join-token create -server -uses=2\n\
              consul join-token create -ttl=24h -address=consul.example.com",
    flags: &[CreateFlags::TABLE, output::FORMAT, SAVE_SECRET, http::DATACENTER, http::AGENT],
};

pub(super) const LIST: Syntax = Syntax {
    name: "join-token list",
    arguments: &[],
    summary: "List the join tokens",
    about: "List the join tokens that have not expired. The servers don't keep their secrets.",
    example: "consul join-token list",
    flags: &[output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(super) const REVOKE: Syntax = Syntax {
    name: "join-token revoke",
    arguments: &[Argument::word("ID | TOKEN")],
    summary: "Revoke a join token",
    about: "Revoke a join token, so that it admits no further agent. Those that have joined stay; 'consul tls revoke' \
            bars one.",
    example: "consul join-token revoke 5f0c2a1e-7b39-4c1d-9a55-0d6e3b8f4c27",
    flags: &[output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(super) async fn create(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let CreateFlags { server, ttl, uses, node, address, new_datacenter } =
        CreateFlags::read(parsed);
    let file = SecretFile::from_flags(parsed)?;
    let body = json!({"Server": server, "TTL": ttl, "Uses": uses, "Node": node, "Addresses": address, "NewDatacenter": new_datacenter});
    let created = client
        .send_json(
            Method::PUT,
            ("/v1/operator/join-token", ""),
            Some(&body),
            &http::write_options(parsed),
        )
        .await;
    let created = created.context("Error creating the join token")?;
    secret_file::deliver(file, created, "Token", parsed, console)
}

pub(super) async fn list(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let wants_json = output::wants_json(parsed)?;
    let tokens =
        http::read_json::<Vec<serde_json::Value>>(client, parsed, "/v1/operator/join-tokens", None)
            .await;
    let tokens = tokens.context("Error listing the join tokens")?;
    if wants_json {
        output::print_json(console, &tokens);
        return Ok(());
    }
    let mut table = Table::new(["ID", "Admits", "Node", "Uses left", "Expires"]);
    for token in &tokens {
        let text = |field: &str| token[field].as_str().unwrap_or_default();
        let admits = format!("{} {}", text("Role"), text("NewDatacenter"));
        let uses = token["UsesLeft"].as_u64().map_or("any".to_owned(), |it| it.to_string());
        let node = Some(text("Node")).filter(|it| !it.is_empty()).unwrap_or("any");
        table.row([text("ID"), admits.trim_end(), node, &uses, text("ExpirationTime")]);
    }
    table.print(console);
    Ok(())
}

pub(super) fn revoke(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::with_client(parsed, console, async |client, console| {
        let [word] = &parsed.arguments[..] else {
            bail!("Expected one ID or token\n{}", REVOKE.hint());
        };
        // The secret stays out of the URL.
        let id = match model::parse_uuid(word.as_bytes()) {
            Some(id) => id,
            None if !word.trim().starts_with(join_token::PREFIX) => {
                bail!("Expected a token, or a whole ID from 'consul join-token list'");
            }
            None => join_token::id(
                &word.parse::<Invitation>().map_err(|error| labeled!("{error}"))?.secret,
            ),
        };
        let options = http::write_options(parsed);
        let revoked = client
            .send_json(
                Method::DELETE,
                ("/v1/operator/join-token/", &id.to_string()),
                None,
                &options,
            )
            .await;
        revoked.context("Error revoking the join token")?;
        output::report(
            parsed,
            console,
            format!("Revoked join token {id}"),
            &json!({"ID": id.to_string()}),
        );
        Ok(())
    })
}
