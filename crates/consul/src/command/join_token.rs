//! `consul join-token`.

use anyhow::{Context as _, Result, bail};
use authority::join_token::{self, Invitation};
use client::Client;
use client::bodies::Period;
use client::bodies::authority::{JoinAddressesInput, JoinToken, JoinTokenInput};
use serde_json::json;
use wording::labeled;

use super::tls::REPLACE_CLIENT_TOKEN;
use crate::console::Console;
use crate::flags::{Argument, GoTime, Parsed, Syntax, flags};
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
        /// Make a token that machines keep in their settings, without a limit of time or uses.
        lasting: bool,
        /// Expire after this time. [default: 1h, or never with -lasting]
        ttl: Option<GoTime> as "time",
        /// Admit at most this many agents. [default: one server, or any number of client agents or with -lasting]
        uses: Option<u64> as "number",
        /// Admit only the node with this name.
        node: String as "name",
        /// Name or address of a server, which agents try before the current addresses, and remember. With -lasting it may
        /// be a provider string. [default: those of consul join-token addresses]
        address: Vec<String> as "host[:port]",
        /// Admit the first server of a new datacenter with this name.
        new_datacenter: String as "name",
    }

    /// Flags of `join-token addresses`.
    struct AddressesFlags {
        /// Give out no addresses.
        clear: bool,
    }
}

pub(super) const CREATE: Syntax = Syntax {
    name: "join-token create",
    arguments: &[],
    summary: "Create a token with which agents join",
    about: "Create a join token and print it. An agent that is started with it gets a certificate, the gossip key, the \
            cluster's settings and its own ACL token. The cluster must have its own authority, as after 'consul setup'.",
    example: "consul join-token create -server -uses=2\n\
              consul join-token create -ttl=7d -address=consul.example.com\n\
              consul join-token create -lasting -server -save-secret=server.token",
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

pub(super) const ADDRESSES: Syntax = Syntax {
    name: "join-token addresses",
    arguments: &[Argument::word("[ADDRESS...]")],
    summary: "Show or replace the addresses that the cluster gives out",
    about: "Show or replace the addresses at which agents look for the servers. Each is a name or an IP address, which may \
            have the servers' port, or the provider string of a cloud's auto-join. Running agents learn them, and new join \
            tokens have them. Existing tokens keep their own.",
    example: "consul join-token addresses\n\
              consul join-token addresses consul.example.internal",
    flags: &[AddressesFlags::TABLE, output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(super) async fn create(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let CreateFlags { server, lasting, ttl, uses, node, address, new_datacenter } =
        CreateFlags::read(parsed);
    let ttl = ttl.map(|ttl| ttl.to_std().context("-ttl must not be negative")).transpose()?;
    let file = SecretFile::from_flags(parsed)?;
    let wanted = JoinTokenInput {
        server,
        new_datacenter,
        node,
        ttl: ttl.map(Period),
        uses,
        addresses: address,
        lasting,
    };
    let created = client.create_join_token(&wanted, &http::write_options(parsed)).await;
    let created = created.context("Error creating the join token")?;
    secret_file::deliver(file, json!(created), "Token", parsed, console)
}

pub(super) async fn list(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let tokens = client.join_tokens(&http::query_options(parsed)).await;
    let tokens = tokens.context("Error listing the join tokens")?;
    output::print(parsed, console, &tokens, |console| table(&tokens).print(console))
}

fn table(tokens: &[JoinToken]) -> Table {
    let mut table = Table::new(["ID", "Admits", "Node", "Uses left", "Expires", "Lasting"]);
    for token in tokens {
        let admits = format!("{} {}", token.role, token.new_datacenter);
        let node = if token.node.is_empty() { "any" } else { token.node.as_str() };
        let uses = token.uses_left.map_or("any".to_owned(), |left| left.to_string());
        let expires = if token.never_expires { "never" } else { token.expiration_time.as_str() };
        let lasting = if token.lasting { "yes" } else { "no" };
        table.row([token.id.as_str(), admits.trim_end(), node, &uses, expires, lasting]);
    }
    table
}

pub(super) fn revoke(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::with_client(parsed, console, async |client, console| {
        let [word] = &parsed.arguments[..] else {
            bail!("Expected one ID or token\n{}", REVOKE.hint());
        };
        // The secret stays out of the URL.
        let id = match model::parse_uuid(word.as_bytes()) {
            Some(id) => id,
            None if !join_token::has_prefix(word) => {
                bail!("Expected a token, or a whole ID from 'consul join-token list'");
            }
            None => join_token::id(
                &word.parse::<Invitation>().map_err(|error| labeled!("{error}"))?.secret,
            ),
        };
        let id = id.to_string();
        let tokens = client.join_tokens(&http::query_options(parsed)).await;
        let tokens = tokens.context("Error revoking the join token")?;
        let revoked = client.revoke_join_token(&id, &http::write_options(parsed)).await;
        revoked.context("Error revoking the join token")?;
        output::report(parsed, console, format!("Revoked join token {id}"), &json!({"ID": id}));
        if tokens.iter().any(|token| token.id == id && token.founding) {
            output::with_instructions(parsed, console, |console| {
                console.println(REPLACE_CLIENT_TOKEN);
            });
        }
        Ok(())
    })
}

pub(super) fn addresses(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let clears = AddressesFlags::read(parsed).clear;
    if clears && !parsed.arguments.is_empty() {
        return Err(Failure::usage("Expected either addresses or -clear"));
    }
    let replaces = clears || !parsed.arguments.is_empty();
    http::with_client(parsed, console, async |client, console| {
        let current = if replaces {
            let wanted = JoinAddressesInput { addresses: parsed.arguments.clone() };
            let replaced = client.set_join_addresses(&wanted, &http::write_options(parsed)).await;
            replaced.context("Error replacing the addresses")?
        } else {
            let read = client.join_addresses(&http::query_options(parsed)).await;
            read.context("Error reading the addresses")?
        };
        output::print(parsed, console, &current, |console| {
            if replaces {
                console.println(
                    "Replaced the addresses. Running agents learn them; existing join tokens keep their own",
                );
            } else {
                for address in &current.addresses {
                    console.println(address);
                }
            }
        })
    })
}

#[cfg(test)]
mod tests {
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    const ID: &str = "11111111-1111-1111-1111-111111111111";

    #[test]
    fn the_founding_token_is_listed_as_lasting_and_its_revocation_names_the_next_step() {
        let listed = format!(
            r#"[{{"ID":"{ID}","Role":"server","Lasting":true,"NeverExpires":true,"Founding":true}}]"#
        );
        let mock = MockAgent::tcp(move |_| MockResponse::ok(listed.as_str()));
        let (_, table) = mock.run("join-token list", "");
        let row = Vec::from_iter(table.lines().nth(1).unwrap().split_whitespace());
        assert_eq!(row, [ID, "server", "any", "any", "never", "yes"]);
        for (id, is_founding) in [(ID.to_owned(), true), (ID.replace('1', "2"), false)] {
            let (status, output) = mock.run("join-token revoke", &id);
            assert_eq!((status, output.contains("client.token")), (0, is_founding), "{output}");
        }
    }

    #[test]
    fn addresses_are_replaced_only_by_arguments_or_clear() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(r#"{"Addresses":["a","b"]}"#));
        assert_eq!(mock.run("join-token addresses", ""), (0, "a\nb\n".to_owned()));
        assert!(mock.request_lines()[0].starts_with("GET /v1/operator/join-addresses"));
        for (arguments, body) in
            [("a b", r#"{"Addresses":["a","b"]}"#), ("-clear", r#"{"Addresses":[]}"#)]
        {
            assert_eq!(mock.run("join-token addresses", arguments).0, 0);
            assert_eq!(mock.requests()[0].body, body.as_bytes());
        }
        assert_eq!(mock.run("join-token addresses", "-clear a").0, 1);
        assert!(mock.requests().is_empty());
    }
}
