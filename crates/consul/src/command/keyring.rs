//! `consul keyring`.

use std::collections::BTreeMap;

use anyhow::anyhow;
use client::{Client, KeyChange, Keyring};
use serde::{Deserialize, Serialize};
use serde_json::json;
use telemetry::escape;

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::outcome::{FAILED, Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags of `keyring`.
    struct KeyringFlags {
        /// Install a new key on all members. They accept it for decryption.
        install: String as "key",
        /// Make an installed key the primary one, which all members encrypt with.
        use_: String as "key",
        /// Remove a key from all members. It must not be the primary one.
        remove: String as "key",
        /// List all keys and the number of members that have each.
        list: bool,
        /// List the primary keys and the number of members that encrypt with each.
        list_primary: bool,
        /// List only the keys of the agent's own datacenter.
        local_only: bool,
        /// Number of members to relay each response through, from 0 to 5. Accepted for compatibility; not needed.
        relay_factor: u64 as "n",
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "keyring",
    arguments: &[],
    summary: "Manage gossip encryption keys",
    about: "List and change the gossip encryption keys in all datacenters. To rotate a key, install the new one, make it \
            primary with -use, and remove the old one. Before each step, check with -list that all members have \
            completed the previous one.",
    example: "consul keyring -list\nconsul keyring -install=pUqJrVyVRj5jsiYEkM/tFQ==",
    flags: &[KeyringFlags::TABLE, output::FORMAT, http::AGENT, http::RPC],
};

/// The largest value of `-relay-factor`.
const RELAY_FACTOR_MAX: u64 = 5;

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = KeyringFlags::read(parsed);
    let mut changes = vec![
        (KeyChange::Install, &flags.install),
        (KeyChange::Use, &flags.use_),
        (KeyChange::Remove, &flags.remove),
    ];
    changes.retain(|(_, key)| !key.is_empty());
    let lists = usize::from(flags.list) + usize::from(flags.list_primary);
    if changes.len() + lists > 1 {
        return Err(Failure::usage("Only a single action is allowed"));
    }
    if flags.relay_factor > RELAY_FACTOR_MAX {
        let message = "Error parsing relay factor: Relay factor must be in range: [0, 5]";
        return Err(Failure::usage(message));
    }
    if changes.is_empty() && lists == 0 {
        let message = "One of -list, -list-primary, -install, -use or -remove must be specified";
        return Err(Failure::usage(message));
    }
    if flags.local_only && lists == 0 {
        let message = "-local-only applies only to lists: a key changes in all datacenters";
        return Err(Failure::usage(message));
    }
    let is_json = output::wants_json(parsed).map_err(Failure::usage)?;
    let client = http::client_with_rpc_addr(parsed, console)?;
    let Some((change, key)) = changes.first() else {
        return list(&client, parsed, is_json, console);
    };
    http::block_on(async { client.change_key(*change, key).await.map_err(agent_error) })?;
    let (action, text) = match change {
        KeyChange::Install => ("install", "==> Installing new gossip encryption key..."),
        KeyChange::Use => ("use", "==> Changing primary gossip encryption key..."),
        KeyChange::Remove => ("remove", "==> Removing gossip encryption key..."),
    };
    output::report(parsed, console, text, &json!({"Action": action}));
    Ok(OK)
}

/// Returns the agent's error message, without the HTTP status.
fn agent_error(reason: client::Error) -> anyhow::Error {
    match reason {
        client::Error::Unexpected { code: 500, body } => anyhow!("error: {body}"),
        other => anyhow!(other).context("error"),
    }
}

/// The keys of a pool, with the field that [`Keyring`] lacks.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Pool {
    #[serde(flatten)]
    keyring: Keyring,
    #[serde(skip_serializing_if = "Option::is_none")]
    primary_keys: Option<BTreeMap<String, u64>>,
}

fn list(
    client: &Client,
    parsed: &Parsed,
    is_json: bool,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let flags = KeyringFlags::read(parsed);
    let pools = http::block_on(async {
        let switch = flags.local_only.then_some(("local-only", "true"));
        let pools =
            http::read_json::<Option<Vec<Pool>>>(client, parsed, "/v1/operator/keyring", switch);
        pools.await.map_err(agent_error)
    })?;
    let mut pools = pools.unwrap_or_default();
    pools.sort_by_key(|pool| (!pool.keyring.wan, pool.keyring.datacenter.clone()));
    let mut status = OK;
    let mut blocks = Vec::new();
    for Pool { keyring: pool, primary_keys } in &pools {
        let name = if pool.wan { "WAN".to_owned() } else { format!("{} (LAN)", pool.datacenter) };
        let keys = if flags.list_primary { primary_keys.as_ref() } else { Some(&pool.keys) };
        match (keys, pool.error.as_str()) {
            (Some(keys), "") => {
                let lines =
                    keys.iter().map(|(key, have)| format!("\n  {key} [{have}/{}]", pool.members));
                blocks.push(format!("\n{name}:{}", lines.collect::<String>()));
            }
            (_, error) => {
                let error =
                    if error.is_empty() { "the agent doesn't report primary keys" } else { error };
                status = FAILED;
                console.eprintln(format_args!("{name} error: {error}"));
                for (member, message) in &pool.messages {
                    console.eprintln(format_args!(
                        "  {}: {}",
                        escape::field(member),
                        escape::field(message)
                    ));
                }
            }
        }
    }
    if is_json {
        output::print_json(console, &pools);
    } else if status == OK || !blocks.is_empty() {
        let kind = if flags.list_primary { "primary " } else { "" };
        console.println(format_args!("==> Gathering installed {kind}encryption keys..."));
        for block in blocks {
            console.println(block);
        }
    }
    Ok(status)
}

#[cfg(test)]
mod tests {
    use crate::testing::consul;
    use crate::testing::mock_agent::{MockAgent, MockResponse};

    #[test]
    fn lists_keys_by_pool() {
        let mock = MockAgent::tcp(|_| {
            MockResponse::ok(
                r#"[{"WAN":false,"Datacenter":"dc1","Keys":{"b==":1,"a==":2},"NumNodes":2},{"WAN":true,"Datacenter":"dc1","Keys":{"c==":1},"NumNodes":1}]"#,
            )
        });
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["keyring", "-list", &flag], b"", &[]);
        assert_eq!(
            printed.stdout,
            "==> Gathering installed encryption keys...\n\nWAN:\n  c== [1/1]\n\ndc1 (LAN):\n  a== [2/2]\n  b== [1/2]\n"
        );
        assert_eq!(printed.status, 0);
    }

    #[test]
    fn lists_failed_members() {
        let mock = MockAgent::tcp(|_| {
            MockResponse::ok(
                r#"[{"WAN":false,"Datacenter":"dc1","Messages":{"n1":"Keyring is empty (encryption not enabled)"},"Keys":{},"NumNodes":1,"Error":"1/1 nodes reported failure"}]"#,
            )
        });
        let flag = format!("-http-addr={}", mock.address);
        let printed = consul(&["keyring", "-list", &flag], b"", &[]);
        assert_eq!(printed.status, 1);
        assert_eq!(
            printed.error(),
            "dc1 (LAN) error: 1/1 nodes reported failure\n  n1: Keyring is empty (encryption not enabled)\n"
        );
    }

    #[test]
    fn changes_a_key() {
        for (flag, method) in [("-install", "POST"), ("-use", "PUT"), ("-remove", "DELETE")] {
            let mock = MockAgent::tcp(|_| MockResponse::ok(""));
            let address = format!("-http-addr={}", mock.address);
            let printed = consul(&["keyring", flag, "k==", &address], b"", &[]);
            assert_eq!(printed.status, 0);
            assert!(printed.stdout.ends_with("...\n"));
            let received = mock.requests().remove(0);
            assert_eq!(received.line, format!("{method} /v1/operator/keyring"));
            assert_eq!(received.body, br#"{"Key":"k=="}"#);
        }
    }

    #[test]
    fn exactly_one_action_is_required() {
        let printed = consul(&["keyring", "-list", "-use=a"], b"", &[]);
        assert_eq!((printed.status, printed.text()), (1, "Only a single action is allowed\n"));
        let printed = consul(&["keyring"], b"", &[]);
        assert_eq!(printed.status, 1);
        assert!(printed.error().starts_with("One of -list, "), "{printed:?}");
        assert_eq!(consul(&["keyring", "-list", "-relay-factor=6"], b"", &[]).status, 1);
    }

    #[test]
    fn lists_the_primary_keys_of_one_datacenter() {
        let pools =
            r#"[{"Datacenter":"dc1","Keys":{"a":2,"b":2},"PrimaryKeys":{"b":2},"NumNodes":2}]"#;
        let mock = MockAgent::tcp(move |_| MockResponse::ok(pools));
        let expected =
            "==> Gathering installed primary encryption keys...\n\ndc1 (LAN):\n  b [2/2]\n";
        assert_eq!(mock.run("keyring", "-list-primary -local-only"), (0, expected.to_owned()));
        assert_eq!(mock.run("keyring", "-use=b -local-only").0, 1);
        assert_eq!(mock.request_lines(), ["GET /v1/operator/keyring?local-only=true"]);
    }
}
